"""A download from a bucket that outlasts its request."""

import random
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from meshnode.backup import bucket
from meshnode.backup.storage import StorageFailed

DATA = random.Random(1).randbytes(10 << 20)


class BreakingOff(BaseHTTPRequestHandler):
    """Sends 3 MiB a request, and nothing beyond the byte that the file's name says."""

    def do_GET(self):
        start = int(self.headers.get("Range", "bytes=0-").removeprefix("bytes=").partition("-")[0])
        self.send_response(206 if "Range" in self.headers else 200)
        self.send_header("Content-Length", str(len(DATA) - start))
        self.send_header("Content-Range", f"bytes {start}-{len(DATA) - 1}/{len(DATA)}")
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(DATA[start : min(start + (3 << 20), int(self.path.rpartition("/")[2]))])


@pytest.fixture
def storage(monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), BreakingOff) as server:
        environment = {
            "AWS_ACCESS_KEY_ID": "tests",
            "AWS_SECRET_ACCESS_KEY": "tests",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}",
        }
        for name, value in environment.items():
            monkeypatch.setenv(name, value)
        monkeypatch.setitem(bucket._RETRIES, "max_retries", 0)  # as when their time is over
        made = bucket.BucketStorage("s3://backups", environment)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield made
        server.shutdown()
        thread.join()


async def test_a_download_goes_on_where_it_broke_off(storage):
    assert b"".join([chunk async for chunk in storage.read(str(len(DATA)))]) == DATA


async def test_a_download_that_gets_no_further_ends(storage):
    with pytest.raises(StorageFailed, match="the bucket failed"):
        _ = [chunk async for chunk in storage.read(str(5 << 20))]

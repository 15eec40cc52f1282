"""A directory and a bucket of a real S3 server keep the same promises, and say in one line what is wrong with them."""

from __future__ import annotations

import http.server
import json
import os
import subprocess
import sys
import threading
import urllib.request
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from urllib.parse import unquote

import pytest
from moto.server import ThreadedMotoServer

from meshnode.backup.bucket import BucketStorage
from meshnode.backup.library import MARKER, Library
from meshnode.backup.storage import FileMissing, Storage, StorageFailed, once, read_all
from meshnode.backup.targets import open_storage
from meshnode.base.errors import InvalidRequest

LARGE = os.urandom(1 << 20) * 20
"""More than a bucket takes in one part."""
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "tests", "AWS_SECRET_ACCESS_KEY": "tests", "AWS_REGION": "us-east-1"}


@pytest.fixture(scope="module")
def s3() -> Iterator[str]:
    """The URL of an S3 server with the bucket `backups`."""
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    url = f"http://{host}:{port}"
    urllib.request.urlopen(urllib.request.Request(f"{url}/backups", method="PUT")).close()
    yield url
    server.stop()


@pytest.fixture
def bucket(s3: str, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], Storage]:
    for name, value in {**CREDENTIALS, "AWS_ENDPOINT_URL": s3}.items():
        monkeypatch.setenv(name, value)
    return lambda prefix: open_storage(f"s3://backups/{prefix}")


@pytest.fixture(params=["directory", "bucket"])
def storage(request: pytest.FixtureRequest, tmp_path: Path) -> Storage:
    if request.param == "directory":
        return open_storage(str(tmp_path / "backups"))
    open_bucket: Callable[[str], Storage] = request.getfixturevalue("bucket")
    return open_bucket(tmp_path.name)


async def names(storage: Storage, folder: str = "") -> dict[str, int]:
    return {file.name: file.size async for file in storage.list(folder)}


async def test_files_come_back_as_they_were(storage: Storage) -> None:
    assert await names(storage) == {}

    async def pieces() -> AsyncIterator[bytes]:
        for start in range(0, len(LARGE), 300_000):
            yield LARGE[start : start + 300_000]

    await storage.put("a/large", pieces())
    await storage.put("a/b/small", once(b"small"))
    await storage.put("empty", once(b""))
    assert await read_all(storage, "a/large") == LARGE
    assert await read_all(storage, "a/b/small") == b"small"
    assert await read_all(storage, "empty") == b""
    assert await names(storage) == {"a/large": len(LARGE), "a/b/small": 5, "empty": 0}
    assert await names(storage, "a/b/") == {"a/b/small": 5}
    await storage.delete(["a/large", "a/b/small", "never/there"])
    assert await names(storage) == {"empty": 0}
    with pytest.raises(FileMissing):
        await read_all(storage, "a/large")


@pytest.mark.parametrize("size", [10, len(LARGE)])
async def test_what_breaks_off_is_not_there(storage: Storage, size: int) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        yield LARGE[:size]
        raise ConnectionResetError("source went away")

    with pytest.raises(ConnectionResetError):
        await storage.put("broken", pieces())
    assert await names(storage) == {}


async def test_a_storage_of_others_is_refused(storage: Storage) -> None:
    library = Library(storage)
    with pytest.raises(StorageFailed, match="no backups here"):
        await library.open()
    await storage.put("holiday.jpg", once(b"..."))
    with pytest.raises(StorageFailed, match="belong to no backup"):
        await library.prepare("c" * 32)
    await storage.delete(["holiday.jpg"])
    await library.prepare("c" * 32)
    await library.prepare("c" * 32)
    with pytest.raises(StorageFailed, match="another cluster"):
        await library.prepare("d" * 32)
    await storage.delete([MARKER])
    await storage.put(MARKER, once(json.dumps(["something", "else"]).encode()))
    with pytest.raises(StorageFailed, match="not one of backups"):
        await library.open()


async def test_a_bucket_that_is_not_there_is_named(bucket: Callable[[str], Storage]) -> None:
    assert bucket
    storage = open_storage("s3://no-such-bucket/x")
    with pytest.raises(StorageFailed, match="bucket"):
        await Library(storage).prepare("c" * 32)


@pytest.fixture
def written() -> Iterator[tuple[str, list[str]]]:
    """The URL of a server that takes whatever is written, and the paths that it was given."""
    paths: list[str] = []

    class Taking(http.server.BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            paths.append(unquote(self.path))
            self.send_response(201)
            self.send_header("ETag", "one")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Taking) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", paths
        server.shutdown()


async def test_buckets_of_google_and_azure_are_written_where_their_urls_say(
    written: tuple[str, list[str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    url, paths = written
    account = {"gcs_base_url": url, "disable_oauth": True, "client_email": "", "private_key": "", "private_key_id": ""}
    (tmp_path / "account.json").write_text(json.dumps(account))
    for name, value in {
        "GOOGLE_SERVICE_ACCOUNT": str(tmp_path / "account.json"),
        "GOOGLE_BASE_URL": url,
        "AZURE_STORAGE_ACCOUNT_KEY": "a2V5",
        "AZURE_STORAGE_ENDPOINT": url,
    }.items():
        monkeypatch.setenv(name, value)
    for target in ("gs://backups/some where", "az://account/backups/some/where", "az://account/backups"):
        await open_storage(target).put("a/file", once(b"data"))
    assert paths == ["/backups/some where/a/file", "/backups/some/where/a/file", "/backups/a/file"]


class Refusing(http.server.BaseHTTPRequestHandler):
    """Lets nobody in."""

    def _refuse(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(403)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_PUT = do_POST = do_HEAD = _refuse  # noqa: N815 - as http.server asks for them

    def log_message(self, *_: object) -> None:
        pass


async def test_a_bucket_without_rights_says_so(
    bucket: Callable[[str], Storage], monkeypatch: pytest.MonkeyPatch
) -> None:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Refusing) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        with pytest.raises(StorageFailed, match="refuses these credentials"):
            await bucket("x").put("file", once(b"data"))
        server.shutdown()


async def test_a_bucket_that_does_not_answer_says_so(
    bucket: Callable[[str], Storage], monkeypatch: pytest.MonkeyPatch
) -> None:
    with http.server.HTTPServer(("127.0.0.1", 0), Refusing) as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
    with pytest.raises(StorageFailed, match="the bucket failed"):
        await bucket("x").put("file", once(b"data"))


def test_a_command_that_has_used_a_bucket_ends_before_the_interpreter_goes(bucket: Callable[[str], Storage]) -> None:
    """Then a thread of the bucket's library aborts it now and then, as the script has it happen each time."""
    script = "import atexit, os; from meshnode.cli import main; atexit.register(os.abort); main()"
    command = [sys.executable, "-c", script, "backup", "list", bucket("ends").url]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "there are no backups here" in done.stderr) == (7, True)


def test_keys_come_from_the_usual_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in CREDENTIALS:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    for url in ("s3://backups/x", "gs://backups/x", "az://account/backups/x"):
        with pytest.raises(StorageFailed, match="no credentials"):
            open_storage(url)
    file = tmp_path / ".aws/credentials"
    file.parent.mkdir()
    text = "[default]\naws_access_key_id = a\naws_secret_access_key = b\n[other]\n# Müller\n"
    file.write_text(text, encoding="cp1252")
    with pytest.raises(StorageFailed, match="save it as UTF-8"):
        open_storage("s3://backups/x")
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        file.write_text(text, encoding=encoding, newline="\r\n")
        assert open_storage("s3://backups/x").url == "s3://backups/x"
    monkeypatch.setenv("AWS_PROFILE", "other")
    with pytest.raises(StorageFailed, match="no credentials"):
        open_storage("s3://backups/x")


INCOMPLETE = [
    ("s3", {"AWS_ACCESS_KEY_ID": "a"}),
    ("s3", {"AWS_WEB_IDENTITY_TOKEN_FILE": "/token"}),
    ("s3", {"AWS_SKIP_SIGNATURE": "false"}),
    ("gs", {"GOOGLE_SKIP_SIGNATURE": "true"}),
    ("az", {"AZURE_CLIENT_SECRET": "a"}),
    ("az", {"AZURE_CLIENT_ID": "a", "AZURE_FEDERATED_TOKEN_FILE": "/token"}),
]


@pytest.mark.parametrize(("scheme", "variables"), INCOMPLETE)
def test_half_of_what_says_who_calls_is_refused(scheme: str, variables: dict[str, str], tmp_path: Path) -> None:
    """With half of it, obstore would ask the machine's metadata service."""
    with pytest.raises(StorageFailed, match="no credentials"):
        BucketStorage(f"{scheme}://one/two/three", {"HOME": str(tmp_path), **variables})


@pytest.mark.parametrize("target", ["", "ftp://host/x", "s3://", "s3:///", "gs:///x", "az://account", "az://account/"])
def test_a_target_that_is_none_is_refused(target: str) -> None:
    with pytest.raises(InvalidRequest, match="directory or the URL of a bucket"):
        open_storage(target)


async def test_a_directory_that_cannot_be_written_says_why(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageFailed, match="Not a directory") as refused:
        await open_storage(str(tmp_path / "file" / "below")).put("x", once(b"data"))
    assert refused.value.advice == "name a directory"

"""A bucket as a storage: S3 and what speaks like it, Google Cloud Storage, Azure Blob Storage; by obstore.

obstore binds Rust's object_store, which speaks all three with retries and uploads in parts, has no Python dependencies and
comes as one wheel. Nothing else imports it, and only where a bucket is named.

Credentials come from where the services' own tools look: the environment, then the files in the home directory. Where there
are none, obstore would ask the machine's metadata service; that is refused here, as a machine that is no cloud's would wait
for an address that does not answer.

Source: https://developmentseed.org/obstore, S3 API reference.
"""

from __future__ import annotations

import configparser
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from meshnode.backup.storage import FileMissing, StorageFailed, StoredFile
from meshnode.base.errors import InvalidRequest
from meshnode.base.texts import read_text
from meshnode.presence import is_there

SCHEMES: Final = ("s3", "gs", "az")
_PART_BYTES: Final = 8 << 20
_PARTS_AT_ONCE: Final = 4
"""Parts of one upload that travel together. With the size of a part this bounds the memory of an upload to 40 MB. S3
takes 10,000 parts, so 80 GB a file."""
_LISTED_AT_ONCE: Final = 1_000

_RETRIES: Final = {
    "max_retries": 4,
    "retry_timeout": timedelta(minutes=3),
    "backoff": {"init_backoff": timedelta(milliseconds=100), "max_backoff": timedelta(seconds=5), "base": 3},
}
"""How answers that say "later" and connections that break are tried again; a bucket that is away is reported within
seconds."""

_ENDPOINTS: Final = ("AWS_ENDPOINT_URL", "GOOGLE_BASE_URL", "AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT")
"""Variables that name a server that speaks like one of the three; without TLS where its URL says so."""

_CALLERS: Final[Mapping[str, Sequence[Sequence[str]]]] = {
    "s3": (
        ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI",),
        ("AWS_SKIP_SIGNATURE",),
    ),
    "gs": (
        ("GOOGLE_APPLICATION_CREDENTIALS",),
        ("GOOGLE_SERVICE_ACCOUNT",),
        ("GOOGLE_SERVICE_ACCOUNT_KEY",),
        ("GOOGLE_BEARER_TOKEN",),
    ),
    "az": (
        ("AZURE_STORAGE_ACCOUNT_KEY",),
        ("AZURE_STORAGE_ACCESS_KEY",),
        ("AZURE_STORAGE_SAS_KEY",),
        ("AZURE_STORAGE_SAS_TOKEN",),
        ("AZURE_STORAGE_TOKEN",),
        ("AZURE_SKIP_SIGNATURE",),
        ("AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"),
        ("AZURE_STORAGE_CLIENT_ID", "AZURE_STORAGE_TENANT_ID", "AZURE_STORAGE_CLIENT_SECRET"),
        ("AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"),
    ),
}
"""What says who is calling, by scheme: sets of variables, of which one must be whole. With less, obstore asks the machine's
metadata service."""
_GCLOUD_FILE: Final = ".config/gcloud/application_default_credentials.json"


class BucketStorage:
    """Implements `Storage` with objects below a prefix of a bucket."""

    def __init__(self, url: str, environment: Mapping[str, str]) -> None:
        """Prepare calls to `s3://bucket/prefix`, `gs://...` or `az://account/container/prefix`; nothing is sent yet.

        Raises:
            StorageFailed: obstore is not installed, there are no credentials, or the URL is none.
        """
        self._url = url
        try:
            import obstore  # noqa: PLC0415 - 16 MB that only buckets need
            from obstore import exceptions, store  # noqa: PLC0415
        except ImportError as error:
            raise StorageFailed(
                "buckets need the package obstore", advice="run `pip install 'meshnode[bucket]'`", storage=url
            ) from error
        self._obstore: Any = obstore
        self._exceptions: Any = exceptions
        scheme, _, place = url.partition("://")
        options = _credentials(url, environment)
        if scheme == "az":
            options["account_name"], _, place = place.partition("/")
        bucket, _, prefix = place.partition("/")
        open_store: Any = {"s3": store.S3Store, "gs": store.GCSStore, "az": store.AzureStore}[scheme]
        allows_http = any(environment.get(name, "").startswith("http://") for name in _ENDPOINTS)
        with self._errors(""):
            self._store: Any = open_store(
                bucket,
                prefix=unquote(prefix).strip("/") or None,
                client_options={"allow_http": allows_http, "connect_timeout": "10s", "timeout": "300s"},
                retry_config=_RETRIES,
                **options,
            )

    @property
    def url(self) -> str:
        """As it was given."""
        return self._url

    async def put(self, name: str, chunks: AsyncIterator[bytes]) -> None:
        """Upload a file; a larger one in parts, which count only when all are there."""
        first = bytearray()
        async for chunk in chunks:
            first += chunk
            if len(first) >= _PART_BYTES:
                break
        else:
            with self._errors(name):
                await self._obstore.put_async(self._store, name, bytes(first), use_multipart=False)
            return
        failures: list[BaseException] = []

        async def rest() -> AsyncIterator[bytes]:
            yield bytes(first)
            try:
                async for chunk in chunks:
                    yield chunk
            except BaseException as error:
                failures.append(error)
                raise

        try:
            with self._errors(name):
                await self._obstore.put_async(
                    self._store,
                    name,
                    rest(),
                    use_multipart=True,
                    chunk_size=_PART_BYTES,
                    max_concurrency=_PARTS_AT_ONCE,
                )
        except StorageFailed:
            if failures:
                raise failures[0] from None
            raise

    async def read(self, name: str) -> AsyncIterator[bytes]:
        """Download a file, by as many requests as bring more of it: a large one outlasts a request's time and its retries."""
        offset = 0
        while True:
            start = offset
            with self._errors(name):
                options = {"range": {"offset": start}} if start else {}
                answer = await self._obstore.get_async(self._store, name, options=options)
                stream = answer.stream(min_chunk_size=1 << 20)
            try:
                while True:
                    with self._errors(name):
                        chunk = await anext(stream, None)
                    if chunk is None:
                        return
                    offset += len(chunk)
                    yield bytes(chunk)
            except StorageFailed:
                if offset == start:
                    raise

    async def list(self, folder: str = "") -> AsyncIterator[StoredFile]:
        """All objects below the folder."""
        with self._errors(folder):
            pages = self._obstore.list(self._store, folder or None, chunk_size=_LISTED_AT_ONCE)
        while True:
            with self._errors(folder):
                page = await anext(pages, None)
            if page is None:
                return
            for one in page:
                yield StoredFile(one["path"], one["size"])

    async def delete(self, names: Sequence[str]) -> None:
        """Delete objects, a thousand a request."""
        for start in range(0, len(names), _LISTED_AT_ONCE):
            try:
                with self._errors(""):
                    await self._obstore.delete_async(self._store, list(names[start : start + _LISTED_AT_ONCE]))
            except FileMissing:
                continue

    @contextmanager
    def _errors(self, name: str) -> Iterator[None]:
        kinds = self._exceptions
        try:
            yield
        except FileNotFoundError as error:
            raise FileMissing(
                "the storage lacks a file, or there is no such bucket",
                storage=self._url,
                file=name,
                advice="check the bucket's name; `meshnode backup verify` names what is damaged",
            ) from error
        except (kinds.PermissionDeniedError, kinds.UnauthenticatedError) as error:
            raise StorageFailed(
                "the bucket refuses these credentials",
                storage=self._url,
                advice="give them the rights to list, read and write there; to delete only for `prune`",
            ) from error
        except (kinds.BaseError, ValueError, OSError) as error:
            raise StorageFailed(
                "the bucket failed",
                storage=self._url,
                cause=_first_line(error),
                advice="check its name, region and endpoint (AWS_REGION, AWS_ENDPOINT_URL), and the network",
            ) from error


def _credentials(url: str, environment: Mapping[str, str]) -> dict[str, str]:
    """What obstore does not find by itself: keys out of AWS's credentials file.

    Raises:
        StorageFailed: nothing says who is calling.
    """
    scheme = url.partition(":")[0]
    callers = _CALLERS[scheme]
    home = Path(environment.get("HOME", "/nonexistent"))
    given = {name for name, value in environment.items() if value.lower() not in {"", "false", "0"}}
    if any(given.issuperset(names) for names in callers):
        return {}
    if scheme == "gs" and is_there(home / _GCLOUD_FILE):
        return {}
    if scheme == "s3":
        file = Path(environment.get("AWS_SHARED_CREDENTIALS_FILE") or home / ".aws/credentials")
        profile = environment.get("AWS_PROFILE") or "default"
        parser = configparser.RawConfigParser()
        try:
            parser.read_string(read_text(file))
        except FileNotFoundError:
            pass
        except (OSError, InvalidRequest) as error:
            raise StorageFailed(
                "the credentials file cannot be read", file=str(file), cause=_first_line(error), advice="correct it"
            ) from error
        except configparser.Error as error:  # its words would show a line of the file
            raise StorageFailed("the credentials file cannot be read", file=str(file), advice="correct it") from error
        if parser.has_option(profile, "aws_access_key_id"):
            names = {
                "aws_access_key_id": "access_key_id",
                "aws_secret_access_key": "secret_access_key",
                "aws_session_token": "session_token",
            }
            return {key: parser.get(profile, name) for name, key in names.items() if parser.has_option(profile, name)}
    raise StorageFailed(
        "no credentials for the bucket were found",
        storage=url,
        advice=f"set {' and '.join(callers[0])}, or what else the page on backups names",
    )


def _first_line(error: BaseException) -> str:
    return (str(error).strip().splitlines() or [type(error).__name__])[0][:300]

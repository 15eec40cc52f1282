"""Looks at the TLS files that settings name, as `config check` and `doctor` do: do they fit together, and for how long."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from urllib.parse import urlsplit

from meshnode.auth.certificates import read_certificate
from meshnode.auth.live_https import WHAT as FOR_CLIENTS
from meshnode.auth.live_tls import WHAT as FOR_NODES
from meshnode.base.errors import InvalidRequest
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import Config, TlsSettings
from meshnode.config.checks import advertised_host, advertised_http_url
from meshnode.presence import is_there


@dataclass(frozen=True, slots=True)
class Finding:
    """Something about one certificate."""

    text: str
    is_problem: bool
    """Nobody can work with it; else it is a warning."""


def inspect_config(config: Config) -> list[Finding]:
    """What is wrong with the certificates of a node, or soon will be."""
    catalog = config.catalog
    shown_to_etcd = TlsSettings(cert_file=catalog.cert_file, key_file=catalog.key_file, ca_file=catalog.ca_file)
    shown_to_clients = TlsSettings(cert_file=config.listen.http_cert_file, key_file=config.listen.http_key_file)
    http_host = urlsplit(advertised_http_url(config.listen)).hostname or ""
    return [
        *inspect_files(config.tls, "tls", FOR_NODES, host=advertised_host(config)),
        *inspect_files(shown_to_clients, "listen", FOR_CLIENTS, host=http_host),
        *inspect_files(shown_to_etcd, "catalog", "the certificate for the catalog"),
    ]


def inspect_files(files: TlsSettings, section: str, what: str, *, host: str = "") -> Iterator[Finding]:
    """What is wrong with one set of certificate files, or soon will be; nothing where there is no certificate."""
    if not files.cert_file:
        return
    missing = [file for file in (files.cert_file, files.key_file, files.ca_file) if file and not is_there(file)]
    if missing:
        yield Finding(f"[{section}] names files that are not on this machine: {', '.join(missing)}", is_problem=False)
        return
    try:
        certificate = read_certificate(files.cert_file, files.key_file, files.ca_file)
    except InvalidRequest as error:
        yield Finding(f"[{section}] {error}", is_problem=True)
        return
    report = certificate.report(datetime.now(UTC), what=what, host=host)
    yield from (Finding(f"[{section}] {text}", is_problem=True) for text in report.problems)
    yield from (Finding(f"[{section}] {text}", is_problem=False) for text in report.warnings)

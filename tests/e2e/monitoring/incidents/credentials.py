"""Incidents of certificates, tokens and issuers."""

import socket
from datetime import UTC, datetime, timedelta

import kvstore.types as t
from tests.e2e.cluster import HOST
from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.site import Site
from tests.support.certificates import Authority


def _soon() -> datetime:
    return datetime.now(UTC) + timedelta(days=2)


def _start_with_tls(
    site: Site, ends: datetime | None = None, client_ends: datetime | None = None
) -> Authority:
    authority = Authority(site.directory)
    cert, key = authority.pair("node", ends=ends)
    flags = [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"]
    tls = authority.client("web", ends=client_ends) if client_ends else authority.client("web")
    site.start(size=1, flags=[*flags, "--client-cert-optional"], tls=tls)
    return authority


def member_certificate_expires(site: Site) -> Script:
    authority = _start_with_tls(site, ends=_soon())
    yield
    authority.pair("node")


def client_certificate_expires(site: Site) -> Script:
    authority = _start_with_tls(site, client_ends=_soon())
    yield
    authority.client("web")


def key_file_is_lost(site: Site) -> Script:
    _start_with_tls(site)
    key = site.directory / "node-key.pem"
    moved = key.rename(site.directory / "moved.pem")
    yield
    moved.rename(key)


def token_expires(site: Site) -> Script:
    site.start(size=1, flags=["--bcrypt-cost=4"])
    site.enable_authentication()
    with site.client() as client:
        token = client.token_create("web", ["root"], 86_400).token
    site.traffic = lambda: site.rest("PUT", "kv/a", b"1", Authorization=f"Bearer {token}")
    yield
    token = site.run("token", "rotate", "web", "--expires=90d", "--overlap=0").strip()
    assert site.traffic() == 200


def issuer_is_unreachable(site: Site) -> Script:
    site.start(size=1)
    closed = site.stack.enter_context(socket.socket())
    closed.bind((HOST, 0))
    with site.client() as client:
        url = f"http://{HOST}:{closed.getsockname()[1]}"
        client.issuer_set(t.TrustedIssuer("ci", url, ["kvstore"]))
    yield
    site.run("issuer", "delete", "ci")

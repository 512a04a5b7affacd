"""Tests for fetching issuer keys and identifying consumers by certificate over real TLS."""

import asyncio
import json
import os
import ssl
import time
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from kvstore.routes.callers.certificates import names_of_certificate
from kvstore.shared.issuers.jwks import KEY_SET_BYTES_MAX
from kvstore.shared.issuers.jwks_cache import IssuerKeys
from kvstore.shared.issuers.jwks_fetch import fetch_keys, proxy_for
from kvstore.shared.issuers.key_source import DISCOVERY_PATH
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer
from tests.kvstore.routes.callers.support import jwt_issuer, public_jwk
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e


async def test_keys_are_fetched_only_from_configured_address(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)
    seen: list[tuple[str, ...]] = []

    async def response(request: web.Request) -> web.Response:
        seen.append(names_of_certificate(request.get_extra_info("peercert")))
        if request.path == "/moved":
            raise web.HTTPFound("/jwks")
        return web.Response(body=b"x" * (KEY_SET_BYTES_MAX + (request.path == "/long")))

    app = web.Application()
    app.router.add_get("/{path}", response)
    runner = web.AppRunner(app)
    await runner.setup()
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.file)
    context.load_cert_chain(*authority.pair("server"))
    context.verify_mode = ssl.CERT_REQUIRED
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context)
    await site.start()
    port = runner.addresses[0][1]
    url = f"https://127.0.0.1:{port}"
    trusting = ssl.create_default_context(cafile=authority.file)
    trusting.load_cert_chain(*authority.pair("shop", hosts=["shop.test"]))
    try:
        assert len(await fetch_keys(f"{url}/jwks", trusting)) == KEY_SET_BYTES_MAX
        assert "dns:shop.test" in seen[0]
        assert "('commonName', 'shop')" in seen[0][0]
        with pytest.raises(OSError, match="unexpected status 302"):
            await fetch_keys(f"{url}/moved", trusting)
        with pytest.raises(OSError, match="the response exceeds"):
            await fetch_keys(f"{url}/long", trusting)
        with pytest.raises(OSError, match="certificate verify failed"):
            await fetch_keys(f"{url}/jwks")
        assert len(seen) == 3
    finally:
        await runner.cleanup()
    with pytest.raises(OSError, match=r"^cannot connect to [\w.]+:\d+: connection refused$"):
        await fetch_keys(f"{url}/jwks", trusting)


@pytest.fixture(autouse=True)
def _without_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
async def provider(authority: Authority) -> AsyncIterator[str]:
    """Run an OpenID Connect provider with a private CA, and return its URL."""

    async def respond(request: web.BaseRequest) -> web.Response:
        url = f"https://{request.host}"
        if request.path == DISCOVERY_PATH:
            return web.json_response({"issuer": url, "jwks_uri": f"{url}/keys"})
        return web.json_response({"keys": [public_jwk("ES256")]})

    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.pair("server"))
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    yield f"https://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


async def load_keys(url: str, **authorities: Authority | None) -> IssuerKeys:
    """Fetch the keys once for each named issuer, trusting its CA."""
    issuers = []
    for name, authority in authorities.items():
        ca = await asyncio.to_thread(Path(authority.file).read_text) if authority else None
        document = {"issuer": url, "audience": "shop", "ca": ca}
        issuers.append(jwt_issuer(name, json.dumps(document).encode()))
    keys = IssuerKeys(fetch_keys, time.monotonic, lambda: None)
    keys.replace(issuers)
    await keys.refresh_due()
    keys.close()
    return keys


async def test_each_issuer_trusts_only_its_own_ca(
    provider: str, authority: Authority, tmp_path: Path
) -> None:
    keys = await load_keys(provider, own=authority, other=Authority(tmp_path, "x"), system=None)
    assert {name: each[0].id for name, each in keys.published.items()} == {"own": "ES256-0"}
    assert "certificate verify failed" in keys.failures["other"]
    assert "'kvstore issuer set --keys-ca'" in keys.failures["system"]


async def test_keys_are_fetched_through_the_proxy(
    provider: str, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def copy(reader: Reader, writer: Writer) -> None:
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(4096):
                writer.write(data)

    async def tunnel(head: bytes, reader: Reader, writer: Writer) -> None:
        if b64encode(b"ada:right") not in head:
            writer.write(b"HTTP/1.1 407 Log In\r\nContent-Length: 0\r\n\r\n")
        elif head.startswith(b"GET"):
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nproxied")
        else:
            upstream = await asyncio.open_connection("127.0.0.1", urlsplit(provider).port)
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await asyncio.gather(copy(reader, upstream[1]), copy(upstream[0], writer))

    proxy = await FakeInstance(tunnel).start()
    target = urlsplit(provider).netloc
    try:
        monkeypatch.setenv("HTTPS_PROXY", f"http://ada:right@127.0.0.1:{proxy.port}")
        assert list((await load_keys(provider, staff=authority)).published) == ["staff"]
        monkeypatch.setenv("http_proxy", f"ada:right@127.0.0.1:{proxy.port}")
        assert await fetch_keys(f"http://{target}/keys") == b"proxied"
        assert [head.decode().split()[:2] for head in proxy.heads] == [
            *[["CONNECT", target]] * 2,
            ["GET", f"http://{target}/keys"],
        ]
        monkeypatch.setenv("HTTPS_PROXY", f"http://ada:wrong@127.0.0.1:{proxy.port}")
        keys = await load_keys(provider, staff=authority)
        assert keys.failures == {"staff": "the proxy returned 407 Log In"}
        monkeypatch.setenv("NO_PROXY", "127.0.0.0/8")
        assert list((await load_keys(provider, staff=authority)).published) == ["staff"]
    finally:
        await proxy.stop()


@pytest.mark.parametrize(
    ("url", "exceptions", "is_proxied"),
    [
        ("https://id.test/", "", True),
        ("http://id.test/", "", False),
        ("https://id.test/", "*", False),
        ("https://a.id.test/", "other.test, .ID.test", False),
        ("https://id.test/", "id.test:443", False),
        ("https://id.test/", "id.test:8443,d.test", True),
        ("https://10.1.2.3:6443/", "10.0.0.0/8", False),
        ("https://[fd00::1]/", "10.0.0.0/8", True),
        ("https://[fd00::1]/", "fd00::1", False),
    ],
)
def test_proxy_follows_the_environment(
    monkeypatch: pytest.MonkeyPatch, url: str, exceptions: str, is_proxied: bool
) -> None:
    monkeypatch.setattr("os.environ", {"HTTPS_PROXY": "proxy.test:3128", "no_proxy": exceptions})
    assert proxy_for(url) == ("http://proxy.test:3128" if is_proxied else None)


def test_unsupported_proxy_is_reported_without_its_password(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("os.environ", {"https_proxy": "socks5://ada:secret@proxy.test"})
    with pytest.raises(OSError, match=r"^HTTPS_PROXY must be a URL such as http://proxy:3128$"):
        proxy_for("https://id.test/jwks")

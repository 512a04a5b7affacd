"""Listeners: TLS, public addresses, redirects and validation of their options."""

import asyncio
import ssl
from ipaddress import ip_address
from pathlib import Path

import pytest

from kvstore.errors import ConfigError
from kvstore.gateway.listeners import for_each_process, incoming_tls, open_sockets
from kvstore.routes.headers.client_ip import read_networks
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.server import Server
from kvstore.shared.http.tls.settings import TlsSettings
from tests.kvstore.gateway.support import FakeInstance, echo_request, gateway
from tests.kvstore.gateway.workers import running_gateways
from tests.support.certificates import Authority
from tests.support.proxy_protocol import v2

CONSUMER = b"certificates:\n- dns: shop.internal\n"
GET = b"GET /web/ HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX-Consumer: forged\r\n\r\n"


async def test_instance_learns_the_scheme_and_the_certificate_consumer(tmp_path: Path):
    authority = Authority(tmp_path)
    cert, key = authority.pair("server")
    settings = TlsSettings(
        port="client",
        cert_file=cert,
        key_file=key,
        trusted_ca_file=authority.file,
        is_certificate_optional=True,
    )
    addresses = ["https://127.0.0.1:0"]
    sockets = open_sockets("--listen", addresses, incoming_tls(settings, addresses))
    port = sockets.secure[0].getsockname()[1]
    assert str(sockets) == f"127.0.0.1:{port}"
    known = ssl.create_default_context(cafile=authority.file)
    known.load_cert_chain(*authority.pair("shop", hosts=["shop.internal"]))
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        front.registry.apply({b"gateway/consumers/shop": CONSUMER})
        limit = ConnectionLimit(9)
        server = Server(front.proxy, limit.release)
        listeners = sockets.listen(server, limit)
        for context in (known, ssl.create_default_context(cafile=authority.file)):
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
            writer.write(GET)
            assert (await reader.read()).startswith(b"HTTP/1.1 200 OK")
            writer.close()
        for listener in listeners:
            listener.close()
        await server.close(5.0)
    shown, hidden = fake.heads
    assert b"X-Forwarded-Proto: https\r\n" in shown
    assert b"x-consumer: shop\r\n" in shown.lower()
    assert b"x-consumer:" not in hidden.lower()


@pytest.mark.parametrize(
    ("files", "addresses", "message"),
    [
        ({}, ["https://:1"], "requires a certificate"),
        ({"cert_file": "a"}, ["https://:1"], "must be used together"),
        ({"cert_file": "a", "key_file": "b"}, [":1"], "no address uses TLS"),
        ({"trusted_ca_file": "a"}, [":1"], "no address uses TLS"),
        ({"cert_file": "a", "key_file": "b", "crl_file": "c"}, ["https://:1"], "--trusted-ca-file"),
        ({"is_certificate_optional": True}, [":1"], "--trusted-ca-file"),
        ({"cert_file": "a", "key_file": "b"}, ["https://:1"], "--cert-file a: cannot be read"),
    ],
)
def test_ineffective_tls_options_are_rejected(
    files: dict[str, str], addresses: list[str], message: str
):
    with pytest.raises(ConfigError, match=message):
        incoming_tls(TlsSettings(port="client", **files), addresses)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "address",
    [
        "",
        "a",
        "127.0.0.1",
        "127.0.0.1:",
        "http://a:1/b",
        ":99999",
        ":0,",
        ":0,redirect-to-https=0",
        ":0,redirect-to-https=",
        "https://:0,redirect-to-https",
    ],
)
def test_invalid_address_is_rejected(address: str):
    with pytest.raises(ConfigError, match="--listen"):
        open_sockets("--listen", [address], None)


async def _send(port: int, request: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(request)
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


async def test_each_address_applies_its_own_options(monkeypatch: pytest.MonkeyPatch):
    public = ["127.0.0.1:0", "127.0.0.1:0,redirect-to-https"]
    first, second = for_each_process(open_sockets("--listen", ["127.0.0.1:0"], None, public), 2)
    first.close()
    internal, edge, redirecting = (each.getsockname()[1] for each in second.plain)
    routed = GET.replace(b"/web/", b"/api")
    secure = b"X-Forwarded-Proto: https\r\nHost"
    async with running_gateways(monkeypatch) as gateways:
        await gateways.start(second, trusted_proxies=read_networks(["127.0.0.1"]))
        await gateways.put("gateway/routes/api", "path: /api\nservice: web")
        for port, request, status in (
            (internal, GET, b"200"),
            (edge, GET, b"404"),  # The same bytes, whose decision is now cached.
            (internal, GET, b"200"),
            (edge, routed, b"200"),
            (redirecting, routed.replace(b"Host", secure), b"200"),
            (redirecting, GET.replace(b"Host", secure), b"404"),
        ):
            assert (await _send(port, request)).split()[1] == status
        response = await _send(redirecting, routed)
    assert response.startswith(b"HTTP/1.1 301 Moved Permanently\r\nlocation: https://x/api\r\n")


def test_redirect_defaults_to_the_https_port_of_the_same_kind():
    addresses = ["127.0.0.1:0,redirect-to-https", "https://127.0.0.1:0"]
    sockets = open_sockets(
        "--listen", addresses, None, [*addresses, "127.0.0.1:0,redirect-to-https=8443"]
    )
    internal, public = (each.getsockname()[1] for each in sockets.secure)
    sockets.close()
    ports = [options.redirect_port for options in sockets.options.values()]
    assert ports == [internal, 0, public, 0, 8443]


@pytest.mark.parametrize(("trusted", "is_accepted"), [("127.0.0.0/8", True), ("::1", False)])
async def test_proxy_header_is_accepted_only_where_enabled_and_from_trusted_proxies(
    monkeypatch: pytest.MonkeyPatch, trusted: str, is_accepted: bool
):
    sockets = open_sockets("--listen", ["127.0.0.1:0", "127.0.0.1:0,proxy-protocol"], None)
    direct, proxied = (each.getsockname()[1] for each in sockets.plain)
    request = b"PROXY TCP4 192.0.2.7 192.0.2.1 5000 80\r\n" + GET
    async with running_gateways(monkeypatch) as gateways:
        await gateways.start(sockets, trusted_proxies=read_networks([trusted]))
        assert not (await _send(direct, request)).startswith(b"HTTP/1.1 200")
        assert await _send(proxied, GET) == b""
        response = await _send(proxied, request)
    assert b"X-Forwarded-For: 192.0.2.7\r\n" in response if is_accepted else response == b""


async def test_only_the_proxy_header_describes_the_client(monkeypatch: pytest.MonkeyPatch):
    addresses = ["127.0.0.1:0,proxy-protocol", "127.0.0.1:0,proxy-protocol,redirect-to-https"]
    sockets = open_sockets("--listen", addresses, None)
    plain, redirecting = (each.getsockname()[1] for each in sockets.plain)
    client = ip_address("10.0.0.7")

    def forged(path: bytes, number: int = 1) -> bytes:
        lines = b"X-Forwarded-For: 192.0.2.%d\r\nX-Forwarded-Proto: https\r\nHost" % number
        return GET.replace(b"/web/", path).replace(b"Host", lines)

    async with running_gateways(monkeypatch) as gateways:
        await gateways.start(sockets, trusted_proxies=read_networks(["127.0.0.1", "10.0.0.0/8"]))
        route = "path: /once\nservice: web\nrate_limit: {requests: 1, per: 1h, by: address}"
        await gateways.put("gateway/routes/once", route)
        for header, address in ((v2(client, 1), b"10.0.0.7"), (b"PROXY UNKNOWN\r\n", b"127.0.0.1")):
            response = await _send(plain, header + forged(b"/web/"))
            assert b"X-Forwarded-Proto: http\r\nX-Forwarded-For: %b\r\n" % address in response
        responses = [await _send(plain, v2(client, 1) + forged(b"/once", n)) for n in (1, 2)]
        assert [each.split()[1] for each in responses] == [b"200", b"429"]
        assert (await _send(redirecting, v2(client, 1) + forged(b"/web/"))).split()[1] == b"301"
        response = await _send(redirecting, v2(client, 1, b"\x20\0\5\1\0\0\0\0") + GET)
        assert b"X-Forwarded-Proto: https\r\n" in response

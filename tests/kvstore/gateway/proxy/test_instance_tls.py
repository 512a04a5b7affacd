"""TLS to instances: certificate verification and its errors."""

import asyncio
import ssl
from pathlib import Path

import grpc
import grpc.aio
import pytest

from kvstore.gateway.proxy.health_checks import check_health
from tests.kvstore.gateway.instance_tls import (
    register_tls_instance,
    server_context,
    trust_instances,
)
from tests.kvstore.gateway.support import (
    FakeInstance,
    Reader,
    Writer,
    echo_request,
    gateway,
)
from tests.support.certificates import Authority
from tests.support.grpc_instance import GrpcInstance

GET = b"GET /web/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"


def _credentials(authority: Authority) -> grpc.ServerCredentials:
    cert, key = (Path(file).read_bytes() for file in authority.pair("server"))
    return grpc.ssl_server_credentials([(key, cert)])


@pytest.mark.parametrize(
    ("trusted", "name", "cause"),
    [
        ("ca", "shop.internal", ""),
        ("ca", "", "certificate is not valid for '127.0.0.1'"),
        ("ca", "other.internal", "certificate is not valid for 'other.internal'"),
        ("other", "shop.internal", "unable to get local issuer certificate"),
        ("system", "shop.internal", "unable to get local issuer certificate"),
    ],
)
async def test_certificate_must_be_trusted_and_match_the_instance(
    tmp_path: Path, trusted: str, name: str, cause: str
) -> None:
    authorities = {each: Authority(tmp_path, each) for each in ("ca", "other")}
    fake = await FakeInstance(
        echo_request, server_context(authorities["ca"], "shop.internal")
    ).start()
    async with gateway(fake) as front:
        if trusted in authorities:
            trust_instances(front, authorities[trusted])
        instance = register_tls_instance(front, fake.port, server_name=name)
        response = await front.send(GET)
        assert response.startswith(b"HTTP/1.1 502" if cause else b"HTTP/1.1 200")
        assert cause in response.decode()
        assert cause in "".join(front.dispatcher.balancer.faults().values())
        fault = await check_health(front.dispatcher.balancer.of(instance))
        assert cause in fault
        assert bool(fault) == bool(cause)


async def test_gateway_presents_a_client_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    context = server_context(authority)
    context.load_verify_locations(authority.file)
    context.verify_mode = ssl.CERT_REQUIRED
    for pair, status in (((), b"502"), (authority.pair("gateway"), b"200")):
        fake = await FakeInstance(echo_request, context).start()
        async with gateway(fake) as front:
            trust_instances(front, authority, *pair)
            register_tls_instance(front, fake.port)
            assert (await front.send(GET)).startswith(b"HTTP/1.1 " + status)


async def test_plaintext_instance_gets_a_clear_error(tmp_path: Path) -> None:
    async def reject(reader: Reader, writer: Writer) -> None:
        await reader.read(1)
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    plain = await asyncio.start_server(reject, "127.0.0.1", 0)
    async with plain, gateway() as front:
        trust_instances(front, Authority(tmp_path))
        register_tls_instance(front, plain.sockets[0].getsockname()[1])
        response = await front.send(GET)
    assert response.startswith(b"HTTP/1.1 502")
    assert b"does not speak TLS" in response


@pytest.mark.parametrize("protocol", ["grpc", "http"])
async def test_grpc_works_over_tls(tmp_path: Path, protocol: str) -> None:
    authority = Authority(tmp_path)
    fake = GrpcInstance(_credentials(authority))
    await fake.start()
    async with gateway(fake) as front:
        trust_instances(front, authority)
        register_tls_instance(front, fake.port, protocol=protocol)
        async with grpc.aio.insecure_channel(
            f"127.0.0.1:{front.port}", options=[("grpc.default_authority", "web")]
        ) as channel:
            assert await channel.unary_unary("/a.B/Echo")(b"hello") == b"hello"

"""Service credentials on an in-process cluster, and checks that they are rejected everywhere."""

import json
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable
from tests.kvstore.member.rpc.watch_stream import Stream
from tests.kvstore.routes.callers.support import public_jwk, token
from tests.support.cluster import Cluster
from tests.support.host import Host

ISS = "https://id.test/"
INVALID = ErrorKind.INVALID_AUTH_TOKEN.error()
DENIED = ErrorKind.PERMISSION_DENIED.error()
FAILED = ErrorKind.AUTH_FAILED.error()


async def set_up(cluster: Cluster) -> CallContext:
    """Add the role ``app`` for the keys under ``app/``, enable authentication, and return root."""
    await cluster.wait(lambda: all(host.machine.state_format >= 4 for host in cluster.up))
    await add_user(cluster[0], "app", (READWRITE, b"app/", b"app0"))
    await enable(cluster[0])
    request = t.AuthenticateRequest("root", "sesame-of-root")
    login = CallContext((await cluster[0].call("authenticate", request)).token)
    return await create(cluster[0], login, "admin", role="root")


async def create(
    host: Host, root: CallContext, name: str, ttl: int = 0, role: str = "app"
) -> CallContext:
    response = await host.call("token_create", t.TokenCreateRequest(name, [role], ttl), root)
    return CallContext(response.token)


def key_set(*numbers: int) -> str:
    return json.dumps({"keys": [public_jwk("ES256", number) for number in numbers]})


async def trust(host: Host, root: CallContext, *mappings: t.RoleMapping, **fields: Any) -> Any:
    """Trust the issuer ``ci``, by default with a stored key and the role ``app`` for ``ada``."""
    chosen = list(mappings) or [t.RoleMapping("ada", [], ["app"])]
    issuer = t.TrustedIssuer("ci", ISS, ["shop"], **{"keys": key_set(0), **fields}, mappings=chosen)
    return await host.call("issuer_set", t.IssuerSetRequest(issuer), root)


def jwt(host: Host, seconds: float = 300, number: int = 0, **claims: Any) -> CallContext:
    return CallContext(
        token("ES256", number, **{"exp": host.node.wall_clock() + seconds, **claims}).decode()
    )


async def error_of(host: Host, method: str, request: t.Record, caller: CallContext) -> KvError:
    with pytest.raises(KvError) as raised:
        await host.call(method, request, caller)
    return raised.value


async def assert_rejected(
    cluster: Cluster, caller: CallContext, error: KvError, key: bytes = b"app/k"
) -> None:
    """Check that every member rejects stale reads, reads, writes and new watches."""
    for host in cluster.up:
        for method, request in (
            ("range", t.RangeRequest(key, serializable=True)),
            ("range", t.RangeRequest(key)),
            ("put", t.PutRequest(key)),
        ):
            assert await error_of(host, method, request, caller) == error
        response = await RestClient(host, caller)("GET", f"/v1/kv/{key.decode()}")
        assert response.status == (403 if error == DENIED else 401)
        stream = Stream(host, caller)
        stream.create(key)
        assert (await stream.wait_responses(1))[0].cancel_reason.endswith(error.message)


async def open_watches(cluster: Cluster, caller: CallContext) -> list[Stream]:
    streams = [Stream(host, caller) for host in cluster.up]
    for stream in streams:
        stream.create(b"app/k")
        assert not (await stream.wait_responses(1))[0].canceled
    return streams


def assert_ended(streams: list[Stream], error: KvError = INVALID) -> None:
    for stream in streams:
        with pytest.raises(KvError) as raised:
            stream.take()
        assert raised.value == error

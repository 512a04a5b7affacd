"""Client certificates identify users only with --client-cert-auth."""

from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from tests.kvstore.member.rpc.client_certificates import DEMANDED
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.watch_stream import Stream
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

PUT = t.PutRequest(b"a", b"1")
ALICE = CallContext(common_name="alice")


async def error_of(host: Host, request: Any, caller: CallContext) -> KvError:
    with pytest.raises(KvError) as caught:
        await host.call("put", request, caller)
    return caught.value


@scenario(1, client_cert_auth=True, **DEMANDED)
async def test_the_common_name_is_the_user_on_every_member(cluster: Cluster) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    root = await enable(cluster[0])
    for host in cluster.hosts:
        await host.call("put", PUT, ALICE)
        assert await error_of(host, t.PutRequest(b"b", b"1"), ALICE) == (
            ErrorKind.PERMISSION_DENIED.error()
        )
    result = await cluster[1].call("range", t.RangeRequest(b"a"), root)
    assert result.kvs[0].value == b"1"


@scenario(1, client_cert_auth=True, **DEMANDED)
async def test_unknown_common_name_is_denied_and_empty_one_is_anonymous(
    cluster: Cluster,
) -> None:
    await enable(cluster[0])
    denied, empty = ErrorKind.PERMISSION_DENIED.error(), ErrorKind.USER_EMPTY.error()
    assert await error_of(cluster[0], PUT, ALICE) == denied
    assert await error_of(cluster[0], PUT, CallContext(common_name="")) == empty
    assert await error_of(cluster[0], PUT, ANONYMOUS_CALLER) == empty


@scenario(1, client_cert_auth=True, **DEMANDED)
async def test_token_takes_precedence_even_if_invalid(
    cluster: Cluster,
) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    await add_user(cluster[0], "bob")
    await enable(cluster[0])
    bob = await log_in(cluster[0], "bob")
    both = CallContext(bob.token, common_name="alice")
    assert await error_of(cluster[0], PUT, both) == ErrorKind.PERMISSION_DENIED.error()
    for token in ("nonsense", ""):
        bad = CallContext(token, common_name="alice")
        assert await error_of(cluster[0], PUT, bad) == ErrorKind.INVALID_AUTH_TOKEN.error()


@scenario(1, client_cert_auth=True, **DEMANDED)
async def test_passwordless_user_authenticates_by_certificate(cluster: Cluster) -> None:
    root = await enable(cluster[0])
    request = t.AuthUserAddRequest("carol", options=t.UserAddOptions(no_password=True))
    await cluster[0].call("user_add", request, root)
    carol = CallContext(common_name="carol")
    assert await error_of(cluster[0], PUT, carol) == ErrorKind.PERMISSION_DENIED.error()
    await cluster[0].call("status", t.StatusRequest(), carol)


@scenario(1, **DEMANDED)
async def test_certificate_is_ignored_without_client_cert_auth(cluster: Cluster) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    await enable(cluster[0])
    assert await error_of(cluster[0], PUT, ALICE) == ErrorKind.USER_EMPTY.error()


@scenario(1, client_cert_auth=True, **DEMANDED)
async def test_recreated_user_can_watch_on_the_same_stream(cluster: Cluster) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    root = await enable(cluster[0])
    stream = Stream(cluster[1], ALICE)
    stream.create(b"a")
    await stream.wait_responses(1)
    call = cluster[0].call
    await call("user_delete", t.AuthUserDeleteRequest("alice"), root)
    assert (await stream.wait_responses(2))[1].canceled
    await call("user_add", t.AuthUserAddRequest("alice", "another"), root)
    await call("user_grant_role", t.AuthUserGrantRoleRequest("alice", "alice"), root)
    await cluster.wait_equal()
    stream.create(b"a")
    assert not (await stream.wait_responses(3))[2].canceled
    # Another auth change, which makes every watch be checked again.
    await call("user_add", t.AuthUserAddRequest("bob", "his"), root)
    await call("put", PUT, root)
    assert (await stream.wait_responses(4))[3].events

"""Every RPC, called anonymously, with too few permissions, with enough, and as root."""

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.rpc.context import CallContext
from kvstore.types.calls import CALLS
from tests.kvstore.member.rpc.auth_matrix import (
    CALLERS,
    LEASE,
    ROWS,
    message,
)
from tests.kvstore.member.rpc.keyring import READ, READWRITE, WRITE, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

AUTH_ERRORS = {ErrorKind.USER_EMPTY.message, ErrorKind.PERMISSION_DENIED.message}


def test_matrix_covers_every_rpc() -> None:
    assert {row.method for row in CALLS} == {method for method, _, _ in ROWS}


async def restore(host: Host, root: CallContext) -> None:
    """Restore whatever the previous call may have removed."""
    if await message(host, "lease_keep_alive", t.LeaseKeepAliveRequest(LEASE), root):
        raise AssertionError("root may renew any lease")
    await message(host, "lease_grant", t.LeaseGrantRequest(600, LEASE), root)
    await host.put(b"k1", b"", lease=LEASE, caller=root)


@scenario(1, size=1)
async def test_each_rpc_admits_exactly_the_permitted_users(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    whole = (b"k", b"l")
    await add_user(host, "without")
    await add_user(host, "reader", (READ, *whole))
    await add_user(host, "writer", (WRITE, *whole))
    await add_user(host, "full", (READWRITE, *whole))
    callers = {"root": await enable(host), "unnamed": CallContext()}
    for name in ("without", "reader", "writer", "full"):
        callers[name] = await log_in(host, name)
    wrong = []
    for method, request, allowed in ROWS:
        for name in CALLERS:
            await restore(host, callers["root"])
            error = await message(host, method, request, callers[name])
            kind = ErrorKind.USER_EMPTY if name == "unnamed" else ErrorKind.PERMISSION_DENIED
            passed = error not in AUTH_ERRORS
            if passed != (name in allowed) or not (passed or error == kind.message):
                wrong.append(f"{method} {request} as {name}: {error or 'let pass'}")
    assert wrong == []

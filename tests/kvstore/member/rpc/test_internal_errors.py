"""A bug in any kind of handler fails its request and shows in the metric that operators watch."""

import asyncio
from collections.abc import Awaitable, Iterator
from typing import NoReturn

import pytest

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.waiter import Tasks
from kvstore.member.server.counters import Counters
from kvstore.store.mvcc.store import Store
from tests.kvstore.member.metric_samples import samples_of
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


def internal_errors() -> float:
    return float(samples_of(Counters())["kvstore_http_internal_errors_total",])


def bug(*_: object, **__: object) -> NoReturn:
    raise RuntimeError("a planted bug")


async def assert_counted(call: Awaitable[object]) -> None:
    """Check that a call fails with an internal error, which is counted once."""
    before = internal_errors()
    with pytest.raises(KvError, match="internal error") as raised:
        await call
    assert raised.value.code is Code.INTERNAL
    assert internal_errors() == before + 1


@scenario(1, size=1)
async def test_bug_in_a_sliced_read_is_counted(cluster: Cluster) -> None:
    def failing_read(*_: object) -> Iterator[None]:
        yield
        bug()

    request = t.RangeRequest(b"a", b"z", serializable=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "range_now", lambda *_: None)
        patch.setattr(Store, "range", failing_read)
        await assert_counted(cluster[0].call("range", request))


@scenario(1, size=1)
async def test_bug_in_the_password_thread_is_counted(cluster: Cluster) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvstore.member.node.auth_worker.hash_password", bug)
        await assert_counted(cluster[0].call("user_add", t.AuthUserAddRequest("ann", "secret")))


async def test_bug_in_a_coroutine_is_counted() -> None:
    async def work() -> None:
        bug()

    failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    Tasks().start(work(), failed.set_exception)
    await assert_counted(failed)


@scenario(1, size=1)
async def test_bug_in_a_scheduled_handler_is_counted(cluster: Cluster) -> None:
    request = t.RangeRequest(b"a", b"z", serializable=True)
    caller = CallContext(address="10.0.0.1")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "range_now", bug)
        await assert_counted(cluster[0].call("range", request, caller))

"""New formats and command kinds are enabled only once every member supports them."""

import math

import msgspec
import pytest

from kvstore import commands
from kvstore.apply import Applied, StateMachine
from kvstore.apply.snapshot_format import FORMAT, FORMAT_WITHOUT_TIMES
from kvstore.commands import Kind
from kvstore.errors import CommandError, ErrorKind, KvError
from kvstore.node.membership import cluster_version
from kvstore.rpc.context import CallContext
from kvstore.types import CompactionRequest, HistoryRequest, Policy, PolicySetRequest, PutRequest
from kvstore.util.time_slicing import Sliced
from raft.types import Entry
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario


def formats(cluster: Cluster) -> set[int]:
    return {host.machine.state_format for host in cluster.up}


async def written_at(cluster: Cluster) -> int:
    """Write a key, and return the timestamp that all members report for it."""
    await cluster.up[-1].call("put", PutRequest(b"a", b"1"))
    await cluster.wait_equal()
    stores = [host.machine.store for host in cluster.up]
    [time] = {store.times(store.history(b"a", 0))[-1] for store in stores}
    return time


def test_rolling_upgrade_enables_the_new_format_at_the_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # All members start on the older version.
    monkeypatch.setattr(cluster_version, "FORMAT", FORMAT_WITHOUT_TIMES)

    async def upgrade(cluster: Cluster) -> None:
        assert await written_at(cluster) == 0
        last = (await cluster.followers())[0]
        response = last.node.peers._handlers.pop("state.reads")
        monkeypatch.setattr(cluster_version, "FORMAT", FORMAT)
        leader = await cluster.wait_leader()
        await leader.stop()
        await leader.start()
        await cluster.wait_leader()
        assert await written_at(cluster) == 0
        assert formats(cluster) == {FORMAT_WITHOUT_TIMES}
        last.node.peers.serve("state.reads", response)
        await cluster.wait(lambda: formats(cluster) == {FORMAT})
        assert await written_at(cluster) > 0

    run_scenario(upgrade, seed=1)


def test_new_cluster_starts_with_the_newest_format() -> None:
    async def begin(cluster: Cluster) -> None:
        await cluster.wait(lambda: formats(cluster) == {FORMAT}, seconds_max=0.1)
        assert await written_at(cluster) > 0

    run_scenario(begin, seed=1)
    run_scenario(begin, seed=2, size=1)


class OldMachine(StateMachine):
    """The state machine of a version without compactions."""

    __slots__ = ()

    def apply(self, entry: Entry, now: float) -> Applied | Sliced[Applied]:
        if not entry.kind and commands.decode(entry.data).kind == Kind.COMPACT:
            raise CommandError("a command has an unknown kind: upgrade this member")
        return super().apply(entry, now)


async def compaction_error(host: Host) -> KvError | None:
    """Try to compact, and return the error or None."""
    try:
        await host.call("compact", CompactionRequest(1))
    except KvError as error:
        return error
    return None


def test_command_is_rejected_until_all_members_support_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Pretend that compaction needs the newest format, and start all members on the older version.
    monkeypatch.setitem(commands.SINCE_FORMAT, Kind.COMPACT, FORMAT)
    monkeypatch.setattr(cluster_version, "FORMAT", FORMAT_WITHOUT_TIMES)

    async def upgrade(cluster: Cluster) -> None:
        former = (await cluster.followers())[0]
        knows = former.node.peers._handlers.pop("state.reads")
        former.machine.__class__ = OldMachine
        former.node.version_negotiator._next_query = math.inf
        monkeypatch.setattr(cluster_version, "FORMAT", FORMAT)
        for host in cluster.hosts:
            if host is not former:
                await host.stop()
                await host.start()
        await cluster.wait_leader()
        assert await written_at(cluster) == 0
        rejections = [await compaction_error(host) for host in cluster.hosts]
        assert rejections == [ErrorKind.UPGRADE_REQUIRED.error()] * 3
        assert len(cluster.up) == 3

        former.machine.__class__ = StateMachine
        former.node.version_negotiator._next_query = 0.0
        former.node.peers.serve("state.reads", knows)
        await cluster.wait(lambda: formats(cluster) == {FORMAT})
        assert await compaction_error(former) is None
        assert len(cluster.up) == 3

    run_scenario(upgrade, seed=1)


def test_messages_wait_for_the_last_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_version, "FORMAT", FORMAT_WITHOUT_TIMES)
    put, caller = PutRequest(b"k", b"v"), CallContext(message="why")

    async def upgrade(cluster: Cluster) -> None:
        leader, last = await cluster.wait_leader(), (await cluster.followers())[0]
        peers = last.node.peers
        supports_newest = peers._handlers.pop("state.reads")
        peers.serve("state.reads", lambda _, reply: reply(msgspec.msgpack.encode(3)))
        monkeypatch.setattr(cluster_version, "FORMAT", FORMAT)
        await cluster.wait(lambda: formats(cluster) == {3})
        for method, request in (("put", put), ("policy_set", PolicySetRequest(Policy(b"k")))):
            with pytest.raises(KvError, match="off until every member supports it"):
                await leader.call(method, request, caller)
        assert leader.machine.store.revision == 1
        assert not leader.node.proposals.bytes_waiting

        waiting = leader.begin("put", put, caller)
        peers._handlers["state.reads"] = supports_newest
        await waiting
        [version] = (await last.call("history", HistoryRequest(b"k"))).versions
        assert version.message == "why"

    run_scenario(upgrade, seed=1)

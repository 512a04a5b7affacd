"""Workloads that change the membership and the leader."""

import asyncio
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.errors import ConfigError
from tests.checking.history import Outcome
from tests.checking.violation import ViolationError
from tests.sim.machines import LATE_SECONDS

if TYPE_CHECKING:
    from tests.sim.client import Client
    from tests.sim.world import World
    from tests.support.host import Host

VOTERS_MIN = 3
MEMBERS_MAX = 7
SETTLE_SECONDS_MAX = 30.0


async def leadership(world: World, client: Client) -> None:
    """Transfer leadership to an eligible member."""
    while await client.turn(0.5, 4.0):
        status = await client.ask(t.StatusRequest())
        if status is None:
            continue
        ids = [host.known_id for host in world.cluster.hosts]
        for leader in [host for host in world.cluster.up if host.known_id == status.leader][:1]:
            await client.call(t.MoveLeaderRequest(client.rng.choice(ids)), host=leader)


async def members(world: World, client: Client) -> None:
    """Add, promote, remove, replace and update members, keeping between 3 and 7."""
    operator = _MembershipOperator(world, client)
    while await client.turn(0.3, 2.5):
        async with world.changing_members:
            await operator.step()
    async with world.changing_members:
        await operator.settle()


class _MembershipOperator:
    """One operator.

    ``_waiting`` holds, by URL, the machines whose addition was requested. They do not run, and are
    not subject to faults, until they are members.
    """

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._rng = client.rng
        self._waiting: dict[str, Host] = {}
        self._late_until = 0.0
        self._moves = 0

    async def step(self) -> None:
        rows = await self._world.machines.list_members()
        await self._start_new(rows)
        if rows is None:
            return
        await self._retire_removed(rows)
        voters = [row for row in rows if not row.isLearner]
        learners = [row for row in rows if row.isLearner]
        rng = self._rng
        choice = rng.random()
        if learners and choice < 0.6:
            await self._change(t.MemberPromoteRequest(learners[0].ID))
        elif learners and choice < 0.7:
            await self._change(t.MemberRemoveRequest(learners[0].ID))
        elif choice < 0.85 and len(rows) < MEMBERS_MAX and (len(voters) <= 4 or choice < 0.3):
            host = self._world.machines.new_host()
            (url,) = host.config.initial_advertise_peer_urls
            self._waiting[url] = host
            if (
                await self._change(t.MemberAddRequest([url], rng.random() < 0.6))
                is Outcome.REJECTED
            ):
                self._waiting.pop(url, None)
        elif choice < 0.9 and len(voters) > VOTERS_MIN:
            await self._change(t.MemberRemoveRequest(rng.choice(voters).ID))
        else:
            self._moves += 1
            moved = rng.choice(rows)
            urls = [*moved.peerURLs[:1], f"http://moved-{self._moves}:2380"]
            await self._change(t.MemberUpdateRequest(moved.ID, urls))

    async def settle(self) -> None:
        """Wait until added members are running and removed members have exited."""
        cluster, give_up = self._world.cluster, self._world.now + SETTLE_SECONDS_MAX
        rows: list[t.Member] | None = None
        while self._world.now < give_up:
            rows = await self._world.machines.list_members()
            if rows is not None:
                await self._start_new(rows)
                await self._retire_removed(rows)
                same = {host.known_id for host in cluster.hosts} == {row.ID for row in rows}
                ready = all(host.up and host.node.ready.is_set() for host in cluster.hosts)
                if same and ready and self._world.now >= self._late_until:
                    return
            await asyncio.sleep(0.3)
        hosts = [host.number for host in cluster.hosts]
        message = f"the membership never settled: machines {hosts}, members {rows}"
        self._world.report(ViolationError("liveness", message))

    async def _change(self, request: t.Record) -> Outcome:
        operation = await self._client.call(request)
        if operation.outcome is Outcome.UNKNOWN:
            self._late_until = self._world.now + LATE_SECONDS
        elif operation.outcome is Outcome.OK:
            await self._start_new(operation.response.members)
        return operation.outcome

    async def _start_new(self, rows: list[t.Member] | None) -> None:
        """Start the added machines. If no member responds, quorum may depend on a new machine, so
        start it anyway and let it find out whether it was added.
        """
        hosts = self._world.cluster.hosts
        for url, host in list(self._waiting.items()):
            is_listed = rows is None or any(url in row.peerURLs for row in rows)
            if not is_listed or not self._world.cluster.up:
                continue
            hosts.append(host)
            try:
                await host.join()
            except ConfigError:
                # The members that responded have not applied the change yet.
                hosts.remove(host)
                continue
            del self._waiting[url]
            self._world.situations.hit("member added", host.number)

    async def _retire_removed(self, rows: list[t.Member]) -> None:
        """Retire the machines of removed members once they have exited."""
        world = self._world
        listed = {row.ID for row in rows}
        places = {url for row in rows for url in row.peerURLs}
        for host in list(world.cluster.hosts):
            if not host.known_id or host.known_id in listed:
                continue
            if not places.isdisjoint(host.config.initial_advertise_peer_urls):
                # It is about to replace itself.
                continue
            if host.up or (host.opens and host.number not in world.machines.damaged):
                # It learns of its removal and exits.
                continue
            if host.ending is None and self._rng.random() < 0.7:
                # It was down, and learns of its removal when it restarts.
                await world.machines.start(host)
                continue
            world.situations.hit("member removed", host.number)
            world.cluster.hosts.remove(host)

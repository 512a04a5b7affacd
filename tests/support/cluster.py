"""An in-process cluster of production members on simulated disks and a simulated network.

A run is determined by its seed. Each member is a ``Process`` on the virtual loop: ``crash`` is a
power cut, ``stop`` is SIGTERM and ``pause`` is SIGSTOP.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from kvstore.member.config.server import ServerConfig
from tests.support.host import Host

if TYPE_CHECKING:
    from tests.support.virtual_loop import VirtualLoop

KIB = 1024
WAIT_SECONDS_MAX = 60.0
SETTINGS = {
    "wal_segment_bytes": 64 * KIB,
    "snapshot_count": 200,
    "snapshot_catchup_entries": 50,
    "bcrypt_cost": 4,
}
"""Small values, so that every run rotates segments, takes snapshots and logs in quickly."""


class Cluster:
    """A set of hosts and the network between them. Call ``start`` to bring them up.

    Args:
        loop: The running virtual loop.
        seed: The random seed.
        size: The number of members.
        settings: Fields of ``ServerConfig`` for all members.
    """

    def __init__(self, loop: VirtualLoop, seed: int, size: int = 3, **settings: Any) -> None:
        self.loop = loop
        self.seed = seed
        self.rng = random.Random(seed)
        self.wire = loop.wire
        self.wire.rng = random.Random(self.rng.getrandbits(64))
        self.settings = {**SETTINGS, **settings}
        self.on_node: list[Callable[[Host], None]] = []
        """Called with each host after its node is created and before it starts."""
        self.hosts: list[Host] = []
        self._hosts_total = 0
        for _ in range(size):
            self.new_host(founders=size)

    def new_host(self, founders: int = 0) -> Host:
        """Add a machine with an empty disk, as one of ``founders`` initial members or a
        newcomer.
        """
        number, self._hosts_total = self._hosts_total, self._hosts_total + 1
        numbers = range(founders) if founders else [*[each.number for each in self.hosts], number]
        urls: dict[str, tuple[str, ...]] = {
            f"m{each}": (f"http://m{each}:2380",) for each in numbers
        }
        config = ServerConfig(
            name=f"m{number}",
            data_dir="/data",
            listen_peer_urls=urls[f"m{number}"],
            initial_cluster=urls,
            initial_cluster_state="new" if founders else "existing",
            **self.settings,
        )
        self.hosts.append(Host(self, number, config))
        return self.hosts[-1]

    async def retire(self, host: Host) -> None:
        """Wait until a removed member has exited, and discard its machine."""
        if host.up or host.ending is not None:
            await self.wait(lambda: not host.up and not host.opens)
            assert host.ending is not None, f"member {host.number} did not exit on its own"
        self.hosts.remove(host)

    def __getitem__(self, number: int) -> Host:
        return self.hosts[number]

    @property
    def up(self) -> list[Host]:
        return [host for host in self.hosts if host.up]

    async def start(self) -> None:
        """Start all members and wait until they are ready."""
        for host in self.hosts:
            if not host.up:
                await host.start()
        for host in self.hosts:
            await self.wait(host.node.ready.is_set)

    async def wait(
        self, condition: Callable[[], object], seconds_max: float = WAIT_SECONDS_MAX
    ) -> None:
        """Advance virtual time until a condition holds."""
        give_up = self.loop.now + seconds_max
        while not condition():
            assert self.loop.now < give_up, f"not within {seconds_max} s: {condition.__qualname__}"
            self.check()
            await asyncio.sleep(0.01)

    def leader(self) -> Host | None:
        """Return the running leader with the highest term, if any."""
        leaders = [host for host in self.hosts if host.leads]
        return max(leaders, key=lambda host: host.node.driver.raft.term, default=None)

    async def wait_leader(self, *, other_than: Host | None = None) -> Host:
        """Wait until a majority knows a leader, optionally one other than ``other_than``."""

        def known_leader() -> Host | None:
            leader = self.leader()
            if leader is None or leader is other_than:
                return None
            followers = [
                host for host in self.up if host.node.driver.leader == leader.node.member_id
            ]
            return leader if 2 * len(followers) > len(self.hosts) else None

        await self.wait(known_leader)
        leader = known_leader()
        assert leader is not None
        return leader

    async def followers(self) -> list[Host]:
        """Return the running members other than the leader."""
        leader = await self.wait_leader()
        return [host for host in self.up if host is not leader]

    async def wait_equal(self) -> None:
        """Wait until all members have applied the last entry, and check that they are equal."""
        for host in self.hosts:
            assert host.up, f"member {host.number} is down"

        def equal() -> bool:
            # After a restart, the last commit is known only once there is a leader.
            leader = self.leader()
            applied = {host.machine.applied_index for host in self.hosts}
            return leader is not None and applied == {leader.node.driver.raft.last_index}

        await self.wait(equal)
        hashes = {host.machine.effects_hash for host in self.hosts}
        assert len(hashes) == 1, f"members differ at equal index: {hashes}"
        revisions = {host.machine.store.revision for host in self.hosts}
        assert len(revisions) == 1, f"members differ in revision: {revisions}"

    def check(self) -> None:
        """Check that no member failed unexpectedly and no exception went unhandled."""
        for host in self.up:
            failed = host.node.failed
            if not failed.done() or host.failure_expected:
                continue
            if not host.exits_cleanly(failed.result()):
                raise AssertionError(f"member {host.number} failed") from failed.result()
        if self.loop.failures:
            failure = self.loop.failures[0]
            raise AssertionError(failure["message"]) from failure.get("exception")

    async def stop(self) -> None:
        """Stop all members gracefully."""
        self.check()
        await asyncio.gather(*(host.stop() for host in self.up))


Scenario = Callable[[Cluster], Awaitable[None]]

"""Supervises a run's machines: restarts processes, replaces damaged machines and limits damage.

In runs with automatic replacement, the operator steps in only if a member fails to start.
"""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

from kvstore.errors import ConfigError, KvstoreError, RemovedError
from kvstore.member.node.startup.join import LostMemberError, NotListedError
from kvstore.member.node.storage.bootstrap import layout
from kvstore.types import Member
from raft.errors import RaftError
from tests.checking.violation import ViolationError
from tests.sim.operator import ClientOperator
from tests.support.memory_disk import MemoryDisk, PowerCutError
from tests.support.operator import is_known
from wal.errors import DiskError, WalError
from wal.wal import Wal

if TYPE_CHECKING:
    from tests.sim.world import World
    from tests.support.host import Host
    from tests.support.virtual_loop import Process

RESTART_SECONDS = 0.5
"""How long the init system waits before restarting a process that exited."""
POWER_SECONDS_MAX = 2.0
STOP_SECONDS_MAX = 10.0
"""How long a process may take to shut down before it is killed."""
READY_SECONDS_MAX = 30.0
OPEN_SECONDS_MAX = 10.0
"""How long a machine may take to start, including replacement."""
SETTLE_SECONDS_MAX = 150.0
"""How long background tasks may take to finish after the last fault."""
STEP_SECONDS_MAX = 20.0
STEPS_MAX = 12
FAILURES_MAX = 2
"""A damaged member that exits more often than this is replaced."""
LATE_SECONDS = 10.0
"""A membership change of unknown outcome applies within this time or never."""
POLL_SECONDS = 0.1
LOOK_SECONDS = 0.5


class Machines:
    """All machines of a run.

    Attributes:
        damaged: The numbers of members whose durable state is in doubt: their disk was damaged, or
            they replace such a member and do not vote yet.
        hurt: The numbers of members whose disk was ever damaged, which may surface much later.
        replace_themselves: Whether automatic replacement is enabled.
        promised: The IDs of members that ever voted or acknowledged an entry.
        forgotten: Those of them that lost their disk, and must never participate again.
        stalled: The processes that are blocked on a stalled disk.
    """

    def __init__(self, world: World, *, replace_themselves: bool) -> None:
        self._world = world
        self.replace_themselves = replace_themselves
        self.promised: set[int] = set()
        self.forgotten: set[int] = set()
        self.damaged: set[int] = set()
        self.hurt: set[int] = set()
        self.stalled: set[Process | None] = set()
        self._emptied: set[int] = set()
        self._exits_allowed: Counter[int] = Counter()
        self._starting: set[int] = set()
        self._given_up: set[int] = set()
        self._failures: Counter[int] = Counter()
        self._rng = random.Random(f"machines {world.seed}")
        self._tasks: list[asyncio.Task[None]] = []
        world.cluster.on_node.append(self._on_node)

    # --- starting and stopping --------------------------------------------------------------------

    def is_ours(self, host: Host) -> bool:
        """Return whether a machine should run: it was started, is a member and is not abandoned."""
        begun = host.known_id != 0 or host.joined
        hosts = self._world.cluster.hosts
        return begun and host in hosts and host.number not in self._given_up

    async def start(self, host: Host, *, power_cut_after_steps: int | None = None) -> None:
        """Start a machine's process unless it is running, retrying until it is. The power may fail
        again after the given number of disk steps.
        """
        if host.number in self._starting or host.up or host.opens or not self.is_ours(host):
            return
        self._starting.add(host.number)
        begun = self.spawn(self._start(host, power_cut_after_steps))
        await asyncio.wait([begun], timeout=OPEN_SECONDS_MAX)

    async def _start(
        self, host: Host, steps: int | None, renewed_after: BaseException | None = None
    ) -> None:
        try:
            if renewed_after is not None:
                await self._attempt(host, host.renew(renewed_after))
                await asyncio.sleep(RESTART_SECONDS)
            while self.is_ours(host) and not host.up and host.ending is None:
                host.disk.on_power_cut = None
                self._world.situation_observer.follow_disk(host)
                await self._attempt(host, host.start(power_cut_after_steps=steps))
                steps = None
                if not host.up:
                    await asyncio.sleep(RESTART_SECONDS)
        finally:
            self._starting.remove(host.number)

    async def _attempt(self, host: Host, opening: Coroutine[Any, Any, None]) -> None:
        """Try to start a process, and kill it if its machine is abandoned in the meantime."""
        begun = self._world.loop.create_task(opening)
        while not begun.done():
            await asyncio.wait([begun], timeout=LOOK_SECONDS)
            if host.opens and not self.is_ours(host):
                host.crash()
        try:
            begun.result()
        except PowerCutError:
            self._world.situations.hit("power cut in recovery", host.number)
        except RemovedError as error:
            self._world.note("removed", host.number, str(error))
        except (WalError, KvstoreError, RaftError, OSError) as error:
            self._on_start_failed(host, error)

    def _on_start_failed(self, host: Host, error: Exception) -> None:
        world = self._world
        world.note("start failed", host.number, str(error))
        is_allowed = isinstance(error, DiskError | OSError) and self._exits_allowed[host.number] > 0
        if is_allowed or self._is_unlisted(host, error):
            return
        if host.number not in self.damaged:
            text = f"member {host.number} failed to start without a fault: {error}"
            world.report(ViolationError("recovery", text))
            return
        world.situations.hit("start failed", host.number)
        self.replace_soon(host)

    def _is_unlisted(self, host: Host, error: Exception) -> bool:
        """Return whether a machine has an empty disk and no reachable member lists it."""
        if not isinstance(error, ConfigError) or isinstance(error, LostMemberError):
            return False
        if self.replace_themselves and isinstance(error, NotListedError):
            return True
        is_new = host.config.initial_cluster_state == "existing"
        return is_new and not Wal.exists(host.disk, layout(host.config.data_dir).wal)

    def _on_node(self, host: Host) -> None:
        # Unexpected exits are checked here instead of by the cluster.
        host.failure_expected = True
        world, process = self._world, host.process
        host.disk.on_power_cut = partial(self._on_power_cut, host)
        assert process is not None, "the node has no process"
        host.node.failed.add_done_callback(
            lambda failed: self._on_failed(host, process, failed), context=world.loop.no_process
        )

    def _on_power_cut(self, host: Host) -> None:
        """Handle a power cut at a disk step by restarting the machine later."""
        self._world.crash(host)
        self.spawn(self._start_later(host, self._rng.random() * POWER_SECONDS_MAX))

    async def _start_later(self, host: Host, seconds: float) -> None:
        await asyncio.sleep(seconds)
        await self.start(host)

    def _on_failed(
        self, host: Host, process: Process, failed: asyncio.Future[BaseException]
    ) -> None:
        world, number, error = self._world, host.number, failed.result()
        if host.process is not process or not process.alive:
            return
        was_removed = isinstance(error, RemovedError)
        if not was_removed:
            world.note("failure", number, f"{type(error).__name__}: {error}")
            if not self._exits_allowed[number] and number not in self.damaged:
                text = f"member {number} exited unexpectedly: {error}"
                violation = ViolationError("no surprise", text)
                violation.__cause__ = error
                world.report(violation)
                return
            world.situations.hit("member exited", number)
            self._failures[number] += 1
        if host.ends_in_replacement(error):
            # The process keeps running and requests its own replacement.
            if host.number not in self._starting:
                self._starting.add(host.number)
                self.spawn(self._start(host, None, error))
        elif was_removed:
            return
        elif number in self.damaged and self._failures[number] > FAILURES_MAX:
            self.replace_soon(host)
        else:
            self.spawn(self._restart(host, process))

    async def _restart(self, host: Host, process: Process) -> None:
        await self._end(host, process)
        await self._start_later(host, RESTART_SECONDS)

    async def _end(self, host: Host, process: Process) -> None:
        """Wait for a process to shut down, and kill it on timeout."""
        if host.process is process and host.opens:
            host.crash()
        if process.alive:
            stopping = self._world.loop.create_task(self._world.stop(host))
            await asyncio.wait([stopping], timeout=STOP_SECONDS_MAX)
            if stopping.done():
                stopping.result()
            elif host.process is process and host.up:
                self._world.kill(host)

    @asynccontextmanager
    async def allow_exit(self, host: Host) -> AsyncIterator[None]:
        """Allow a member to exit or fail to start, during the block and until it runs again."""
        self._exits_allowed[host.number] += 1
        yield
        give_up = self._world.now + READY_SECONDS_MAX
        while self._world.now < give_up and self.is_ours(host):
            if host.up and not host.node.failed.done():
                break
            await asyncio.sleep(POLL_SECONDS)
        self._exits_allowed[host.number] -= 1

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that must finish before the run is checked."""
        task = self._world.loop.create_task(work, context=self._world.loop.no_process)
        self._tasks.append(task)
        return task

    async def settle(self) -> None:
        """Wait for all spawned tasks to finish, and drop any faults that are still armed."""
        for host in self._world.cluster.up:
            host.disk.steps_left = None
            host.disk.failures.clear()
        give_up = self._world.now + SETTLE_SECONDS_MAX
        while self._tasks:
            task = self._tasks.pop()
            left = max(0.0, give_up - self._world.now)
            done, _ = await asyncio.wait([task], timeout=left)
            if not done:
                opening = [host.number for host in self._world.cluster.hosts if host.opens]
                raise ViolationError(
                    "liveness",
                    f"machines {sorted(self.damaged)} never recovered; {opening} are waiting "
                    "to rejoin",
                )
            task.result()

    # --- damage -----------------------------------------------------------------------------------

    def may_damage(self, host: Host) -> bool:
        """Return whether the cluster can tolerate damage to this member's durable state as well.

        The smallest configuration active on any running member decides. Voters that were never
        started, as far as those members know, count as damaged.
        """
        cluster = self._world.cluster
        ids = {each.known_id for each in cluster.hosts}
        voters, absent = [len(cluster.hosts)], set()
        for other in cluster.up:
            configuration = other.node.driver.raft.configuration
            halves = (configuration.voters, configuration.voters_outgoing)
            voters += [len(half) for half in halves if half]
            rows = other.machine.roster.listed()
            absent |= {row.ID for row in rows if not row.isLearner and row.ID not in ids}
        is_whole = self.is_ours(host) and host.number not in self.damaged
        return is_whole and len(self.damaged) + len(absent) < (min(voters) - 1) // 2

    def damage(self, host: Host, what: str) -> None:
        """Record damage to a member's durable state, which ``may_damage`` must have allowed."""
        self._world.note("damage", host.number, what)
        self.damaged.add(host.number)
        self.hurt.add(host.number)
        self.spawn(self._follow(host, host.known_id))
        if self.replace_themselves:
            self.spawn(self._disturb(host))

    def lose_disk(self, host: Host) -> None:
        """Replace a stopped machine's disk with an empty one."""
        self._emptied.add(host.number)
        if host.known_id in self.promised:
            self.forgotten.add(host.known_id)
        host.disk = MemoryDisk()

    async def _follow(self, host: Host, member: int) -> None:
        """Wait until a damaged machine has restarted and votes again, under its old or a new ID."""
        before = host.process
        while host.number in self.damaged and host.number not in self._given_up:
            whole = host.up and host.process is not before and self._has_recovered(host)
            if whole or host not in self._world.cluster.hosts:
                self._failures.pop(host.number, None)
                self.damaged.remove(host.number)
                if whole and host.known_id != member:
                    self._world.situations.hit("member replaced itself", host.number)
            elif self._is_orphaned(host):
                self.replace_soon(host)
            else:
                await asyncio.sleep(POLL_SECONDS)

    def _is_orphaned(self, host: Host) -> bool:
        """Return whether a machine that lost its disk can no longer find the cluster.

        This happens when all peers in its flags have left, so that only an operator can help.
        """
        if host.number not in self._emptied:
            return False
        named = {url for urls in host.config.initial_cluster.values() for url in urls}
        named -= set(host.config.initial_advertise_peer_urls)
        rosters = [other.machine.roster for other in self._world.cluster.up if other is not host]
        there = [member for roster in rosters for member in roster.listed()]
        return bool(there) and not any(named & set(member.peerURLs) for member in there)

    def _has_recovered(self, host: Host) -> bool:
        node, roster = host.node, host.machine.roster
        # Having lost acknowledged entries, it stays mute until it receives a snapshot.
        is_mute = bool(node.driver.raft._core.required_index)
        if not node.ready.is_set() or node.failed.done() or is_mute:
            return False
        is_listed = host.member_id in roster.members and host.member_id not in roster.successors
        return is_listed and host.member_id not in self.forgotten

    async def _disturb(self, host: Host) -> None:
        """Randomly cut the power of a machine that is waiting to be replaced."""
        rng = random.Random(f"replacement {self._world.seed} {len(self._tasks)} {host.number}")
        if rng.random() >= 0.4:
            return
        for _ in range(60):
            if host.opens:
                await asyncio.sleep(rng.random() * 1.5)
                if host.opens:
                    self._world.note("crash", host.number, "power cut while it waits")
                    host.crash()
                return
            await asyncio.sleep(LOOK_SECONDS)

    # --- the operator -----------------------------------------------------------------------------

    def new_host(self) -> Host:
        """Add a machine, which is inactive until it joins."""
        cluster = self._world.cluster
        host = cluster.new_host()
        cluster.hosts.remove(host)
        return host

    async def list_members(self) -> list[Member] | None:
        """Return the current members, or None if no member responds."""
        return await ClientOperator(self._world, self._rng).list_members()

    async def join(self, host: Host, *, learner: bool) -> None:
        """Start a newly added machine and wait until it joins, adding it again if necessary."""
        self._world.cluster.hosts.append(host)
        # No fault may damage it yet, because the operator cannot replace it while this waits.
        self.damaged.add(host.number)
        operator = ClientOperator(self._world, self._rng)
        if is_known(host):
            # There may be no quorum without it.
            await operator.join(host)
        else:
            await operator.add(host, learner=learner)
        self.damaged.discard(host.number)

    def replace_soon(self, host: Host) -> None:
        """Have the operator replace a machine."""
        if host.number not in self._given_up:
            self._given_up.add(host.number)
            self.damaged.add(host.number)
            self.spawn(self._replace(host))

    async def _replace(self, host: Host) -> None:
        world = self._world
        if host.process is not None:
            await self._end(host, host.process)
        operator = ClientOperator(world, self._rng)
        world.note("replace", host.number, "removed")
        await self._retry(lambda: operator.remove_member(host))
        new = world.cluster.new_host()
        if host in world.replicas:
            world.replicas.add(new)
        self.damaged.add(new.number)
        self.damaged.discard(host.number)
        world.note("replace", new.number, f"added to replace {host.number}")
        await self._retry(lambda: operator.add_member(new))
        self.damaged.discard(new.number)
        world.situations.hit("member replaced", new.number)

    async def _retry(self, step: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Retry an operator step with pauses, since it may need another task to start a member."""
        for _ in range(STEPS_MAX):
            try:
                async with self._world.changing_members, asyncio.timeout(STEP_SECONDS_MAX):
                    return await step()
            except TimeoutError:
                await asyncio.sleep(RESTART_SECONDS)
        raise ViolationError("liveness", "the operator failed to replace a member")

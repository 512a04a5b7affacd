"""One simulation run: the cluster, its clients, the faults and the final checks."""

import asyncio
import random
from contextlib import ExitStack, contextmanager
from functools import partial
from math import inf
from typing import TYPE_CHECKING

import msgspec

from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.types import LeaseId, LeaseLeasesRequest, PutRequest, UpgradeRequest
from tests.checking.all_checks import check_history
from tests.checking.history import Outcome
from tests.checking.leases import LATE_SECONDS
from tests.checking.violation import ViolationError
from tests.sim.checkers.authors import Authors
from tests.sim.checkers.consensus import Consensus
from tests.sim.checkers.disk_truth import DiskTruth
from tests.sim.checkers.policies import Policies
from tests.sim.checkers.priorities import Priorities
from tests.sim.checkers.replicas import Replicas
from tests.sim.checkers.rollouts import Rollouts
from tests.sim.checkers.states import States
from tests.sim.checkers.teams import Teams
from tests.sim.checkers.times import Times
from tests.sim.client import Client, Site
from tests.sim.faults import FAULTS
from tests.sim.faults.processes import DRIFT_MAX
from tests.sim.machines import Machines
from tests.sim.observer import Observer
from tests.sim.schedule import Fault
from tests.sim.situation_observer import SituationObserver
from tests.sim.workloads import WORKLOADS
from tests.support.cluster import Cluster
from tests.support.host import KEY_FILE, Host
from tests.support.memory_disk import PowerCutError
from tests.support.operator import Operator
from tests.support.upgrades import created_at, formats
from tests.support.virtual_loop import current_process

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

    from tests.sim.profile import Profile
    from tests.sim.workloads.changes import Race
    from tests.support.virtual_loop import VirtualLoop

NO_MEMBER = -1
"""The member number for events of the network or the run itself."""
UPGRADED_FROM = 4
"""The oldest state format with policies. An upgrade from it passes all later rules."""
UPGRADE_EVERY = 7
"""One seed in this many starts at ``UPGRADED_FROM``."""
ENCRYPT_EVERY = 5
"""One seed in this many has encrypted disks, whose keys change at some restarts."""
UPGRADE_PAUSE_SECONDS_MAX = 5.0
READY_SECONDS_MAX = 30.0
RECOVERY_SECONDS_MAX = 60.0
"""How long the cluster may take to serve and converge after the last fault."""
SITUATIONS_TRACED_MAX = 20
"""Only this many occurrences of each situation are traced."""
SHORT_LEASE_SECONDS = 10
LEASES_SECONDS_MAX = 2 * SHORT_LEASE_SECONDS + LATE_SECONDS
"""The holders of such leases have long since abandoned them by then."""
LAST_WORDS_SECONDS_MAX = 60.0
"""How long clients may take to finish after that."""
NONE_UP_SECONDS = 0.1
LAST_SECONDS_MAX = 7.0
"""By then an unrenewed lease is about to expire, unless its leader is gone."""
LOOK_SECONDS = 0.002


class World(Site):
    """The state of one run.

    Args:
        loop: The running virtual loop.
        seed: The random seed.
        profile: The run's parameters.
        faults: The fault schedule.
        messages: Whether to trace every message.
    """

    def __init__(
        self,
        loop: VirtualLoop,
        seed: int,
        profile: Profile,
        faults: list[Fault],
        *,
        messages: bool = False,
    ) -> None:
        super().__init__()
        self.loop = loop
        self.seed = seed
        self.profile = profile
        self.faults = faults
        self.messages = messages
        self.trace: list[str] = []
        """The event trace, which is byte-identical for the same seed."""
        self.situations.on_hit = self._on_situation
        self.history.calm_until = inf
        self.violated: asyncio.Future[ViolationError] = loop.create_future()
        heartbeat = random.Random(f"pace {seed}").choice(profile.heartbeats_ms)
        alone = random.Random(f"replace {seed}").random() < profile.replace_share
        settings = {
            "heartbeat_interval_ms": heartbeat,
            "election_timeout_ms": 10 * heartbeat,
            **profile.settings,
            "replace_damaged_member": alone,
        }
        if seed % ENCRYPT_EVERY == 0:
            settings["encryption_key_file"] = KEY_FILE
        size = random.Random(f"size {seed}").choice(profile.sizes)
        self.cluster = Cluster(loop, seed, size, **settings)
        self.observer = Observer(self.report)
        self.truth = States(self)
        self.situation_observer = SituationObserver(self)
        disks = DiskTruth(self)
        consensus = Consensus(self, disks)
        self.observer.checkers = [self.truth, disks, consensus, self.situation_observer]
        if "policies" in profile.workloads:
            self.observer.checkers.insert(0, Policies(self))
        if "administrator" in profile.workloads:
            self.observer.checkers.insert(0, Authors(self))
        if "rollouts" in profile.workloads:
            self.observer.checkers.insert(0, Rollouts(self))
        if "teams" in profile.workloads:
            self.observer.checkers.insert(0, Teams(self))
        self.times = Times(self)
        self.observer.checkers.append(self.times)
        self.replicas = Replicas(self)
        if any(profile.replicas):
            self.observer.checkers.insert(0, self.replicas)
        self.priorities = Priorities(self)
        if any(profile.priorities):
            self.observer.checkers.append(self.priorities)
            rng = random.Random(f"priorities {seed}")
            for host in self.cluster.hosts:
                priority = rng.choice(profile.priorities)
                host.config = msgspec.structs.replace(host.config, leader_priority=priority)
        self.machines = Machines(self, replace_themselves=alone)
        self.cluster.on_node.append(self.observer.on_node)
        self._key_rng = random.Random(f"keys {seed}")
        self.cluster.on_node.append(self._change_key)
        self.changing_members = asyncio.Lock()
        """Held during membership changes, so that operators do not conflict."""
        self.struck: list[str] = []
        self.races: list[Race] = []
        loop.clock_cost_seconds = random.Random(f"clock {seed}").choice(profile.clock_costs)
        self._listening: list[tuple[str, Callable[[int], bool]]] = []
        self._striking: list[asyncio.Task[None]] = []

    def _change_key(self, host: Host) -> None:
        if (draw := self._key_rng.random()) < 0.5:
            host.add_key(is_on=draw > 0.1)

    # --- for workloads, faults and checkers -------------------------------------------------------

    @property
    def now(self) -> float:
        """The virtual time."""
        return self.loop.now

    async def find(self, rng: random.Random) -> Host:
        """Return a member that is up."""
        while not self.cluster.up:  # noqa: ASYNC110 - polling is free in virtual time
            await asyncio.sleep(NONE_UP_SECONDS)
        return rng.choice(self.cluster.up)

    async def wait_end(self, lease: int) -> Host | None:
        """Wait until the expiry of this lease, or of an equally late one, is proposed."""
        counts, situation = self.situations.counts, "lease expiry proposed"
        give_up = self.now + LAST_SECONDS_MAX
        while self.working and self.now < give_up:
            seen = counts[situation]
            while counts[situation] == seen and self.now < give_up:  # noqa: ASYNC110
                await asyncio.sleep(LOOK_SECONDS)
            leader = self.cluster.leader()
            if leader is None or not leader.machine.lessor.exists(LeaseId(lease)):
                return None
            now = leader.node.loop.time()
            if leader.node.coordination.leases._lessor.remaining(LeaseId(lease), now) <= 0:
                return leader
        return None

    def note(self, kind: str, member: int, text: str) -> None:
        """Add a trace line for an event kind ("role", "crash", "call"). The text must be
        deterministic.
        """
        name = "-" if member == NO_MEMBER else f"m{member}"
        self.trace.append(f"{self.now:11.6f} {name:>3} {kind:<9} {text}\n")

    def report(self, violation: ViolationError) -> None:
        """Report a violation and end the run. Only the first one is kept."""
        if not self.violated.done():
            self.note("violation", NO_MEMBER, str(violation))
            self.violated.set_result(violation)

    @contextmanager
    def at_situation(self, situation: str, do: Callable[[int], bool]) -> Iterator[None]:
        """Run a callback in the step in which a situation occurs, during the ``with`` block.

        Args:
            situation: A key of ``SITUATIONS``.
            do: Takes the number of the member in the situation, and returns true to stop further
                calls.
        """
        listener = (situation, do)
        self._listening.append(listener)
        try:
            yield
        finally:
            if listener in self._listening:
                self._listening.remove(listener)

    def victim(self, fault: Fault) -> Host:
        """Return the member that a fault affects, preferring one that is up."""
        hosts = self.cluster.up or self.cluster.hosts
        return hosts[fault.victim % len(hosts)]

    def crash(self, host: Host) -> None:
        """Cut a machine's power."""
        self.note("crash", host.number, "power cut")
        host.crash()

    def kill(self, host: Host) -> None:
        """SIGKILL a process; the machine and its unsynced data survive."""
        self.note("kill", host.number, "SIGKILL")
        host.kill()

    async def stop(self, host: Host) -> None:
        """SIGTERM a process if it is running."""
        if host.up:
            self.note("stop", host.number, "SIGTERM")
            await host.stop()

    # --- the run ----------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run the workloads and faults, heal the cluster and run the checkers.

        Raises:
            ViolationError: A guarantee was violated.
        """
        with ExitStack() as old_release:
            living = self.loop.create_task(self._run_phases(old_release))
            both: list[asyncio.Future[Any]] = [living, self.violated]
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
        if self.violated.done():
            living.cancel()
            raise self.violated.result()
        await living

    async def _run_phases(self, old_release: ExitStack) -> None:
        for host in self.cluster.hosts:
            self.situation_observer.follow_disk(host)
        is_upgraded = self.seed % UPGRADE_EVERY == UPGRADE_EVERY - 1
        if is_upgraded:
            old_release.enter_context(created_at(UPGRADED_FROM))
        async with asyncio.timeout(READY_SECONDS_MAX):
            await self.cluster.start()
            for _ in range(random.Random(f"replicas {self.seed}").choice(self.profile.replicas)):
                host = self.cluster.new_host()
                self.replicas.add(host)
                await Operator(self.cluster).add(host, replica=True)
        self.working = True
        clients = self._start_workloads()
        if is_upgraded:
            clients.append(self.loop.create_task(self._upgrade(old_release), name="upgrade"))
        await self._work()
        old_release.close()
        await self._recover()
        self.working = False
        if clients:
            _, late = await asyncio.wait(clients, timeout=LAST_WORDS_SECONDS_MAX)
            assert not late, f"clients did not finish: {[task.get_name() for task in late]}"
        for client in clients:
            client.result()
        await self._check()

    async def _upgrade(self, old_release: ExitStack) -> None:
        """Amid the workloads and faults, let the cluster raise itself, and then finalize."""
        rng = random.Random(f"upgrade {self.seed}")
        client = Client(self, rng)
        await asyncio.sleep(rng.uniform(0, self.profile.seconds / 2))
        old_release.close()
        while self.working and FORMAT not in formats(self.cluster):
            await asyncio.sleep(rng.uniform(0, UPGRADE_PAUSE_SECONDS_MAX))
            await client.call(UpgradeRequest(finalize=True))

    def _start_workloads(self) -> list[asyncio.Task[None]]:
        """Start the workloads. Each is drawn independently, so removing one affects no other."""
        clients: list[asyncio.Task[None]] = []
        for name, count in self.profile.workloads.items():
            if random.Random(f"share {self.seed} {name}").random() >= self.profile.workload_share:
                continue
            for number in range(int(count)):
                rng = random.Random(f"client {self.seed} {name} {number}")
                work = WORKLOADS[name](self, Client(self, rng))
                clients.append(self.loop.create_task(work, name=f"{name} {number}"))
        return clients

    async def _work(self) -> None:
        begun = self.loop.now
        for fault in self.faults:
            await asyncio.sleep(max(0.0, begun + fault.at - self.loop.now))
            if fault.on:
                self._listening.append((fault.on, partial(self._inject, fault)))
            else:
                self._inject(fault)
        await asyncio.sleep(max(0.0, begun + self.profile.seconds - self.loop.now))
        self._listening.clear()

    def _on_situation(self, situation: str, member: int) -> None:
        if self.situations.counts[situation] <= SITUATIONS_TRACED_MAX:
            self.note("situation", member, situation)
        for listener in list(self._listening):
            if listener[0] == situation and listener[1](member):
                self._listening.remove(listener)
                break
        process = current_process()
        if process is not None and not process.alive:
            # The member died during this step.
            raise PowerCutError

    def _inject(self, fault: Fault, member: int = NO_MEMBER) -> bool:
        """Inject a fault, at the member in the awaited situation if there is one."""
        numbers = [host.number for host in self.cluster.up]
        if member in numbers:
            fault = msgspec.structs.replace(fault, victim=numbers.index(member), on="")
        self.note("fault", NO_MEMBER, f"{fault.number} {fault.kind} {fault.amount:.2f}")
        self.struck.append(fault.kind)
        self.history.calm_until = min(self.history.calm_until, self.loop.now)
        if numbers:
            rng = random.Random(f"fault {self.seed} {fault.number}")
            work = FAULTS[fault.kind](self, fault, rng)
            self._striking.append(self.loop.create_task(work, context=self.loop.no_process))
        return True

    async def _recover(self) -> None:
        """Heal all faults, and wait until the cluster serves and converges (liveness)."""
        while self._striking:
            task = self._striking.pop()
            await asyncio.wait([task])
            task.result()
        self.cluster.wire.heal()
        await self.machines.settle()
        for host in list(self.cluster.hosts):
            await self.machines.start(host)
        client = Client(self, random.Random(f"last {self.seed}"))
        give_up = self.loop.now + RECOVERY_SECONDS_MAX
        while True:
            operation = await client.call(PutRequest(b"last", b"words"))
            if operation.outcome is Outcome.OK:
                return
            if self.loop.now > give_up:
                raise ViolationError("liveness", f"no write succeeds: {operation.error}")
            await asyncio.sleep(0.2)

    async def _outlive_leases(self) -> None:
        """Wait until the unrenewed leases expire or become overdue."""

        def short_leases() -> Iterator[int]:
            for host in self.cluster.up:
                leases = host.machine.lessor.export()
                yield from (lease for lease, ttl, _, _ in leases if ttl <= SHORT_LEASE_SECONDS)

        give_up = self.loop.now + LEASES_SECONDS_MAX
        while self.loop.now < give_up and any(short_leases()):  # noqa: ASYNC110
            await asyncio.sleep(0.5)
        client = Client(self, random.Random(f"leases {self.seed}"))
        await client.call(LeaseLeasesRequest())

    async def _check(self) -> None:
        calm_since = self.loop.now
        if any(self.profile.priorities):
            await self.priorities.wait_settled()
        await self._outlive_leases()
        try:
            await self.cluster.wait_equal()
        except AssertionError as error:
            raise ViolationError("equality", str(error)) from error
        self.history.ended_at = self.loop.now
        await self.machines.settle()
        self.history.last_revision = self.truth.revision
        check_history(self.history, drift_share=DRIFT_MAX, calm_since=calm_since)
        self.replicas.check_staleness()
        self.truth.compare_whole()
        self.cluster.check()

"""One run of the fleet simulation."""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Coroutine, Iterator
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client.settings import config_reporter, turns
from kvstore.errors import KvError
from kvstore.member.rpc.context import CallContext
from kvstore.rollouts.api import RolloutApi, through_outage
from kvstore.rollouts.driver import Driver
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.tools.processes import readiness
from kvstore.tools.programs import feed
from kvstore.tools.rollout.follower import Follower
from kvstore.types import calls
from kvstore.types.service_drain import draining
from tests.checking.violation import ViolationError
from tests.kvstore.member.rpc.keyring import READ, READWRITE, WRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import planned
from tests.sim.fleet.gateways import REGISTRATION, Gateways, Process
from tests.sim.fleet.instances import NEW, OLD, Check, Instance
from tests.sim.fleet.plan import PLANS, Plan, Service
from tests.sim.fleet.promises import Promises
from tests.sim.fleet.transport import DirectTransport
from tests.support.cluster import Cluster
from tests.support.virtual_loop import VirtualLoop, run_virtual

ROLLOUT_SECONDS_MAX = 600.0
MAIL = Service("mail", 2)
"""The service that is in a crash loop for reasons of its own."""
ROLES = {
    "program": ((READ, b"config/"), (READWRITE, b"services/")),
    "gateway": ((READ, b"services/"), (READ, b"gateway/"), (WRITE, b"gateway/members/")),
    "alice": ((READWRITE, b"config/"),),
    "bob": ((READWRITE, b"config/"),),
}
"""The roles of the guides."""


class Result(NamedTuple):
    """The plan of a run, the rollout's ending, and the violations by checker."""

    plan: Plan
    ended: t.Rollout | None
    violations: dict[str, ViolationError]


class World:
    """A cluster, a fleet, gateways and an operator.

    Attributes:
        instances: The newest process with each name.
        everyone: All processes, including those that have exited.
        is_cut: Whether clients cannot reach the cluster, which continues to expire their leases.
        deployed: The instance that a deployment has replaced.
    """

    def __init__(self, loop: VirtualLoop, seed: int, plan: Plan) -> None:
        self.loop, self.plan, self.rng = loop, plan, random.Random(seed)
        timing = {"heartbeat_interval_ms": 400, "election_timeout_ms": 2000}
        self.cluster = Cluster(loop, seed, plan.members, snapshot_count=100_000, **timing)
        self.promises = Promises(self)
        self.callers = dict.fromkeys(ROLES, CallContext())
        self.instances: dict[str, Instance] = {}
        self.everyone: list[Instance] = []
        self.is_cut = False
        self.deployed: Instance | None = None
        self.registry_revision = 0
        self.traffic_rng = random.Random(seed)
        processes = plan.gateways * self.traffic_rng.randint(1, 2)
        self._gateways = Gateways(self.traffic_rng, plan.gateways, processes, check_seconds=0.3)
        self._maintenance = asyncio.Lock()
        self._tasks: list[asyncio.Task[Any]] = []
        self._command: asyncio.Task[t.Rollout] | None = None

    def reads(self, instance: Instance) -> bool:
        return self.plan.is_shared or instance.service is self.plan.services[0]

    def start_instance(self, service: Service, name: str, *, is_broken: bool = False) -> Instance:
        self.instances[name] = instance = Instance(self, service, name, is_broken=is_broken)
        self.everyone.append(instance)
        return instance

    def on_registration(self, instance: Instance) -> None:
        """Write or delete an instance's key in the background."""

        async def write() -> None:
            transport, key = DirectTransport(self, "program"), instance.key.encode()
            while True:
                with contextlib.suppress(KvError):
                    if self.instances[instance.name].is_registered:
                        done = await transport.invoke(calls.PUT, t.PutRequest(key, REGISTRATION))
                    else:
                        done = await transport.invoke(calls.DELETE_RANGE, t.DeleteRangeRequest(key))
                    self.registry_revision = max(self.registry_revision, done.header.revision)
                    return

        self._spawn(write())
        self.send_traffic()
        if instance.is_registered:
            self._gateways.register(instance.service.name, instance.name, instance)
        else:
            self._gateways.deregister(instance.service.name, instance.name)

    def send_traffic(self) -> None:
        """Let the gateways catch up with the loop's time."""
        self._gateways.timers.run_until(self.loop.now)

    async def _publish(self, process: Process) -> None:
        """Keep a gateway process's status record up to date."""
        transport, poll = DirectTransport(self, "gateway"), t.RolloutServicesRequest(b"services/")
        written, lease = None, 0
        await asyncio.sleep(self.traffic_rng.random())
        while True:
            with contextlib.suppress(KvError):
                services = (await transport.invoke(calls.ROLLOUT_SERVICES, poll)).services
                self.send_traffic()
                status = process.describe(
                    self._gateways.instances, services, self.registry_revision
                )
                if status != written:
                    grant, value = t.LeaseGrantRequest(3600), msgspec.json.encode(status)
                    lease = lease or (await transport.invoke(calls.LEASE_GRANT, grant)).ID
                    await transport.invoke(calls.PUT, t.PutRequest(process.key, value, lease))
                    written = status
            await asyncio.sleep(1)

    async def run(self) -> Result:
        with self._patched():
            try:
                await self._set_up()
                if self.plan.is_retry:
                    await self._fail_once()
                ended = await self._roll_out()
            finally:
                for instance in self.everyone:
                    instance.kill()
                tasks = [*self._tasks, *(each.task for each in self.everyone)]
                for task in tasks:
                    task.cancel()
                results = await asyncio.gather(*tasks, return_exceptions=True)
                for task in self._tasks:
                    task.cancel()
                await asyncio.sleep(0.01)
                config_reporter._SENDERS.clear()
        for result in results:
            if isinstance(result, Exception):
                raise result
        self.cluster.check()
        return Result(self.plan, ended, self.promises.violations)

    @contextlib.contextmanager
    def _patched(self) -> Iterator[None]:
        """Replace the clock, network and randomness that the supervisor's parts use directly."""

        def request(url: Any, _host: str, _seconds: float) -> Any:
            return SimpleNamespace(poll=self.instances[url.hostname].probe, has_status=False)

        with (
            mock.patch.object(readiness, "time", SimpleNamespace(monotonic=lambda: self.loop.now)),
            mock.patch.object(readiness, "_Request", request),
            mock.patch.object(turns, "random", SimpleNamespace(Random=lambda: self.rng)),
            mock.patch.object(feed, "print_status", _ignore),
        ):
            yield

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    async def _until(self, condition: Callable[[], object], seconds: float) -> None:
        deadline = self.loop.now + seconds
        while not condition() and self.loop.now < deadline:  # noqa: ASYNC110  # virtual time
            await asyncio.sleep(0.5)

    async def _set_up(self) -> None:
        plan, cluster = self.plan, self.cluster
        await cluster.start()
        await cluster.wait(lambda: all(each.machine.state_format == FORMAT for each in cluster.up))
        host = await cluster.wait_leader()
        await host.put(plan.key, OLD.encode())
        if plan.driver == "approval":
            policy = t.Policy(b"config/", require_rollout=True, require_approval=True)
            for name, grants in ROLES.items():
                await add_user(host, name, *((kind, key, prefix_end(key)) for kind, key in grants))
            root = await enable(host)
            await host.call("policy_set", t.PolicySetRequest(policy), root)
            self.callers = {name: await log_in(host, name) for name in ROLES}
        for service in plan.services:
            for number in range(service.size):
                self.start_instance(service, f"{service.name}-{number}")
        for number in range(MAIL.size if plan.has("crash-loop") else 0):
            self.start_instance(MAIL, f"mail-{number}", is_broken=True)
            await asyncio.sleep(1)
        self.send_traffic()
        for service in plan.services:
            self._gateways.send(service.name, service.size * plan.rate)
        for process in self._gateways.processes:
            self._spawn(self._publish(process))
        await asyncio.sleep(4)

    async def _fail_once(self) -> None:
        """Have a change that fails requests rolled back, without waiting for its canaries."""
        plan = self.plan
        self.plan = replace(plan, harm="errors")
        await asyncio.sleep(10)
        ended = await self._operate(await self._start())
        assert ended.state is t.RolloutState.ROLLED_BACK, ended
        await asyncio.sleep(self.rng.choice((0, 0.2, 1, 3)))
        self.plan = plan
        for instance in self.everyone:
            instance.has_had_change = False

    async def _start(self) -> t.Rollout:
        plan, host = self.plan, await self.cluster.wait_leader()
        settings = {
            "id": self.rng.randbytes(8).hex(),
            "steps": list(plan.steps),
            "bake_ms": plan.bake_seconds * 1000,
            "timeout_ms": 20_000,
            "has_check": plan.harm == "check" or (not plan.harm and self.rng.random() < 0.3),
            "by_leader": plan.driver != "command",
        }
        api = self._api("alice")
        rollout = planned(host, {plan.key: NEW.encode()}, b"config/", **settings)
        stored = (await api.start(rollout)).rollout
        assert stored is not None
        if stored.awaits_approval:
            await asyncio.sleep(1)
            approval = t.RolloutUpdateRequest(
                stored.prefix, stored.id, t.RolloutAction.APPROVE, digest=stored.digest
            )
            await self._api("bob").update(approval)
        return stored

    async def _roll_out(self) -> t.Rollout | None:
        plan, stored = self.plan, await self._start()
        disturbances = [self._spawn(self._disturb(*each, stored)) for each in plan.disturbances]
        operator = self._spawn(self._operate(stored))
        await asyncio.wait([operator], timeout=ROLLOUT_SECONDS_MAX)
        ended: t.Rollout | None = operator.result() if operator.done() else None
        self.promises.on_ended(ended)
        if ended is not None:
            await asyncio.gather(*disturbances)
            host = await self.cluster.wait_leader()
            record = host.machine.store.get(plan.key)
            value = "" if record is None else record.value.decode()
            promises = self.promises
            await self._until(lambda: not promises.lagging(value), promises.convergence_seconds)
            await asyncio.sleep(2)
            promises.on_settled(value, ended, await self._status())
        return ended

    def _api(self, user: str) -> RolloutApi:
        return RolloutApi(DirectTransport(self, user))

    async def _status(self) -> t.RolloutStatusResponse:
        api = self._api("alice")
        return (await through_outage(api, lambda: api.status(b"config/"), _ignore))[0]

    async def _operate(self, rollout: t.Rollout) -> t.Rollout:
        """Run ``kvstore rollout``, and ``rollout resume`` a while after each kill."""
        while rollout.in_progress:
            kind = Follower if rollout.by_leader else Driver
            check: Any = Check(self) if rollout.has_check else None
            command = kind(self._api("alice"), rollout, check, _ignore, _ignore)
            self._command = self._spawn(command.drive())
            await asyncio.wait([self._command])
            if not self._command.cancelled():
                return self._command.result()
            await asyncio.sleep(self.rng.uniform(0, 8))
            [rollout] = (await self._status()).rollouts
        return rollout

    async def _disturb(self, seconds: float, name: str, rollout: t.Rollout) -> None:
        await asyncio.sleep(seconds)
        if name == "killed-command" and self._command is not None:
            self._command.cancel()
        elif name == "election":
            async with self._maintenance:
                host = await self.cluster.wait_leader()
                host.kill()
                await asyncio.sleep(self.rng.uniform(0, 3))
                await host.start()
        elif name == "outage":
            await self._outage(self.rng.choice((3, 14)))
        elif name == "abort":
            api = self._api("bob")
            abort = t.RolloutUpdateRequest(rollout.prefix, rollout.id, t.RolloutAction.ABORT)
            await through_outage(api, lambda: api.update(abort), _ignore)
        elif name == "stopped-canary":
            await self._stop_canary()
        elif name == "restarted-canary":
            await self._restart_canary()
        elif name == "expired-registrations":
            await self._expire_registrations()
        elif name == "deployment":
            service = self.rng.choice(self.plan.services)
            old = f"{service.name}-{self.rng.randrange(service.size)}"
            self.deployed = self.instances[old]
            new = self.start_instance(service, f"{service.name}-{service.size}")
            await self._until(lambda: new.is_registered and not self.is_cut, 60)
            await asyncio.sleep(1)
            await self._until(lambda: self.instances[old].value and not self.is_cut, 60)
            self.instances[old].terminate()

    async def _write_registration(self, instance: Instance, value: bytes, ttl: int) -> None:
        transport = DirectTransport(self, "program")
        while True:
            with contextlib.suppress(KvError):
                lease = (await transport.invoke(calls.LEASE_GRANT, t.LeaseGrantRequest(ttl))).ID
                await transport.invoke(calls.PUT, t.PutRequest(instance.key.encode(), value, lease))
                return

    async def _stop_canary(self) -> None:
        await self._until(lambda: any(each.has_had_change for each in self.everyone), 60)
        canary = next(each for each in self.everyone if each.has_had_change)
        await self._write_registration(canary, draining(REGISTRATION), 60)
        canary.is_retired = True
        canary.deregister()

    async def _restart_canary(self) -> None:
        """Stop a canary, and start it again after a pause, as a service manager does."""
        await self._until(
            lambda: any(e.has_had_change and e.is_registered for e in self.everyone), 60
        )
        canary = next(each for each in self.everyone if each.has_had_change)
        canary.terminate()
        await asyncio.wait([canary.task])
        await asyncio.sleep(self.rng.uniform(0, 8))
        self.start_instance(canary.service, canary.name).start_seconds = self.rng.uniform(1, 3.5)

    async def _expire_registrations(self) -> None:
        """Let all registrations expire in an outage, and return well after the reports."""
        for each in self.everyone:
            await self._write_registration(each, REGISTRATION, 3)
        await self._outage(14)
        await asyncio.sleep(self.rng.uniform(5, 20))
        for each in self.everyone:
            each.deregister()
            each.register()

    async def _outage(self, seconds: float) -> None:
        """Cut the clients off, or stop all members."""
        # To a leader that keeps running, a canary that is cut off for its TTL has died.
        is_cut_only = self.plan.driver == "command" or seconds < t.REPORT_TTL_SECONDS / 2
        stopped = [] if is_cut_only else self.cluster.hosts
        async with self._maintenance:
            self.is_cut = True
            for host in stopped:
                host.kill()
            await asyncio.sleep(seconds)
            for host in stopped:
                await host.start()
            self.is_cut = False


def _ignore(_: str) -> None:
    pass


def run(seed: int, kind: str = "any") -> Result:
    """Run the plan that a seed chooses from one of ``PLANS``."""
    plan = PLANS[kind](random.Random(seed))
    logging.disable()
    try:
        return run_virtual(lambda loop: World(loop, seed, plan).run(), 2 * ROLLOUT_SECONDS_MAX)
    finally:
        logging.disable(logging.NOTSET)

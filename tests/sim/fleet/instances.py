"""Modeled programs, under the production supervisor or reloading in place.

The supervisor blocks, so it runs in a greenlet that yields to the virtual loop whenever it waits.
"""

import asyncio
import contextlib
import math
import signal
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import greenlet  # type: ignore[import-untyped]

from kvstore import types as t
from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.settings.turns import Turns
from kvstore.errors import KvError
from kvstore.tools.processes.readiness import Readiness
from kvstore.tools.programs.feed import Feed, Rejected, merged_keys
from kvstore.tools.programs.supervisor import RunOptions, Supervisor
from tests.sim.fleet.gateways import Response
from tests.sim.fleet.transport import DirectFeed, DirectTransport

if TYPE_CHECKING:
    from tests.sim.fleet.plan import Service
    from tests.sim.fleet.world import World

OLD, NEW = "old", "new"
START_SECONDS = 0.5
POLL_SECONDS = 0.5
ONSET_SECONDS = 2.0
"""When a harmed program crashes or begins to fail its checks, which is after it has confirmed."""
TURN_SECONDS = 20
OPTIONS = RunOptions(["program"], None, signal.SIGTERM, 1.0, 0.5, 0.0, 4.0)


def variables_of(view: ConfigView) -> dict[str, str]:
    return {key.decode(): value.decode() for key, value in merged_keys(view).items()}


class Instance:
    """One process of a service.

    Attributes:
        value: The version of the changed key that the program runs with, or empty if it is down.
        is_stopped: Whether kvstore has stopped it, and it does not serve again yet.
        is_retired: Whether an operator has stopped the program, but not its reports.
    """

    def __init__(self, world: World, service: Service, name: str, *, is_broken: bool) -> None:
        self.world, self.service, self.name = world, service, name
        self.key = f"services/{service.name}/{name}"
        self.value = ""
        self.is_registered = self.is_stopped = self.is_ending = self.has_had_change = False
        self.is_retired = False
        self.start_seconds = START_SECONDS
        self._is_broken = is_broken
        self._since = 0.0
        self._wakeup: asyncio.Future[None] | None = None
        self._transport = DirectTransport(world, "program")
        self._transport.on_response = self._wake
        self.task = asyncio.create_task(self._supervise() if service.restarts else self._reload())

    def suffers(self, harm: str, after_seconds: float = 0.0) -> bool:
        plan = self.world.plan
        is_victim = self.value == NEW and plan.harm == harm and self.service is plan.services[0]
        return is_victim and self.world.loop.now >= self._since + after_seconds

    @property
    def is_running(self) -> bool:
        has_failed = self._is_broken and self.world.loop.now > self._since + 3
        return bool(self.value) and not has_failed and not self.suffers("crash", ONSET_SECONDS)

    def probe(self) -> str:
        """Return the result of ``--ready``."""
        is_up = self.is_running and self.world.loop.now >= self._since + self.start_seconds
        if not is_up or self._is_broken or self.suffers("never-ready"):
            return "connection refused"
        return "status 503" if self.suffers("unready", ONSET_SECONDS) else ""

    def passes_check(self) -> bool:
        return not self.suffers("unhealthy", ONSET_SECONDS)

    def respond(self, client: int) -> Response:
        plan, rng = self.world.plan, self.world.traffic_rng
        share = plan.background_share + self.suffers("errors") * plan.failure_share
        return Response(500 if rng.random() < share else 200, rng.lognormvariate(-4.5, 0.8))

    def register(self) -> None:
        self.is_registered, self.is_stopped = True, False
        self.world.on_registration(self)

    def deregister(self) -> None:
        self.is_registered = False
        self.world.on_registration(self)

    def terminate(self) -> None:
        self.is_ending = True
        self._wake()

    def kill(self) -> None:
        self._transport.kill()
        self.task.cancel()

    def load(self, variables: Mapping[str, str]) -> None:
        self.world.send_traffic()
        self.value, self._since = NEW if NEW in variables.values() else OLD, self.world.loop.now
        self.has_had_change |= self.value == NEW
        self.world.promises.on_loaded(self)

    def _wake(self) -> None:
        if self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)

    async def _sleep(self, seconds: float) -> None:
        self._wakeup = self.world.loop.create_future()
        timer = self.world.loop.call_later(min(seconds, 60) + 1e-6, self._wake)
        await self._wakeup
        timer.cancel()

    async def _open(self, **options: Any) -> DirectFeed:
        prefixes = self.service.prefixes
        if self.service.differs_by_host:
            prefixes.insert(1, f"config/hosts/{self.name}/".encode())
        while True:
            feed = DirectFeed(self._transport, prefixes, instance=self.name, **options)
            with contextlib.suppress(KvError):
                await feed.open()
                return feed

    async def _reload(self) -> None:
        feed = await self._open(service=self.service.name)
        while not self.is_ending:
            if (view := await feed.next(0)) is not None:
                self.load(variables_of(view))
                await feed.applied(view)
                if self.suffers("disappears"):
                    self.world.loop.call_later(
                        self.world.rng.choice((0, ONSET_SECONDS)), self._disappear
                    )
                elif not (self.is_registered or self.is_retired):
                    self.register()
            await self._sleep(math.inf)
        self.deregister()
        self.value = ""
        await feed.close()

    def _disappear(self) -> None:
        if self.suffers("disappears") and self.is_registered:
            self.deregister()

    async def _supervise(self) -> None:
        service = self.service
        if service.differs_by_host:
            turns = Turns(self.name, TURN_SECONDS, service.max_down, service.name)
        else:
            # Like ``run`` of 0.14.0, it names its service only once it has started.
            turns = Turns(service.name, TURN_SECONDS, service.max_down)
        source = await self._open(turns=turns)
        feed, readiness = Feed(source, turns), Readiness(f"tcp://{self.name}:1")
        parts: dict[str, Any] = {
            "child": _Child(self),
            "readiness": readiness,
            "registrar": _Registrar(self),
            "clock": self.world.loop.time,
        }
        supervisor = greenlet.greenlet(Supervisor(OPTIONS, feed, variables_of, **parts).run)
        try:
            with contextlib.suppress(Rejected):
                seconds = supervisor.switch(feed.poll())
                while not supervisor.dead:
                    # Otherwise only a response can change anything, so polling would be wasted.
                    is_idle = self.is_registered and not (source.has_candidates or self.is_doomed)
                    await self._sleep(seconds if is_idle else min(seconds, POLL_SECONDS))
                    seconds = supervisor.switch()
        finally:
            if not supervisor.dead:
                supervisor.throw()
        self.value, self.is_stopped = "", False
        await source.close(feed.failure)
        if not self.is_ending:
            await asyncio.sleep(1)
            self.world.start_instance(self.service, self.name, is_broken=self._is_broken)

    @property
    def is_doomed(self) -> bool:
        return self.suffers("crash")


class _Registrar:
    """The part of ``Registrar`` that the supervisor uses."""

    error = None
    rejection = ""
    is_registered = True

    def __init__(self, instance: Instance) -> None:
        self.name = instance.key.partition("/")[2]
        self.register = instance.register
        self.drain = self.deregister = instance.deregister

    def fail(self, _: str) -> None:
        self.deregister()


class _Child:
    """The part of ``ChildProcess`` that the supervisor uses."""

    exit_code = 1

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self.before_stop: Callable[[], None] = lambda: None

    @property
    def is_running(self) -> bool:
        return self._instance.is_running

    @property
    def is_ending(self) -> bool:
        return self._instance.is_ending

    def start(self, _: object, variables: Mapping[str, str]) -> None:
        if not self.is_ending:
            self._instance.load(variables)

    def stop(self) -> None:
        instance = self._instance
        if self.is_running:
            if instance.is_registered and not self.is_ending:
                instance.is_stopped = True
                instance.world.promises.on_stopped(instance)
            self.before_stop()
        instance.value = ""

    def log_fatal_signal(self) -> None:
        """No signal kills this program."""

    def finish(self) -> int:
        return 0 if self.is_ending else self.exit_code

    def survives(self, seconds: float) -> bool:
        return not self.wait(lambda: self.is_ending or not self.is_running, seconds)

    def wait(self, condition: Callable[[], bool], seconds: float = math.inf) -> bool:
        loop = self._instance.world.loop
        deadline = loop.now + seconds
        while not condition():
            if loop.now >= deadline:
                return False
            parent = greenlet.getcurrent().parent
            assert parent is not None, "the supervisor runs in its own greenlet"
            parent.switch(deadline - loop.now)
        return True


class Check:
    """A ``--check`` that calls the canaries it is given, and so fails if one is restarting."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._result = ""

    def start(self, canaries: list[t.InstanceReport]) -> None:
        called = [self._world.instances[each.name] for each in canaries]
        has_failed = any(each.suffers("check") or each.is_stopped for each in called)
        self._result = "exited with status 1" if has_failed else ""

    def poll(self) -> str | None:
        return self._result

    def stop(self) -> None:
        pass

"""A seeded model of one service, on whose instances all callers must converge.

The store and ``render`` are processes. The gateway, if the site has one, the agents and the
registrations run in the test's process. Callers, programs and the gateway each reach the store over
a link that can be cut. Each program registers with the Python client, with REST heartbeats or at an
agent.
"""

import asyncio
import itertools
import json
import random
import shutil
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import aiohttp
import dns.asyncquery
import dns.message
import pytest

from kvstore import aconnect
from kvstore.agent import registry as agent_registry
from kvstore.agent.cluster import Cluster as AgentCluster
from kvstore.agent.instances import Node
from kvstore.agent.kept import KeptInstances
from kvstore.agent.server import AgentSettings, running_agent
from kvstore.client.discovery import drain, registry
from kvstore.client.discovery.own_check import OwnCheck
from kvstore.client.lease import BaseLease
from kvstore.gateway.discovery.dns_server import open_dns_sockets
from kvstore.gateway.proxy.expired import ExpiredInstances
from kvstore.routes.services.health import HealthResults
from kvstore.types import HealthReportRequest
from tests.e2e import processes
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.members import restore
from tests.kvstore.gateway.support import FakeInstance
from tests.kvstore.gateway.workers import Gateways, RunningWorker
from tests.support.waiting import until

pytestmark = pytest.mark.long

TTL_SECONDS = 2
STEP_SECONDS = 60.0
CONVERGE_SECONDS = 40.0
STEPS = (
    *("register", "drain", "undo", "fail", "recover", "expire", "leave", "return", "maintain"),
    *("restart", "leave in an outage", "cut off programs", "cut off the gateway"),
)
KINDS = ("python", "rest", "agent")


class Link:
    """A TCP relay to the store that can be cut."""

    def __init__(self, url: str) -> None:
        self._target = urlsplit(url)
        self._writers: list[asyncio.StreamWriter] = []
        self.is_up = True

    async def open(self, stack: AsyncExitStack) -> str:
        server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        stack.push_async_callback(self._close, server)
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def _close(self, server: asyncio.Server) -> None:
        # asyncio leaks a socket that it has accepted but not yet passed to the handler.
        asyncio.get_running_loop().remove_reader(server.sockets[0].fileno())
        self.cut()
        await asyncio.sleep(0.05)
        server.close()

    def cut(self) -> None:
        self.is_up = False
        while self._writers:
            self._writers.pop().transport.abort()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def pipe(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                while self.is_up and (data := await source.read(65536)):
                    sink.write(data)
            sink.close()

        if not self.is_up:
            writer.transport.abort()
            return
        try:
            responses, requests = await asyncio.open_connection(
                self._target.hostname, self._target.port
            )
        except OSError:
            writer.transport.abort()
            return
        self._writers += [writer, requests]
        with suppress(asyncio.CancelledError):
            await asyncio.gather(pipe(reader, requests), pipe(responses, writer))


class Program:
    """An instance, and the model's knowledge of it."""

    registration: Any

    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.is_healthy, self.is_drained, self.is_in_maintenance = True, False, False
        self.server = FakeInstance(self._respond)

    @property
    def key(self) -> str:
        return f"services/web/{'owner' if self.kind == 'agent' else '127.0.0.1'}:{self.server.port}"

    @property
    def is_available(self) -> bool:
        """Whether the registration allows traffic. An agent drains an instance that fails."""
        is_critical = self.is_in_maintenance or (self.kind == "agent" and not self.is_healthy)
        return not (self.is_drained or is_critical)

    async def _respond(self, head: bytes, _: object, writer: asyncio.StreamWriter) -> None:
        status = 200 if self.is_healthy or b"/health" not in head else 503
        body = b"%d" % self.server.port
        writer.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body))


class World:
    """The steps, and the view of each caller as a set of ports."""

    gateway: RunningWorker

    def __init__(
        self, store: Cluster, rng: random.Random, kinds: Sequence[str], *, has_gateway: bool
    ) -> None:
        self._store, self._has_gateway = store, has_gateway
        self._url, self._rng, self._kinds = store.urls[0], rng, itertools.cycle(kinds)
        self._links = Link(self._url), Link(self._url), Link(self._url)
        """Those of the callers, the programs and the gateway."""
        self._watched: set[int] = set()
        self.programs: list[Program] = []

    async def open(self, stack: AsyncExitStack, directory: Path) -> None:
        self._stack, enter = stack, stack.enter_async_context
        callers, owners, gateways = [await link.open(stack) for link in self._links]
        self._owners, self._directory = owners, directory
        self._http = await enter(aiohttp.ClientSession())
        self._operator = await enter(aconnect(self._url))
        self._owner = await enter(aconnect(owners, timeout=1))
        self._gateways = Gateways(await enter(aconnect(gateways, timeout=1)))
        self._agent = await enter(self._new_agent("caller", callers))
        self._restartable = await enter(AsyncExitStack())
        await self._restart_agent()
        if self._has_gateway:
            await self._start_gateway()
            stack.push_async_callback(lambda: self.gateway.stop())
        await self._start_watch()
        template, self._rendered = directory / "template", directory / "rendered"
        template.write_text('web{% for each in service("web") %} {{ each.address }}{% endfor %}')
        command = [sys.executable, "-m", "kvstore", f"--endpoints={callers}", "render"]
        command += [str(template), str(self._rendered), "--prefix=proxy/"]
        render = processes.Program("render", command, directory / "render.log")
        render.start()
        stack.callback(render.discard)
        await until(self._rendered.exists)

    async def _start_watch(self) -> None:
        url = f"{self._url}/v1/services/web?passing"
        state = await self._json(url)
        self._watched = {_port(each["address"]) for each in state["instances"]}
        request = self._http.get(f"{url}&watch&revision={state['revision']}")
        self._watcher = asyncio.create_task(
            self._watch(await self._stack.enter_async_context(request))
        )
        self._stack.callback(self._watcher.cancel)

    def _new_agent(self, name: str, url: str) -> Any:
        settings = AgentSettings(
            host="127.0.0.1",
            port=0,
            node=Node(name, "127.0.0.1"),
            datacenter="dc1",
            data_dir=self._directory / name,
        )
        return running_agent(settings, AgentCluster([url], None, 1.0))

    async def _restart_agent(self) -> None:
        await self._restartable.aclose()
        port = await self._restartable.enter_async_context(self._new_agent("owner", self._owners))
        self._services = f"http://127.0.0.1:{port}/v1/agent/service"

    async def _start_gateway(self) -> None:
        sockets = open_dns_sockets(["127.0.0.1:0"])
        self._dns_port = sockets.udp[0].getsockname()[1]
        self.gateway = await self._gateways.start(dns=sockets)

    async def _watch(self, stream: aiohttp.ClientResponse) -> None:
        is_put = False
        async for line in stream.content:
            if line.startswith(b"event: "):
                is_put = line == b"event: put\n"
            elif line.startswith(b"data: "):
                port = _port(json.loads(line[6:])["instance"])
                (self._watched.add if is_put else self._watched.discard)(port)

    @property
    def expected(self) -> set[int]:
        """The usable programs. Only a gateway checks one that registers with REST."""
        return {
            it.server.port
            for it in self.programs
            if it.is_available and (it.is_healthy or (it.kind == "rest" and not self._has_gateway))
        }

    @property
    def _keepable(self) -> set[int]:
        """The programs that pass a check that is part of their registration."""
        healthy = {it.server.port for it in self.programs if it.is_healthy and it.kind != "agent"}
        return healthy & self.expected

    async def step(self, name: str) -> None:
        if name == "register" or not self.programs:
            program = Program(next(self._kinds))
            self._stack.push_async_callback((await program.server.start()).stop)
            await self._register(program)
            return
        is_maintained = any(it.is_in_maintenance for it in self.programs)
        is_needed: Callable[[Program], bool] = {
            "undo": lambda it: it.is_drained and (it.is_in_maintenance or not is_maintained),
            "return": lambda it: it.is_drained,
            "recover": lambda it: not it.is_healthy,
            "maintain": lambda it: it.kind == "agent",
        }.get(name, lambda _: True)
        program = self._rng.choice(list(filter(is_needed, self.programs)) or self.programs)
        if name in ("drain", "undo"):
            await self._drain(program, is_drained=name == "drain")
        elif name in ("fail", "recover"):
            program.is_healthy = name == "recover"
        elif name == "maintain" and program.kind == "agent":
            await self._send("PUT", f"{self._services}/maintenance/{program.server.port}?enable=1")
            program.is_in_maintenance = True
        elif name in ("expire", "leave"):
            await program.server.stop()
            await self._deregister(program, is_killed=name == "expire")
        elif name == "return":
            await self._deregister(program)
            await self._register(program)
        elif name == "drain all":
            for each in self.programs:
                await self._drain(each, is_drained=True)
        else:
            await self._disrupt(name, program)

    async def _disrupt(self, name: str, program: Program) -> None:
        if name == "restart" and self._has_gateway:
            await self.gateway.stop()
            await self._start_gateway()
        elif name == "cut off the gateway" and self._has_gateway:
            self._links[2].cut()
            await self._stay_served(self._lacks("gateway/members/"))
            self._links[2].is_up = True
            await until(self._lacks("gateway/members/", expected=False), STEP_SECONDS, interval=0.1)
        elif name == "cut off programs":
            self._links[1].cut()
            await self._stay_served(self._lacks("services/web/"))
            await self._reconnect_programs()
        elif name == "restore":
            await self._restore()
        elif name.endswith("outage"):
            await self._outage(None if name == "outage" else program)

    def _lacks(self, prefix: str, *, expected: bool = True) -> Callable[[], Awaitable[bool]]:
        async def condition() -> bool:
            return (not [each async for each in self._operator.items(prefix)]) == expected

        return condition

    async def _stay_served(self, is_done: Callable[[], Awaitable[bool]], *names: str) -> None:
        """Until a condition holds, check that no caller is empty or uses a bad program."""

        async def holds() -> bool:
            has_ended = await is_done()
            for name, view in (await self._views()).items():
                is_protected = name in (names or [name]) and (self._has_gateway or name == "agent")
                # After an error, a caller keeps its last list.
                if is_protected and self._keepable and view is not None:
                    assert view, f"{name} became empty"
                    assert view <= self.expected, f"{name} uses {view - self.expected}"
            return has_ended

        await until(holds, STEP_SECONDS, interval=0.1)

    async def _reconnect_programs(self) -> None:
        """Check what is kept while no program can register, and then let them return."""

        async def are_kept() -> bool:
            views = await self._views()
            # An instance without a check may be kept by the gateway alone.
            views["DNS"] = (views.get("DNS") or set()) & self._keepable
            others = self._keepable if self._has_gateway else set()
            return views.pop("agent") == self._keepable and all(v == others for v in views.values())

        try:
            await self._stay_served(are_kept, "DNS", "agent", "render")
        finally:
            self._links[1].is_up = True
        await until(self._have_returned, STEP_SECONDS, interval=0.1)

    async def _restore(self) -> None:
        """Back up, replace all programs, and restore before they can register again."""
        # A restored instance without a registered check counts as usable until it expires.
        for program in [it for it in self.programs if it.kind == "agent"]:
            await self._deregister(program)
        backup, member = self._directory / "backup", self._store.members[0]
        await asyncio.to_thread(
            kvstore, f"--endpoints={self._url}", "snapshot", "save", str(backup)
        )
        for program in list(self.programs):
            await self.step("register")
            await self._deregister(program)
            await program.server.stop()
        assert not await self.converge(CONVERGE_SECONDS)
        self._watcher.cancel()
        self._links[1].cut()
        member.kill()
        shutil.rmtree(member.data_dir)
        bump = self._rng.choice([(), ("--bump-revision=1000000", "--mark-compacted")])
        code, output = await asyncio.to_thread(restore, backup, self._store, 0, *bump)
        assert code == 0, output
        await asyncio.to_thread(self._store.start)
        await self._start_watch()
        await self._reconnect_programs()

    async def _send(self, method: str, url: str, body: object = None) -> None:
        """Repeat a request until it succeeds. A deletion also succeeds if the key is missing."""

        async def succeeds() -> bool:
            with suppress(aiohttp.ClientError):
                async with self._http.request(method, url, json=body) as response:
                    return response.ok or (method == "DELETE" and response.status == 404)
            return False

        await until(succeeds, STEP_SECONDS, interval=0.1)

    async def _register(self, program: Program) -> None:
        port, address = program.server.port, f"127.0.0.1:{program.server.port}"
        details: dict[str, Any] = {"health": "/health", "health_interval": 0.5}
        program.is_drained = program.is_in_maintenance = False
        self.programs.append(program)

        async def beat() -> None:
            while True:
                url = f"{self._owners}/v1/{program.key}?ttl={TTL_SECONDS}"
                await self._send("PUT", url, details | {"address": address})
                await asyncio.sleep(TTL_SECONDS / 5)

        if program.kind == "python":
            program.registration = self._owner.register("web", address, ttl=TTL_SECONDS, **details)
            await self._stack.enter_async_context(program.registration)
        elif program.kind == "rest":
            program.registration = asyncio.create_task(beat())
            self._stack.callback(program.registration.cancel)
        else:
            check = {"HTTP": f"http://{address}/health", "Interval": "200ms"}
            service = {"ID": str(port), "Name": "web", "Port": port, "Check": check}
            await self._send("PUT", f"{self._services}/register", service)

    async def _deregister(self, program: Program, *, is_killed: bool = False) -> None:
        self.programs.remove(program)
        if program.kind == "python":
            if is_killed:
                program.registration.id = program.registration._lease_seen = 0
            await program.registration.__aexit__(None, None, None)
        elif program.kind == "rest":
            program.registration.cancel()
            if not is_killed:
                url = f"{self._owners}/v1/{program.key}"
                self._stack.callback(
                    (task := asyncio.create_task(self._send("DELETE", url))).cancel
                )
                if self._links[1].is_up:
                    await task
        else:
            await self._send("PUT", f"{self._services}/deregister/{program.server.port}")

    async def _drain(self, program: Program, *, is_drained: bool) -> None:
        await self._send("PUT", f"{self._url}/v1/{program.key}?draining={int(is_drained)}")
        program.is_drained = is_drained
        if is_drained or program.is_in_maintenance:
            passing = await self._operator.instances("web", passing=True)
            assert program.server.port not in {_port(it.address) for it in passing}, "still passing"

    async def _outage(self, leaving: Program | None) -> None:
        """Let all leases expire, and reconnect the gateway before the programs.

        In the meantime, a program deregisters but keeps running, or else the agent restarts.
        """
        for link in self._links:
            link.cut()
        await until(self._lacks("services/web/"), STEP_SECONDS, interval=0.1)
        await (self._deregister(leaving) if leaving else self._restart_agent())
        revision = await self._operator.put("services/other/1", "127.0.0.1:1")
        if self._has_gateway:
            await until(self.gateway.worker._why_stale)
        self._links[0].is_up = self._links[2].is_up = True
        if self._has_gateway:
            await until(lambda: self.gateway.has_applied("services/", revision))
            served = await self._proxy()
            assert served >= self.expected, f"after the outage, the proxy uses only {served}"
        if leaving is None:
            await self._reconnect_programs()
        else:
            # Nobody knows that the program left until its link is back.
            self._links[1].is_up = True
            await until(self._have_returned, STEP_SECONDS, interval=0.1)

    async def _have_returned(self) -> bool:
        return len(await self._operator.instances("web")) >= len(self.programs)

    async def _proxy(self) -> set[int]:
        ports = set()
        for _ in range(15 * len(self.programs) + 1):
            async with self._http.get(f"http://127.0.0.1:{self.gateway._port}/web/") as response:
                if response.ok:
                    ports.add(int(await response.read()))
        return ports

    async def _json(self, url: str) -> Any:
        async with self._http.get(url) as response:
            return await response.json() if response.ok else None

    async def _views(self) -> dict[str, set[int] | None]:
        rest = await self._json(f"{self._url}/v1/services/web?passing")
        python = await self._operator.instances("web", passing=True)
        agent = await self._json(f"http://127.0.0.1:{self._agent}/v1/health/service/web?passing")
        views = {
            "render": set(map(_port, self._rendered.read_text().split()[1:])),
            "REST": {_port(each["address"]) for each in rest["instances"]},
            "watch": set(self._watched),
            "Python": {_port(each.address) for each in python},
            "agent": None if agent is None else {each["Service"]["Port"] for each in agent},
        }
        if self._has_gateway:
            query = dns.message.make_query("web.internal", "SRV")
            async with asyncio.timeout(30):
                records = (await dns.asyncquery.udp(query, "127.0.0.1", port=self._dns_port)).answer
            views["DNS"] = {record.port for each in records for record in each}
        return views

    async def converge(self, seconds: float) -> dict[str, object]:
        """Wait for the callers to agree with the model, and return those that do not."""
        now = asyncio.get_running_loop().time
        deadline = now() + seconds
        async with asyncio.timeout(seconds + CONVERGE_SECONDS):
            while (wrong := await self._disagreements()) and now() < deadline:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        return wrong

    async def _disagreements(self) -> dict[str, object]:
        # If all instances fail their checks, the proxy still tries them, and render lists them.
        tried = self.expected or {it.server.port for it in self.programs if it.is_available}
        wrong: dict[str, object] = {
            name: view
            for name, view in (await self._views()).items()
            if view != (tried if name == "render" else self.expected)
        }
        # An instance that lost its drain is not passing until its first health check.
        stored = (await self._json(f"{self._url}/v1/services/web"))["instances"]
        undrained = {_port(each["address"]) for each in stored if not each.get("draining")}
        if lost := undrained & {it.server.port for it in self.programs if it.is_drained}:
            wrong["REST without a drain"] = lost
        # A step must not find a healthy program that nobody has checked yet.
        passing = {_port(each["address"]) for each in stored if each["status"] == "passing"}
        checked = {it.server.port for it in self.programs if it.kind != "rest" or self._has_gateway}
        if pending := (self.expected & checked) - passing:
            wrong["not yet passing"] = pending
        if not wrong and self._has_gateway and (served := await self._proxy()) != tried:
            wrong["proxy"] = served
        return wrong


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


@pytest.fixture
def store(new_cluster: ClusterMaker, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr("kvstore.gateway.worker.tune_gc", lambda: None)
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    monkeypatch.setattr("kvstore.gateway.registration.POLL_SECONDS", 0.1)
    monkeypatch.setattr("kvstore.gateway.proxy.health_checks.POLL_SECONDS", 0.1)
    monkeypatch.setattr("kvstore.agent.checks.INTERVAL_SECONDS_MIN", 0.1)
    monkeypatch.setattr(agent_registry, "LEASE_SECONDS", TTL_SECONDS)
    monkeypatch.setattr(agent_registry, "RENEWAL_SECONDS", TTL_SECONDS / 4)
    monkeypatch.setattr(drain, "RETRY_SECONDS", 0.1)
    return new_cluster(size=1)


async def play(
    store: Cluster,
    directory: Path,
    seed: int,
    steps: list[str],
    seconds: float,
    kinds: Sequence[str],
    *,
    has_gateway: bool = True,
) -> None:
    """Apply the steps. The callers have ``seconds`` to converge after the last one."""
    world = World(store, random.Random(seed), kinds, has_gateway=has_gateway)
    async with AsyncExitStack() as stack:
        await world.open(stack, directory / "agent")
        for count, name in enumerate(steps, 1):
            await world.step(name)
            wrong = await world.converge(seconds if count == len(steps) else CONVERGE_SECONDS)
            assert not wrong, (
                f"seed {seed}, {steps[:count]}: expected {world.expected}, got {wrong}"
            )


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.search) for n in range(2, 8))]
)
@pytest.mark.parametrize("has_gateway", [True, pytest.param(False, marks=pytest.mark.release)])
async def test_all_callers_converge_on_the_model(
    store: Cluster, tmp_path: Path, seed: int, has_gateway: bool
) -> None:
    steps = ["register"] * 3 + random.Random(seed).sample(STEPS, len(STEPS))
    steps += [*["register"] * 3, "restore", "fail", "outage", *["register"] * 3]
    steps += ["maintain", "drain all", "outage", "undo", "return"]
    await play(store, tmp_path, seed, steps, CONVERGE_SECONDS, KINDS, has_gateway=has_gateway)


PLANTED = {
    "Python ignores statuses": (
        registry,
        "select_passing",
        lambda each, _: each,
        ["fail"],
        "Python",
    ),
    "DNS ignores health": (HealthResults, "usable", lambda _, each: list(each), ["fail"], "DNS"),
    "an outage undoes a drain": (
        registry.BaseRegistration,
        "_write_again",
        lambda self: self._write(),
        ["drain", "outage"],
        "REST",
    ),
    "expiries apply immediately": (
        ExpiredInstances,
        "_route",
        lambda *_: {},
        ["outage"],
        "uses only",
    ),
    "the gateway keeps only for itself": (
        ExpiredInstances,
        "passing",
        lambda _: None,
        ["cut off programs"],
        "became empty",
    ),
    "without a gateway, the agent keeps nothing": (
        KeptInstances,
        "_keep",
        lambda *_: asyncio.sleep(0),
        ["cut off programs"],
        "agent became empty",
    ),
    "without a gateway, failures are not published": (
        OwnCheck,
        "_request",
        lambda self, lease: HealthReportRequest(self._key.encode(), lease),
        ["fail"],
        "render",
    ),
}


@pytest.mark.search
@pytest.mark.parametrize("bug", PLANTED)
async def test_planted_bug_is_found(
    store: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str
) -> None:
    owner, name, replacement, steps, message = PLANTED[bug]
    has_gateway = not bug.startswith("without a gateway")
    monkeypatch.setattr(owner, name, replacement)
    with pytest.raises(AssertionError, match=message):
        await play(
            store,
            tmp_path,
            1,
            ["register", "register", *steps],
            5.0,
            ["python"],
            has_gateway=has_gateway,
        )


@pytest.mark.search
async def test_deregistration_that_only_revokes_is_found(
    store: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry.BaseRegistration, "_revoke", BaseLease._revoke)
    with pytest.raises(AssertionError, match="DNS"):
        await play(store, tmp_path, 1, ["register", "leave in an outage"], 1.0, ["python"])

"""A seeded model of one service, on whose instances all callers must converge.

The store is a process. The gateway, the agent and the registrations run in the test's process, and
reach the store over links that an outage cuts until all leases have expired. Each program registers
with the Python client, with REST heartbeats or at an agent.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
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
from kvstore.agent.server import AgentSettings, running_agent
from kvstore.client.lease import BaseLease
from kvstore.client.recipes import drain, registry
from kvstore.gateway.discovery.dns_server import open_dns_sockets
from kvstore.gateway.discovery.expired import ExpiredInstances
from kvstore.gateway.discovery.health import HealthResults
from tests.e2e.conftest import ClusterMaker
from tests.kvstore.gateway.support import FakeInstance
from tests.kvstore.gateway.workers import Gateways, RunningWorker, until

pytestmark = pytest.mark.long

TTL_SECONDS = 2
CONVERGE_SECONDS = 40.0
STEPS = (
    *("register", "drain", "undo", "fail", "recover", "expire", "leave", "return", "maintain"),
    *("restart", "leave in an outage"),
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
        stack.callback(server.close)
        stack.callback(self.cut)
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"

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
        responses, requests = await asyncio.open_connection(
            self._target.hostname, self._target.port
        )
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

    def __init__(self, url: str, rng: random.Random, kinds: Sequence[str]) -> None:
        self._url, self._rng, self._kinds = url, rng, itertools.cycle(kinds)
        self._links = Link(url), Link(url)
        self._watched: set[int] = set()
        self.programs: list[Program] = []

    async def open(self, stack: AsyncExitStack, directory: Path) -> None:
        self._stack, enter = stack, stack.enter_async_context
        callers, owners = [await link.open(stack) for link in self._links]
        self._owners, self._directory = owners, directory
        self._http = await enter(aiohttp.ClientSession())
        self._operator = await enter(aconnect(self._url))
        self._owner = await enter(aconnect(owners, timeout=1))
        self._gateways = Gateways(await enter(aconnect(callers, timeout=1)))
        self._agent = await enter(self._new_agent("caller", callers))
        self._restartable = await enter(AsyncExitStack())
        await self._restart_agent()
        await self._start_gateway()
        stack.push_async_callback(lambda: self.gateway.stop())
        stream = await enter(self._http.get(f"{self._url}/v1/services/web?watch&passing"))
        stack.callback(asyncio.create_task(self._watch(stream)).cancel)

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
        return {it.server.port for it in self.programs if it.is_healthy and it.is_available}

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
        elif name == "restart":
            await self.gateway.stop()
            await self._start_gateway()
        elif name == "drain all":
            for each in self.programs:
                await self._drain(each, is_drained=True)
        elif name.endswith("outage"):
            await self._outage(None if name == "outage" else program)

    async def _send(self, method: str, url: str, body: object = None) -> None:
        """Repeat a request until it succeeds. A deletion also succeeds if the key is missing."""

        async def succeeds() -> bool:
            with suppress(aiohttp.ClientError):
                async with self._http.request(method, url, json=body) as response:
                    return response.ok or (method == "DELETE" and response.status == 404)
            return False

        await _eventually(succeeds)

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

        async def have_expired() -> bool:
            return not await self._operator.instances("web")

        for link in self._links:
            link.cut()
        await _eventually(have_expired)
        await (self._deregister(leaving) if leaving else self._restart_agent())
        revision = await self._operator.put("services/other/1", "127.0.0.1:1")
        await until(self.gateway.worker._why_stale)
        self._links[0].is_up = True
        await until(lambda: self.gateway.has_applied("services/", revision))
        try:
            served = await self._proxy()
            assert served >= self.expected, f"after the outage, the proxy uses only {served}"
        finally:
            self._links[1].is_up = True

        async def have_returned() -> bool:
            return len(await self._operator.instances("web")) >= len(self.programs)

        await _eventually(have_returned)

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

    async def disagreements(self) -> dict[str, object]:
        query = dns.message.make_query("web.internal", "SRV")
        records = (await dns.asyncquery.udp(query, "127.0.0.1", 30, self._dns_port)).answer
        rest = await self._json(f"{self._url}/v1/services/web?passing")
        python = await self._operator.instances("web", passing=True)
        agent = await self._json(f"http://127.0.0.1:{self._agent}/v1/health/service/web?passing")
        views = {
            "DNS": {record.port for each in records for record in each},
            "REST": {_port(each["address"]) for each in rest["instances"]},
            "watch": set(self._watched),
            "Python": {_port(each.address) for each in python},
            "agent": None if agent is None else {each["Service"]["Port"] for each in agent},
        }
        wrong: dict[str, object] = {k: view for k, view in views.items() if view != self.expected}
        # An instance that lost its drain is not passing until its first health check.
        stored = (await self._json(f"{self._url}/v1/services/web"))["instances"]
        undrained = {_port(each["address"]) for each in stored if not each.get("draining")}
        if lost := undrained & {it.server.port for it in self.programs if it.is_drained}:
            wrong["REST without a drain"] = lost
        # If all instances fail their checks, the proxy still tries them.
        tried = self.expected or {it.server.port for it in self.programs if it.is_available}
        if not wrong and (served := await self._proxy()) != tried:
            wrong["proxy"] = served
        return wrong


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


async def _eventually(condition: Callable[[], Awaitable[bool]], seconds: float = 60.0) -> None:
    async with asyncio.timeout(seconds):
        while not await condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.1)


@pytest.fixture
def url(new_cluster: ClusterMaker, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr("kvstore.gateway.worker.tune_gc", lambda: None)
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    monkeypatch.setattr("kvstore.gateway.registration.POLL_SECONDS", 0.1)
    monkeypatch.setattr("kvstore.gateway.proxy.health_checks.POLL_SECONDS", 0.1)
    monkeypatch.setattr("kvstore.agent.checks.INTERVAL_SECONDS_MIN", 0.1)
    monkeypatch.setattr(agent_registry, "LEASE_SECONDS", TTL_SECONDS)
    monkeypatch.setattr(agent_registry, "RENEWAL_SECONDS", TTL_SECONDS / 4)
    monkeypatch.setattr(drain, "RETRY_SECONDS", 0.1)
    return str(new_cluster(size=1).members[0].client_url)


async def play(
    url: str, directory: Path, seed: int, steps: list[str], seconds: float, kinds: Sequence[str]
) -> None:
    """Apply the steps. The callers have ``seconds`` to converge after the last one."""
    world, wrong = World(url, random.Random(seed), kinds), {}

    async def have_converged() -> bool:
        nonlocal wrong
        wrong = await world.disagreements()
        return not wrong

    async with AsyncExitStack() as stack:
        await world.open(stack, directory / "agent")
        for count, name in enumerate(steps, 1):
            await world.step(name)
            try:
                await _eventually(
                    have_converged, seconds if count == len(steps) else CONVERGE_SECONDS
                )
            except TimeoutError:
                message = f"seed {seed}, {steps[:count]}: expected {world.expected}, got {wrong}"
                raise AssertionError(message) from None


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.search) for n in range(2, 8))]
)
async def test_all_callers_converge_on_the_model(url: str, tmp_path: Path, seed: int) -> None:
    steps = ["register"] * 3 + random.Random(seed).sample(STEPS, len(STEPS))
    steps += [*["register"] * 3, "maintain", "drain all", "outage", "undo", "return"]
    await play(url, tmp_path, seed, steps, CONVERGE_SECONDS, KINDS)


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
    "expiries apply at once": (ExpiredInstances, "_keep", lambda *_: {}, ["outage"], "uses only"),
}


@pytest.mark.parametrize("bug", PLANTED)
async def test_planted_bug_is_found(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str
) -> None:
    owner, name, replacement, steps, message = PLANTED[bug]
    monkeypatch.setattr(owner, name, replacement)
    with pytest.raises(AssertionError, match=message):
        await play(url, tmp_path, 1, ["register", "register", *steps], 5.0, ["python"])


async def test_deregistration_that_only_revokes_is_found(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry.BaseRegistration, "_revoke", BaseLease._revoke)
    with pytest.raises(AssertionError, match="DNS"):
        await play(url, tmp_path, 1, ["register", "leave in an outage"], 1.0, ["python"])

"""One seed of each kind of the traffic simulation, with real servers behind the real gateway.

The kinds mostly wait, so they run at the same time, each as its own service.
"""

import asyncio
import contextlib
import json
import math
import random
import secrets
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator

import aiohttp
import pytest
from aiohttp import web
from msgspec.structs import replace

import kvstore.types as t
from kvstore import aconnect
from kvstore.client import AsyncStore
from kvstore.client.discovery.gateway_status import gateways
from kvstore.client.settings.config_feed import ConfigFeed
from kvstore.client.settings.turns import Turns
from kvstore.rollouts.api import RolloutApi
from kvstore.rollouts.driver import Driver
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.conftest import ClusterMaker
from tests.sim.fleet.gateways import CLIENTS
from tests.sim.traffic.plan import BAD, HARMFUL, KINDS, NEW, OLD, Behavior, Plan, plan_of
from tests.support.waiting import until

pytestmark = [pytest.mark.e2e, pytest.mark.release]

SECONDS_MAX = 400
PAST_REQUESTS = 150
REASONS = {
    "rejects": "--ignore rejections",
    "slow": "--ignore latency",
    "unhealthy": "health check",
}


class EvenBehavior(Behavior):
    """Affects exactly its share of requests, at even intervals.

    Real requests arrive in no fixed order, so a seed does not determine which ones fail. A canary
    would sometimes be lucky for a whole step. The simulation measures how often that happens.
    """

    def __init__(self, plan: Plan, number: int, rng: random.Random) -> None:
        super().__init__(plan, number, rng)
        self._requests = Counter[str]()

    def hits(self, cause: str, share: float) -> bool:
        before = self._requests[cause]
        self._requests[cause] += 1
        return round((before + 1) * share) > round(before * share)


class Server:
    """An HTTP server that follows its configuration. To restart, it leaves the registry."""

    def __init__(self, service: Service, number: int) -> None:
        self.value = ""
        self._service, self._name = service, f"{service.name}-{number}"
        self._behavior = EvenBehavior(service.plan, number, service.rng)
        self._loaded_at = 0.0

    async def run(self) -> None:
        runner = web.ServerRunner(
            web.Server(self._handle, handler_cancellation=True), shutdown_timeout=0.1
        )
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            await self._follow(f"127.0.0.1:{runner.addresses[0][1]}")
        finally:
            for site in runner.sites:
                await site.stop()
            # The cleanup would miss a connection that was accepted, but is not set up yet.
            await asyncio.sleep(0.1)
            await runner.cleanup()

    async def _follow(self, address: str) -> None:
        db, service = self._service.db, self._service.name
        key = f"services/{service}/{self._name}"
        turns = Turns(service) if self._service.plan.restarts else None
        async with ConfigFeed(
            db.transport, [f"{service}/"], instance=self._name, service=service, turns=turns, ttl=60
        ) as feed:
            async for view in feed:
                is_restart = bool(turns and self.value)
                if turns and is_restart:
                    await until(turns.request, SECONDS_MAX, interval=0.1)
                    await db.delete(key)
                    await asyncio.sleep(1)
                must_register = turns or not self.value
                self.value, self._loaded_at = view.layers[0][b"mode"].decode(), time.monotonic()
                if must_register:
                    await db.put(key, json.dumps({"address": address, "health": "/health"}))
                if is_restart:
                    await asyncio.sleep(self._service.plan.uptime_seconds)
                await feed.applied(view)
                if turns:
                    turns.release()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        now = time.monotonic()
        elapsed = now - self._service.started_at
        if request.path == "/health":
            is_healthy = self._behavior.passes_check(self.value, elapsed)
            return web.Response(status=200 if is_healthy else 503)
        self._service.requests += 1
        client, age = int(request.headers["Client"]), now - self._loaded_at
        status, seconds, error = self._behavior.respond(client, self.value, age, elapsed)
        if not error:
            await asyncio.sleep(min(seconds, SECONDS_MAX))
            return web.Response(status=status)
        if status == 504:
            # The gateway sends this status.
            await asyncio.sleep(SECONDS_MAX)
        response = web.StreamResponse(status=status, headers={"Content-Length": "100"})
        await response.prepare(request)
        await response.write(b"partial")
        await asyncio.sleep(SECONDS_MAX if error == "timeout" else seconds)
        response.force_close()
        return response


class Service:
    """The servers, the clients and the rollout of one kind."""

    def __init__(self, kind: str, db: AsyncStore, gateway: str) -> None:
        self.name, self.db, self.rng = kind, db, random.Random(f"{kind} 1")
        plan = plan_of(kind, self.rng)
        # A busy machine delays all responses, which must neither hide a slowdown nor pass for one.
        plan = replace(plan, median_seconds=0.4 if kind == "slow" else 0.2, spread=0.1)
        # Three failed health checks take 15 seconds.
        bake = 25 if kind in ("unhealthy", "shared-check") else 12
        # Only the slow starter needs the time that ``run --min-uptime`` gives it.
        plan = replace(plan, uptime_seconds=5 if kind == "slow-start" else 0)
        self.plan = replace(plan, size=3, rate=12, bake_seconds=bake, disturbance=(4, bake))
        self.servers = [Server(self, number) for number in range(self.plan.size)]
        self.started_at = time.monotonic() + SECONDS_MAX
        self.requests = 0
        self.lines: list[str] = []
        self._url = f"http://{gateway}/{kind}/"

    async def run(self) -> t.Rollout:
        route = {"path": f"/{self.name}/*", "service": self.name, "timeouts": {"idle": "2s"}}
        if self.name == "times-out":
            route["timeouts"] = {"response": "2s"}
        if self.plan.is_sticky:
            route["sticky"] = "header:client"
        await self.db.put(f"gateway/routes/{self.name}", json.dumps(route))
        await self.db.put(f"{self.name}/mode", OLD)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(each.run()) for each in self.servers]
            await until(lambda: all(each.value for each in self.servers), SECONDS_MAX, interval=0.1)
            tasks.append(group.create_task(self._send()))
            await until(lambda: self.requests >= PAST_REQUESTS, SECONDS_MAX, interval=0.1)
            if self.plan.is_retry:
                assert (await self._roll_out(BAD, "100%")).is_withdrawn
            self.started_at = time.monotonic() + self.plan.outage_seconds
            await asyncio.sleep(self.plan.outage_seconds)
            ended = await self._roll_out(NEW, "1", "100%")
            for task in tasks:
                task.cancel()
        return ended

    async def _roll_out(self, value: str, *steps: str) -> t.Rollout:
        api, prefix = RolloutApi(self.db.transport), f"{self.name}/".encode()
        change = t.RolloutChange(prefix + b"mode", t.CURRENT_REVISION, value=value.encode())
        bake_ms = self.plan.bake_seconds * 1000
        rollout = t.Rollout(prefix, secrets.token_hex(8), [change], list(steps), bake_ms, 60_000)
        stored = (await api.start(rollout)).rollout
        assert stored is not None
        return await Driver(api, stored, None, self.lines.append, self.lines.append).drive()

    async def _send(self) -> None:
        async def send_one(client: int) -> None:
            with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                async with session.get(self._url, headers={"Client": str(client)}) as response:
                    await response.read()

        timeout = aiohttp.ClientTimeout(10)
        async with aiohttp.ClientSession(timeout=timeout) as session, asyncio.TaskGroup() as group:
            for number in range(math.ceil(self.plan.rate * SECONDS_MAX)):
                group.create_task(send_one(number * 27 % CLIENTS))
                await asyncio.sleep(1 / self.plan.rate)


@contextlib.contextmanager
def gateway_of(cluster: Cluster) -> Iterator[str]:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    options = ("--endpoints", cluster.urls[0], "gateway", "--listen", address, "--workers", "2")
    with subprocess.Popen([sys.executable, "-m", "kvstore", *options]) as process:
        try:
            yield address
        finally:
            process.terminate()


async def run_kinds(cluster: Cluster, kinds: list[str]) -> dict[str, t.Rollout]:
    with gateway_of(cluster) as gateway:
        async with aconnect(cluster.urls[0]) as db, asyncio.TaskGroup() as group:
            services = [Service(kind, db, gateway) for kind in kinds]
            runs = {each.name: group.create_task(each.run()) for each in services}
            if kinds == ["during-outage"]:
                await until(
                    lambda: any("baking" in line for line in services[0].lines),
                    SECONDS_MAX,
                    interval=0.1,
                )
                cluster.members[0].pause()
                await asyncio.sleep(services[0].plan.bake_seconds + 3)
                cluster.members[0].resume()
            await asyncio.wait(runs.values())
            # Without rollouts, the counts disappear from the gateway's records.
            while any(each.traffic for each in (await gateways(db.transport))[0]):  # noqa: ASYNC110
                await asyncio.sleep(0.5)
    return {kind: run.result() for kind, run in runs.items()}


@pytest.mark.timeout(SECONDS_MAX + 60)
async def test_each_kind_gets_its_verdict(new_cluster: ClusterMaker) -> None:
    steady, failing = new_cluster(size=1), new_cluster(size=1)
    async with asyncio.timeout(SECONDS_MAX):
        most, rest = await asyncio.gather(
            run_kinds(steady, [kind for kind in KINDS if kind != "during-outage"]),
            run_kinds(failing, ["during-outage"]),
        )
    wrong = {}
    for kind, ended in (most | rest).items():
        if kind in HARMFUL:
            is_right = ended.step == 1 and REASONS.get(kind, "--ignore errors") in ended.reason
        else:
            is_right = (ended.state_name, ended.verdict) == ("committed", "healthy")
        if not is_right:
            wrong[kind] = (ended.state_name, ended.step, ended.reason, ended.unjudged)
    assert not wrong, "\n".join(map(str, wrong.items()))

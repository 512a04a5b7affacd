"""A fleet of instances that follow rollouts in virtual time."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

from kvstore import types as t
from kvstore.client.settings.config_feed import ConfigFeed
from kvstore.rollouts.api import RolloutApi
from kvstore.rollouts.driver import Driver
from tests.kvstore.client.virtual import VirtualTransport, serve
from tests.kvstore.member.rpc.rollouts.support import planned, start, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host


class Instance:
    """Applies every value of shop/rps except ``bad``, and never confirms ``hang`` or ``sick``."""

    def __init__(self, hosts: list[Host], name: str) -> None:
        self.seen: list[bytes] = []
        self.transport = VirtualTransport(hosts)
        self._task = asyncio.create_task(self._run(name))

    async def _run(self, name: str) -> None:
        async with ConfigFeed(self.transport, ["shop/"], instance=name, ttl=6) as feed:
            async for view in feed:
                self.seen.append(view.layers[0][b"rps"])
                if self.seen[-1] == b"bad":
                    await feed.rejected(view, "rps is bad")
                elif self.seen[-1] == b"sick":
                    feed.describe("", "status 500")
                elif self.seen[-1] != b"hang":
                    await feed.applied(view)

    def freeze(self) -> None:
        """Stop reporting, without removing the report."""

        async def hang(*_: Any, **__: Any) -> bytes:
            return await asyncio.Future()

        self.transport.request = hang  # type: ignore[method-assign]

    async def stop(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])
        await self.transport.close()


class Fleet:
    def __init__(self, cluster: Cluster, hosts: list[Host]) -> None:
        self.cluster = cluster
        self.hosts = hosts
        self.instances: dict[str, Instance] = {}
        self.api = RolloutApi(VirtualTransport(hosts))
        self.lines: list[str] = []
        self.warnings: list[str] = []

    async def add(self, name: str) -> None:
        self.instances[name] = instance = Instance(self.hosts, name)
        await self.cluster.wait(lambda: instance.seen)
        await asyncio.sleep(0.1)

    async def begin(
        self, value: bytes, check: Any = None, **fields: Any
    ) -> asyncio.Task[t.Rollout]:
        host = await self.cluster.wait_leader()
        fields.setdefault("id", f"{host.machine.store.revision:08x}")
        fields.setdefault("bake_ms", 1000)
        return self.drive(await start(host, planned(host, {b"shop/rps": value}, **fields)), check)

    def drive(self, rollout: t.Rollout, check: Any = None) -> asyncio.Task[t.Rollout]:
        self.lines.clear()
        driver = Driver(self.api, rollout, check, self.lines.append, self.warnings.append)
        return asyncio.create_task(driver.drive())

    async def baking(self) -> str:
        """Wait until the first step bakes, and return its canary's name."""
        await self.cluster.wait(lambda: any("baking" in line for line in self.lines))
        return self.lines[0].rpartition(" ")[2]

    async def histories(self) -> list[list[bytes]]:
        await asyncio.sleep(0.5)
        return sorted(instance.seen for instance in self.instances.values())


@contextlib.asynccontextmanager
async def running(cluster: Cluster, count: int) -> AsyncIterator[Fleet]:
    leader = await upgraded(cluster)
    for host in cluster.hosts:
        await serve(host)
    await leader.put(b"shop/rps", b"1")
    fleet = Fleet(cluster, [leader, *await cluster.followers()])
    for number in range(count):
        await fleet.add(f"shop-{number}")
    yield fleet
    for instance in fleet.instances.values():
        await instance.stop()
    await fleet.api.transport.close()  # type: ignore[attr-defined]
    await asyncio.sleep(0.1)


class ScriptedCheck:
    def __init__(self, *results: str | None) -> None:
        self.results = list(results)
        self.is_stopped = False

    def start(self, _: object) -> None:
        self.result = self.results.pop(0)

    def poll(self) -> str | None:
        return self.result

    def stop(self) -> None:
        self.is_stopped = True

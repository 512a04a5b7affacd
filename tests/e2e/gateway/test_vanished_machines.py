"""A stream through the gateway ends if its instance's machine vanishes, and only then.

Each instance has its own network. All situations run concurrently, because they mostly wait.
"""

import asyncio
import itertools
import json
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple

import aiohttp
import grpc
import pytest

from kvstore.cli.serve.processes import port_is_free
from kvstore.client import connect
from tests.chaos import sandbox
from tests.e2e.cluster import Cluster
from tests.e2e.commands import START_SECONDS, Foreground
from tests.e2e.gateway import stream_instance
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import Program, wait_for

GATEWAY_PORT: Final = 8080
MACHINES: Final = ("vanishes", "runs", "freezes", "flickers")
PORTS: Final = {"websocket": stream_instance.WEBSOCKET_PORT, "grpc": stream_instance.GRPC_PORT}
TRAFFIC: Final = {"listens": b"", "sends": b"x", "floods": b"x" * 256 * 1024}
"""The message that a client sends twice a second. A flood fills a frozen instance's buffers."""
OUTAGE_SECONDS: Final = 10
FROZEN_SECONDS: Final = 120
"""Far less than the quarter of an hour after which the kernel would end a connection."""
ERRORS: Final = (aiohttp.ClientError, OSError, grpc.RpcError, asyncio.InvalidStateError)


class Stream(NamedTuple):
    send: Callable[[bytes], Awaitable[object]]
    receive: Callable[[], Awaitable[object]]

    async def responds(self) -> bool:
        with suppress(*ERRORS):
            await self.send(b"?")
            return await self.receive() == b"?"
        return False

    async def has_ended(self) -> bool:
        """Check without sending, so that a client that only listens stays one."""
        try:
            await asyncio.wait_for(self.receive(), 1)
        except TimeoutError:
            return False
        except ERRORS:
            pass
        return True


async def open_stream(stack: AsyncExitStack, protocol: str, machine: str) -> Stream:
    address, host = f"127.0.0.1:{GATEWAY_PORT}", f"{machine}-{protocol}.internal"
    if protocol == "grpc":
        options = [("grpc.default_authority", host), ("grpc.use_local_subchannel_pool", 1)]
        channel = await stack.enter_async_context(grpc.aio.insecure_channel(address, options))
        call = channel.stream_stream("/test.Feed/Chat")()
        return Stream(call.write, call.read)
    session = await stack.enter_async_context(aiohttp.ClientSession())
    socket = await session.ws_connect(f"http://{address}/", headers={"Host": host})

    async def receive() -> object:
        return (await socket.receive()).data

    return Stream(socket.send_bytes, receive)


async def keep_sending(stream: Stream, message: bytes, stopped: asyncio.Event) -> None:
    with suppress(*ERRORS):
        while message and not stopped.is_set():
            await stream.send(message)
            await asyncio.sleep(0.5)


async def check_streams(cluster: Cluster, frozen: Program) -> None:
    async with AsyncExitStack() as stack:
        streams = {
            (machine, protocol, traffic): await open_stream(stack, protocol, f"{machine}-{traffic}")
            for machine, protocol, traffic in itertools.product(MACHINES, PORTS, TRAFFIC)
        }
        assert [name for name, stream in streams.items() if not await stream.responds()] == []
        stopped = asyncio.Event()
        senders = [
            asyncio.create_task(keep_sending(stream, TRAFFIC[traffic], stopped))
            for (_, _, traffic), stream in streams.items()
        ]

        cluster.close()
        frozen.pause()
        sandbox.set_link("vanishes", up=False)
        thawing = asyncio.create_task(asyncio.sleep(FROZEN_SECONDS))
        # The outage begins just before the first keepalive probe.
        await asyncio.sleep(13)
        sandbox.set_link("flickers", up=False)
        await asyncio.sleep(OUTAGE_SECONDS)
        sandbox.set_link("flickers", up=True)
        await thawing
        frozen.resume()
        stopped.set()

        lost = {name: streams.pop(name) for name in list(streams) if name[0] == "vanishes"}
        assert [name for name, stream in lost.items() if not await stream.has_ended()] == []
        await asyncio.wait_for(asyncio.gather(*senders), START_SECONDS)
        assert [name for name, stream in streams.items() if not await stream.responds()] == []


@pytest.mark.long
@in_namespaces
def test_only_streams_to_a_vanished_machine_end(tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(tmp_path / "cluster", size=1)
        stack.callback(cluster.close)
        cluster.start()
        instances = {}
        with connect(cluster.urls) as db:
            for number, machine in enumerate(MACHINES):
                host = sandbox.make_network(machine, number)
                # Without a fixed entry, failed ARP requests would report the machine unreachable.
                pin_neighbor(machine, host)
                program = sys.executable, "-u", stream_instance.__file__
                command = ["ip", "netns", "exec", machine, *program]
                instances[machine] = Program(machine, command, tmp_path / f"{machine}.log")
                stack.callback(instances[machine].discard)
                instances[machine].start()
                for protocol, traffic in itertools.product(PORTS, TRAFFIC):
                    record = {"address": f"{host}:{PORTS[protocol]}"}
                    db.put(f"services/{machine}-{traffic}-{protocol}/1", json.dumps(record))
        options = ["gateway", "--workers=1", f"--listen=127.0.0.1:{GATEWAY_PORT}"]
        environ = {"KVSTORE_ENDPOINTS": cluster.urls[0]}
        gateway = Foreground(options, tmp_path / "gateway.log", environ=environ)
        stack.callback(gateway.discard)
        for instance in instances.values():
            instance.wait_output("Running on", START_SECONDS)
        wait_for("a gateway", lambda: not port_is_free("127.0.0.1", GATEWAY_PORT), START_SECONDS)

        asyncio.run(check_streams(cluster, instances["freezes"]))


def pin_neighbor(machine: str, host: str) -> None:
    link = subprocess.check_output(["ip", "-n", machine, "-json", "link", "show", "eth0"])
    address = json.loads(link)[0]["address"]
    command = ["ip", "neighbor", "add", host, "lladdr", address, "dev", sandbox.BRIDGE]
    subprocess.run(command, check=True)

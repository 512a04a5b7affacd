"""A load generator that measures the request rate of one Python client library.

``python -m bench.client_load CLIENT URL CALL CALLERS SECONDS`` prints a ``ClientRun``. Each run has
its own process, so that no client is affected by another's threads or garbage.
"""

import asyncio
import base64
import http.client
import importlib
import itertools
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from bench.figures import BenchError
from bench.systems import KEYS, VALUE
from kvstore import aconnect, connect

TIMEOUT_SECONDS: Final = 10.0
START_SECONDS_MAX: Final = 30.0


class ClientRun(msgspec.Struct, frozen=True):
    """The result of one run."""

    calls: int
    seconds: float
    cpu_seconds: float
    """CPU time of the client process, across all threads."""

    @property
    def rate(self) -> float:
        """Responses per second."""
        return self.calls / self.seconds


type Get = Callable[[str], Any]
type Put = Callable[[str, bytes], Any]
type Calls = tuple[Get, Put]
"""A client's get and put functions. With asyncio, both return awaitables."""


def _bare(url: str) -> Callable[[], Calls]:
    """Build the baseline client, which sends prebuilt requests and does not parse responses."""
    parts = urlsplit(url)
    head = {"Content-Type": "application/json"}
    value = base64.b64encode(VALUE)
    keys = {_key(number): base64.b64encode(_key(number).encode()) for number in range(KEYS)}

    def make() -> Calls:
        connection = http.client.HTTPConnection(str(parts.hostname), parts.port)

        def post(path: str, body: bytes) -> bytes:
            connection.request("POST", path, body, head)
            return connection.getresponse().read()

        def get(key: str) -> bytes:
            response = post("/v3/kv/range", b'{"key":"%s"}' % keys[key])
            return VALUE if value in response else b""

        def put(key: str, _: bytes) -> None:
            post("/v3/kv/put", b'{"key":"%s","value":"%s"}' % (keys[key], value))

        return get, put

    return make


def _kvstore(url: str) -> Callable[[], Calls]:
    db = connect(url)

    def get(key: str) -> bytes:
        return db.get(key).value  # type: ignore[union-attr]  # the key exists

    return lambda: (get, db.put)


def _etcd3gw(url: str) -> Callable[[], Calls]:
    module = importlib.import_module("etcd3gw")
    parts = urlsplit(url)

    def make() -> Calls:
        # Use one client per thread, because its connections are not thread-safe.
        client = module.Etcd3Client(parts.hostname, parts.port)
        return lambda key: client.get(key)[0], client.put

    return make


async def _kvstore_asyncio(url: str) -> Calls:
    db = aconnect(url)

    async def get(key: str) -> bytes:
        return (await db.get(key)).value  # type: ignore[union-attr]  # the key exists

    return get, db.put


async def _aetcd(url: str) -> Calls:
    parts = urlsplit(url)
    client = importlib.import_module("aetcd").Client(parts.hostname, parts.port)

    async def get(key: str) -> bytes:
        result: bytes = (await client.get(key.encode())).value
        return result

    return get, lambda key, value: client.put(key.encode(), value)


THREADED: Final = {"http.client": _bare, "connect": _kvstore, "etcd3gw": _etcd3gw}
AWAITED: Final = {"aconnect": _kvstore_asyncio, "aetcd": _aetcd}


def _key(number: int) -> str:
    return f"key-{number % KEYS:05}"


def _load_threads(make: Callable[[], Calls], call: str, callers: int, seconds: float) -> ClientRun:
    numbers = itertools.count()
    begin = threading.Barrier(callers + 1)
    counts = [0] * callers
    until = 0.0

    def work(index: int) -> None:
        get, put = make()
        _check(get(_key(index)))
        begin.wait()
        begin.wait()
        while time.monotonic() < until:
            key = _key(next(numbers))
            if call == "get":
                get(key)
            else:
                put(key, VALUE)
            counts[index] += 1

    threads = [threading.Thread(target=work, args=(index,)) for index in range(callers)]
    for thread in threads:
        thread.start()
    begin.wait()
    started, cpu = time.monotonic(), time.process_time()
    until = started + seconds
    begin.wait()
    for thread in threads:
        thread.join()
    return ClientRun(sum(counts), time.monotonic() - started, time.process_time() - cpu)


async def _load_tasks(
    make: Callable[[str], Awaitable[Calls]], url: str, call: str, callers: int, seconds: float
) -> ClientRun:
    numbers = itertools.count()
    get, put = await make(url)
    _check(await get(_key(0)))
    # Open all connections before timing starts.
    await asyncio.gather(*(get(_key(number)) for number in range(callers)))
    started, cpu = time.monotonic(), time.process_time()
    until = started + seconds

    async def work() -> int:
        count = 0
        while time.monotonic() < until:
            key = _key(next(numbers))
            await (get(key) if call == "get" else put(key, VALUE))
            count += 1
        return count

    counts = await asyncio.gather(*(work() for _ in range(callers)))
    return ClientRun(sum(counts), time.monotonic() - started, time.process_time() - cpu)


def _check(value: bytes) -> None:
    if value != VALUE:
        raise BenchError(f"get returned an unexpected value: {value!r}")


def run(client: str, url: str, call: str, callers: int, seconds: float) -> ClientRun:
    """Run a client against a node in a subprocess.

    Raises:
        BenchError: The client failed.
    """
    numbers = (str(callers), str(seconds))
    done = subprocess.run(
        [sys.executable, "-m", "bench.client_load", client, url, call, *numbers],
        capture_output=True,
        timeout=seconds + START_SECONDS_MAX,
        check=False,
    )
    if done.returncode:
        raise BenchError(f"{client}, {call}: {done.stderr.decode(errors='replace')[-2000:]}")
    return msgspec.json.decode(done.stdout, type=ClientRun)


def main(arguments: Sequence[str]) -> None:
    """Run one workload and print the result as JSON."""
    client, url, call, callers, seconds = arguments
    if client in THREADED:
        result = _load_threads(THREADED[client](url), call, int(callers), float(seconds))
    else:
        result = asyncio.run(_load_tasks(AWAITED[client], url, call, int(callers), float(seconds)))
    sys.stdout.buffer.write(msgspec.json.encode(result))
    sys.stdout.flush()


if __name__ == "__main__":
    main(sys.argv[1:])

"""Write downtime after the leader is killed. Takes about a minute.

Both systems run three nodes with the same timeouts. The leader receives SIGKILL, and a client sends
puts to the two other nodes until one is acknowledged.
"""

import base64
import contextlib
import itertools
import os
import signal
import statistics
import time
from collections import defaultdict
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final

import msgspec

from bench.comparison import ETCD, ratio_goal
from bench.figures import BenchError, Goal, Section, Table
from bench.growth import post, running, section
from bench.parts import Options, say
from bench.systems import System, etcd, ours

KILLS_PER_ROUND: Final = 2
HEARTBEAT_MS: Final = 100
ELECTION_MS: Final = 1_000
PUT_EVERY_SECONDS: Final = 0.02
"""Puts alternate between the nodes and do not wait for each other. A put accepted without a leader
may never get a response, and waiting for it would distort the measurement.
"""
PUT_SECONDS_MAX: Final = 1.0
PUTS_AT_A_TIME_MAX: Final = 64
PAUSE_SECONDS: Final = 0.005
CALL_SECONDS_MAX: Final = 10.0
FAILOVER_SECONDS_MAX: Final = 60.0
SETTLE_SECONDS: Final = 1.0
"""Pause between the killed node's recovery and the next kill: about ten heartbeats."""
KEY: Final = b"failover"

TEXT: Final = """\
The nodes are idle, with a {heartbeat} ms heartbeat and a {election} ms election timeout. After the
leader acknowledges a put, it receives SIGKILL. A client then sends a put every {every:.0f} ms to
the other nodes, until one is acknowledged. Each system's leader is killed {kills} times.

kvstore's followers start an election soon after their connection to the leader closes. If none
closes, because the leader's machine lost power or its network, they wait one to two election
timeouts, as etcd's followers do here."""


class Failover(msgspec.Struct, frozen=True, kw_only=True):
    """The result of killing one leader."""

    seconds: float
    """Time from the signal to the next acknowledged put."""
    kept: bool
    """Whether the put acknowledged before the kill survived."""


def measure(options: Options, base_dir: Path) -> Section:
    """Kill each system's leader several times per round.

    Raises:
        BenchError: A system did not recover.
    """
    kills = KILLS_PER_ROUND * options.rounds
    flags = [f"--heartbeat-interval={HEARTBEAT_MS}", f"--election-timeout={ELECTION_MS}"]
    systems = [ours(extra=flags), etcd(extra=flags)]
    results: dict[str, list[Failover]] = defaultdict(list)
    with contextlib.ExitStack() as stack:
        for system in systems:
            stack.enter_context(running(system, base_dir))
        for number in range(kills):
            for system in systems if number % 2 == 0 else systems[::-1]:
                one = _fail_over(system, number, is_last=number == kills - 1)
                results[system.name].append(one)
                lost = "" if one.kept else ", AND THE PREVIOUS WRITE WAS LOST"
                say(f"failover: kill {number + 1}: {system.name}: {one.seconds:.2f} s{lost}")
    text = TEXT.format(
        heartbeat=HEARTBEAT_MS,
        election=ELECTION_MS,
        every=PUT_EVERY_SECONDS * 1000,
        kills=kills,
    )
    versions = [system.version for system in systems]
    return section("failover", "Failover", text, versions, [_table(results)], _goals(results))


def _fail_over(system: System, number: int, *, is_last: bool) -> Failover:
    """Kill the leader, write to another node, and restart the leader unless ``is_last``."""
    position = system.leader()
    before = b"before-%d" % number
    post(system.urls[position], "/v3/kv/put", _put(KEY + b"/before", before), CALL_SECONDS_MAX)
    others = [url for each, url in enumerate(system.urls) if each != position]
    start = time.monotonic()
    os.kill(system.pids[position], signal.SIGKILL)
    acknowledged = _put_somewhere(system.name, others)
    after = b"after-%d" % number
    post(others[0], "/v3/kv/put", _put(KEY + b"/after", after), CALL_SECONDS_MAX)
    kept = _get(others[0], KEY + b"/before", serializable=False) == before
    if not is_last:
        _restart_node(system, position, after)
    return Failover(seconds=acknowledged - start, kept=kept)


def _put_somewhere(name: str, urls: list[str]) -> float:
    """Send puts until one is acknowledged, and return the monotonic time of the response."""
    deadline = time.monotonic() + FAILOVER_SECONDS_MAX
    waiting: set[Future[float | None]] = set()
    turns = itertools.cycle(urls)
    with ThreadPoolExecutor(PUTS_AT_A_TIME_MAX) as threads:
        while time.monotonic() < deadline:
            if len(waiting) < PUTS_AT_A_TIME_MAX:
                waiting.add(threads.submit(_try_put, next(turns)))
            time.sleep(PUT_EVERY_SECONDS)
            ended = {each for each in waiting if each.done()}
            waiting -= ended
            acknowledged = [at for each in ended if (at := each.result()) is not None]
            if acknowledged:
                return min(acknowledged)
    raise BenchError(f"{name} accepted no write for {FAILOVER_SECONDS_MAX:.0f} s after the kill")


def _try_put(url: str) -> float | None:
    """Return the time at which a put was acknowledged, or None if it failed."""
    try:
        post(url, "/v3/kv/put", _put(KEY + b"/between", b"1"), PUT_SECONDS_MAX)
    except OSError, BenchError:
        return None
    return time.monotonic()


def _restart_node(system: System, position: int, value: bytes) -> None:
    """Restart the killed node and wait until it has caught up."""
    system.restart(position)
    deadline = time.monotonic() + FAILOVER_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            if _get(system.urls[position], KEY + b"/after", serializable=True) == value:
                system.wait_ready()
                time.sleep(SETTLE_SECONDS)
                return
        except OSError, BenchError:
            system.check_alive()
        time.sleep(PAUSE_SECONDS)
    raise BenchError(f"{system.name}: the restarted node did not catch up")


def _put(key: bytes, value: bytes) -> bytes:
    return msgspec.json.encode({"key": key, "value": value})


def _get(url: str, key: bytes, *, serializable: bool) -> bytes:
    """Return a key's value, or b"" if the key does not exist."""
    body = msgspec.json.encode({"key": key, "serializable": serializable})
    kvs = post(url, "/v3/kv/range", body, CALL_SECONDS_MAX).get("kvs", [])
    return base64.b64decode(kvs[0]["value"]) if kvs else b""


def _table(results: dict[str, list[Failover]]) -> Table:
    runs = list(results.values())
    rows = [
        ["median, s", *(f"{_median(each):.2f}" for each in runs)],
        ["shortest, s", *(f"{min(one.seconds for one in each):.2f}" for each in runs)],
        ["longest, s", *(f"{max(one.seconds for one in each):.2f}" for each in runs)],
        ["acknowledged writes lost", *(str(_lost(each)) for each in runs)],
    ]
    return Table(header=["leader SIGKILL to next write", *results], rows=rows)


def _median(failovers: list[Failover]) -> float:
    return statistics.median(one.seconds for one in failovers)


def _lost(failovers: list[Failover]) -> int:
    return sum(not one.kept for one in failovers)


def _goals(results: dict[str, list[Failover]]) -> list[Goal]:
    own, peer = _median(results["kvstore"]), _median(results["etcd"])
    lost = _lost(results["kvstore"])
    return [
        ratio_goal("leader SIGKILL to next write", own / peer, ETCD),
        Goal(
            what="writes acknowledged before the leader was killed",
            wanted="none lost",
            result="none lost" if not lost else f"{lost} lost",
            met=not lost,
        ),
    ]

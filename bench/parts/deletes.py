"""How long other writes wait while a large prefix is deleted. Takes about two minutes."""

import json
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Final

from bench.figures import BenchError, Section, Table
from bench.filling import fill
from bench.growth import both, goal_of_ratio, post, running, section
from bench.parts import Options, say
from bench.processes import wait_quiet
from bench.systems import System

KEYS: Final = 100_000
KEYS_QUICK: Final = 5_000
CALL_SECONDS_MAX: Final = 60.0
RATIO_MAX: Final = 1.0
_PUT: Final = b'{"key":"%s"}' % b64encode(b"probe")
_DELETE: Final = b'{"key":"%s","range_end":"%s"}' % (b64encode(b"key-"), b64encode(b"key."))

TEXT: Final = """\
Three nodes hold {keys:,} keys (32-byte keys, 128-byte values), which were written in transactions
of 100 and not in key order. One request deletes them all, while another client sends puts to the
same node, one at a time. The stall is the slowest of those puts. The table shows {rounds} rounds
that alternate between the systems."""


def measure(options: Options, base_dir: Path) -> Section:
    """Fill and empty both systems in turn.

    Raises:
        BenchError: A node failed.
    """
    keys = KEYS_QUICK if options.quick else KEYS
    systems = both(nodes=3)
    stalls: dict[str, list[float]] = {system.name: [] for system in systems}
    for number in range(options.rounds):
        for system in systems if number % 2 == 0 else systems[::-1]:
            with running(system, base_dir):
                fill(system.urls[0], range(keys))
                wait_quiet(system.pids)
                stalls[system.name].append(_stall_milliseconds(system, keys))
            say(f"deletes: {system.name}: {stalls[system.name][-1]:.0f} ms")
    table = Table(
        header=["system", "median stall, ms", "shortest", "longest"],
        rows=[
            [name, *(f"{pick(each):.0f}" for pick in (median, min, max))]
            for name, each in stalls.items()
        ],
    )
    goal = goal_of_ratio(
        f"the stall of other writes while {keys:,} keys are deleted",
        "at most etcd's",
        median(stalls["kvstore"]),
        median(stalls["etcd"]),
        RATIO_MAX,
    )
    text = TEXT.format(keys=keys, rounds=options.rounds)
    return section("deletes", "Deleting a large prefix", text, systems, [table], [], [goal])


def _stall_milliseconds(system: System, keys: int) -> float:
    """Delete the keys, and return the latency of the slowest put during that."""
    url = system.urls[0]
    with ThreadPoolExecutor(1) as thread:
        deletion = thread.submit(post, url, "/v3/kv/deleterange", _DELETE, CALL_SECONDS_MAX)
        seconds, is_done = 0.0, False
        while not is_done:
            is_done = deletion.done()
            start = time.monotonic()
            post(url, "/v3/kv/put", _PUT, CALL_SECONDS_MAX)
            seconds = max(seconds, time.monotonic() - start)
    response = deletion.result()
    if int(response.get("deleted", 0)) != keys:
        raise BenchError(f"{system.name} did not delete {keys:,} keys: {json.dumps(response)}")
    return seconds * 1000

"""Memory after the same writes, beside the previous release and etcd. Takes about a minute."""

import base64
from collections.abc import Iterator
from pathlib import Path
from statistics import mean
from typing import Final

from bench.comparison import ETCD, Comparison
from bench.figures import BenchError, Section
from bench.filling import key_of, send_all
from bench.growth import post, running, section
from bench.parts import Options, say
from bench.processes import memory, wait_quiet
from bench.systems import System, etcd, ours, previous

VERSIONS: Final = 100_000
VERSIONS_QUICK: Final = 2_000
KEYS: Final = 1_000
VALUE_BYTES: Final = 256
CONNECTIONS: Final = 64
CALL_SECONDS_MAX: Final = 30.0

TEXT: Final = """\
In a single run, each cluster receives the same {versions:,} puts over {connections} HTTP/JSON
connections to its first node. They write {keys:,} keys with values of {value_bytes} bytes, and
nothing is compacted. Memory is the mean of the three nodes, once they are idle at the same
revision. etcd's includes the touched pages of its mapped file."""


def measure(options: Options, base_dir: Path) -> Section:
    """Measure the systems while they are empty, and after a fixed number of puts.

    Raises:
        BenchError: A system did not start, or a put failed.
    """
    versions = VERSIONS_QUICK if options.quick else VERSIONS
    systems = [ours(), previous(), etcd()]
    sizes = Comparison()
    for system in systems:
        with running(system, base_dir):
            sizes.add("no data", system.name, _mebibytes_per_node(system, versions=0))
            send_all(system.urls[0], "/v3/kv/put", _puts(versions), CONNECTIONS)
            sizes.add(f"{versions:,} versions", system.name, _mebibytes_per_node(system, versions))
        say(f"history: measured {system.name}")
    goals = [sizes.at_most(f"memory per node with {row}", [row], ETCD, 1) for row in sizes.rows]
    table = sizes.table("MiB per node", ".0f")
    text = TEXT.format(
        versions=versions, connections=CONNECTIONS, keys=KEYS, value_bytes=VALUE_BYTES
    )
    peers = [system.version for system in systems]
    return section("history", "Memory with equal data", text, peers, [table], goals)


def _puts(count: int) -> Iterator[bytes]:
    for number in range(count):
        key = base64.b64encode(key_of(number % KEYS))
        value = base64.b64encode(b"%0*d" % (VALUE_BYTES, number))
        yield b'{"key":"%s","value":"%s"}' % (key, value)


def _mebibytes_per_node(system: System, versions: int) -> float:
    """Return the mean resident size, after checking that each node has exactly these versions."""
    for url in system.urls:
        response = post(url, "/v3/kv/range", b'{"key":"AA=="}', CALL_SECONDS_MAX)
        stored = int(response["header"]["revision"]) - 1
        if stored != versions:
            raise BenchError(f"{url} has {stored:,} versions instead of {versions:,}")
    wait_quiet(system.pids)
    return mean(memory(pid).resident for pid in system.pids) / 2**20

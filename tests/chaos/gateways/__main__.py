"""``make gateway-chaos MINUTES=n``: send requests through gateways while processes fail."""

import argparse
import random
import sys
import threading
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from tests.chaos import runs
from tests.chaos.gateways import planted
from tests.chaos.gateways.backend import STAYED
from tests.chaos.gateways.freshness import check_freshness, sample_until, write_until
from tests.chaos.gateways.load import Call, call_until
from tests.chaos.gateways.outcomes import Outage, check_arrivals, describe_call, has_cause
from tests.chaos.gateways.world import Server, World
from tests.chaos.journal import read
from tests.chaos.members import TRACEBACK, hold
from tests.chaos.nemesis import run_nemesis
from tests.chaos.report import say

CLIENTS: Final = 12
WITHOUT_STORES_SECONDS: Final = 5.0
SHOWN_MAX: Final = 10


def _check_calls(directory: Path, calls: Sequence[Call], outages: Sequence[Outage]) -> None:
    """Check each call against the recorded outages."""
    counts = Counter(f"{call.outcome} {call.status or ''}" for call in calls)
    say("\n".join(f"{count:>8}  {what}" for what, count in sorted(counts.items())))
    failures = [describe_call(call, outages) for call in calls if not has_cause(call, outages)]
    assert not failures, "\n".join(
        [f"{len(failures)} calls failed without a cause", *failures[:SHOWN_MAX]]
    )
    seen = Counter(read(directory, tuple[str, str]))
    check_arrivals(calls, seen)
    undrained = [gateway for what, gateway in seen if what == STAYED]
    assert not undrained, f"these gateways did not drain a departing backend: {undrained}"
    for log in directory.glob("*.log"):
        assert TRACEBACK not in log.read_text(errors="replace"), f"{log} has a traceback"


def _inject_faults(world: World, rng: random.Random, seconds: float) -> None:
    """Inject each store fault alone, so that every run has it, and then random faults."""
    for fault in world.store_faults:
        say(f"{'':8}  {fault.name}")
        with fault.block():
            pass
        world.settle()
    run_nemesis([*world.faults, *world.store_faults], world.settle, rng, seconds)


def _run(options: argparse.Namespace, directory: Path) -> None:
    rng = random.Random(options.seed)
    world = World(directory, rng, options.planted)
    world.settle()
    ports = {gateway.name: gateway.port for gateway in world.gateways}
    over = threading.Event()
    with ThreadPoolExecutor(CLIENTS + 1 + len(ports)) as threads:
        writing = threads.submit(write_until, over, world.urls)
        sampling = [
            threads.submit(sample_until, over, gateway.name, gateway.port, gateway.metrics_port)
            for gateway in world.gateways
        ]
        working = [
            threads.submit(call_until, over, number, ports, options.seed)
            for number in range(CLIENTS)
        ]
        try:
            _inject_faults(world, rng, options.minutes * 60)
            # Both gateways must start and keep serving without the store.
            for member in world.stores.members:
                member.discard()
            for gateway in world.gateways:
                with world.stopped([gateway], Server.kill_all):
                    pass
            hold(rng, WITHOUT_STORES_SECONDS, WITHOUT_STORES_SECONDS)
        finally:
            over.set()
    writes, samples = writing.result(), [it for each in sampling for it in each.result()]
    stale = sum(sample.is_stale for sample in samples)
    say(f"{len(writes):>8}  route changes\n{len(samples):>8}  freshness samples, {stale} stale")
    check_freshness(writes, samples, world.outages)
    _check_calls(directory, [call for calls in working for call in calls.result()], world.outages)


def main(arguments: Sequence[str]) -> int:
    """Return 0 if the gateway upheld its guarantees, otherwise 1."""
    parser = runs.new_parser("make gateway-chaos", __doc__)
    help_text = "plant this bug in the gateways; the run must fail"
    parser.add_argument("--planted", choices=sorted(planted.FAULTS), default="", help=help_text)
    options = parser.parse_args(arguments)
    fault = f" ARGS='--planted {options.planted}'" if options.planted else ""
    command = f"make gateway-chaos MINUTES={options.minutes:g} SEED={options.seed}{fault}"
    return runs.lead("tests.chaos.gateways", options, arguments, command, partial(_run, options))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

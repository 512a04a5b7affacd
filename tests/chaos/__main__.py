"""``make chaos MINUTES=n``: inject faults into a real cluster under a mixed workload."""

import argparse
import contextlib
import random
import shlex
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from tests.chaos import go_client, runs, sandbox
from tests.chaos.faults import FAULTS, Fault
from tests.chaos.members import World
from tests.chaos.report import Report, say
from tests.chaos.rounds import Round, draw
from tests.checking.history import History


def _supported_faults(substring: str) -> list[Fault]:
    """Return the faults whose name contains a substring and that this machine supports."""
    chosen = [fault for fault in FAULTS if substring in fault.name]
    possible = [fault for fault in chosen if fault.is_possible()]
    for fault in chosen:
        if fault not in possible:
            say(f"skipping {fault.name}: this machine does not allow the required namespaces")
    return possible


def _run(options: argparse.Namespace, directory: Path) -> None:
    """Run rounds until the time is up or one fails."""
    report = Report()
    drawn = draw(_supported_faults(options.faults), random.Random(options.seed))
    world = World(directory, options.nodes, options.seed, has_replica=options.replica)
    if options.planted:
        for member in world.all_members:
            member.tampering["CHAOS_PLANTED"] = options.planted
    try:
        world.start()
        while not report.rounds or report.seconds < options.minutes * 60:
            one = Round(world, report.rounds + 1, options.seed, report)
            try:
                one.run(next(drawn), options.go_program)
            except BaseException:
                _save_history(one.history, directory / "history.json")
                raise
    finally:
        world.keep_small_disks()
        say(report.table(world.notes))
        say(report.summary())


def _save_history(history: History, path: Path) -> None:
    """Save the history for debugging, one line per call or watch."""
    truth = {str(at): events for at, events in history.truth.items()}
    rows = [*history.operations, *history.watches, truth]
    path.write_bytes(msgspec.json.Encoder().encode_lines(rows))


def main(arguments: Sequence[str]) -> int:
    """Return 0 if no violation was found, otherwise 1."""
    parser = runs.new_parser("make chaos", __doc__)
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=3)
    parser.add_argument("--replica", action="store_true", help="add a read replica to the nodes")
    parser.add_argument("--faults", default="", help="only inject faults whose name contains this")
    parser.add_argument("--no-go-client", action="store_true", help="run without etcd's Go client")
    parser.add_argument("--go-program", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--planted", choices=["early-deadline"], help="plant a bug in the members")
    options = parser.parse_args(arguments)
    if not any(options.faults in fault.name for fault in FAULTS):
        parser.error(f"--faults: no match; choose from {', '.join(fault.name for fault in FAULTS)}")
    command = f"make chaos MINUTES={options.minutes:g} NODES={options.nodes} SEED={options.seed}"
    if options.faults:
        command += f" FAULTS={shlex.quote(options.faults)}"
    extra = [f"--planted={options.planted}"] * bool(options.planted)
    extra += ["--replica"] * options.replica
    if extra:
        command += f" ARGS={shlex.quote(' '.join(extra))}"
    with contextlib.ExitStack() as stack:
        if not (sandbox.is_led() or options.no_go_client):
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="chaos-go"))
            if program := go_client.build(Path(directory)):
                arguments = [*arguments, f"--go-program={program}"]
        return runs.lead("tests.chaos", options, arguments, command, partial(_run, options))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

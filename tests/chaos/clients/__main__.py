"""``make client-chaos MINUTES=n``: run the sync and async clients while members fail."""

import argparse
import contextlib
import random
import signal
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from kvstore.client import Client, prefix_end
from tests.chaos import runs
from tests.chaos.clients import planted
from tests.chaos.clients.guarantees import CHECKS, STALE_SECONDS_MAX, IndexedHistory
from tests.chaos.clients.observers import END, SERVICE
from tests.chaos.clients.records import Evidence, Line
from tests.chaos.clients.workers import TTL_SECONDS
from tests.chaos.journal import read
from tests.chaos.members import World, hold
from tests.chaos.nemesis import Fault, run_nemesis
from tests.chaos.recording import RemoteClients, Watcher, everything
from tests.chaos.relay import HEALTHY, NetworkConditions, Relay, between
from tests.chaos.report import say
from tests.e2e.processes import Program, start_all, wait_for

PROGRAMS: Final = (("threads", 1.0), ("asyncio", 3.0), ("threads", 10.0), ("asyncio", 1.0))
"""The client flavor and timeout, in seconds, of each program."""
FINISH_SECONDS: Final = 60.0
OUTAGE_SECONDS: Final = (STALE_SECONDS_MAX + 5, STALE_SECONDS_MAX + 7)
"""Long enough for the other members to elect a leader, and then for a stale mirror to be caught."""


def _urls(world: World) -> list[str]:
    return [member.client_url for member in world.members]


def _outages(world: World, rng: random.Random) -> list[Fault]:
    """Return the faults that close no connection. After a killed leader they cost the quorum.

    Each ends before the next fault begins, because finding the leader needs one.
    """

    @contextlib.contextmanager
    def partition() -> Iterator[None]:
        world.learn_names()
        victim = [rng.choice(world.members).name]
        paths = between(world.names, victim) + between(victim, world.names)
        world.wires.order(Relay.set, paths, NetworkConditions(blocked=True))
        hold(rng, *OUTAGE_SECONDS)
        world.wires.order(Relay.set, paths, HEALTHY)
        yield

    @contextlib.contextmanager
    def freeze() -> Iterator[None]:
        victim = rng.choice([member for member in world.members if member.is_running])
        victim.pause()
        hold(rng, *OUTAGE_SECONDS)
        victim.resume()
        yield

    return [Fault("member partitioned", 0.35, partition), Fault("member frozen", 0.2, freeze)]


def _faults(world: World, programs: Sequence[Program], rng: random.Random) -> list[Fault]:
    @contextlib.contextmanager
    def kill_leader() -> Iterator[None]:
        world.leader().kill()
        yield

    @contextlib.contextmanager
    def kill_program() -> Iterator[None]:
        victim = rng.choice(programs)
        victim.kill()
        yield
        victim.start()

    @contextlib.contextmanager
    def pause_programs() -> Iterator[None]:
        victims = rng.sample([program for program in programs if program.is_running], 2)
        for victim in victims:
            victim.pause()
        yield
        # Pause for longer than the lock TTL, so that another program takes over the locks.
        hold(rng, TTL_SECONDS, TTL_SECONDS)
        for victim in victims:
            if victim.is_running:
                victim.resume()

    return [
        Fault("leader killed", 0.7, kill_leader),
        Fault("two programs paused", 0.6, pause_programs),
        Fault("program killed", 0.2, kill_program),
        *_outages(world, rng),
    ]


def _finish(world: World, programs: Sequence[Program]) -> IndexedHistory:
    """Stop all programs and read the store's history."""
    service = f"services/{SERVICE}/".encode()
    with Client(_urls(world)) as client:

        def are_listed(names: set[str]) -> bool:
            records = client.get(service, prefix_end(service)).kvs
            return {kv.key.decode().split("/")[-1].rpartition(".")[0] for kv in records} == names

        names = {f"{program.name}{program.pid}" for program in programs}
        wait_for(f"the registered programs are {names}", partial(are_listed, names), FINISH_SECONDS)
        for program in programs:
            program.send_signal(signal.SIGTERM)
        wait_for("all programs have finished", partial(are_listed, set()), FINISH_SECONDS)
        header = client.put(END, "the end").header
    assert header is not None, "the response has no header"
    last = header.revision

    def have_ended() -> bool:
        return not any(program.is_running for program in programs)

    wait_for("all watches and mirrors have seen the end marker", have_ended, FINISH_SECONDS)
    for program in programs:
        assert program.wait_end() == 0, f"{program.name} failed:\n{program.log()}"
    clients = RemoteClients(_urls(world), 0, random.Random(last))
    watcher = Watcher(clients, everything(1))
    watcher.wait_seen(last)
    watcher.stop()
    clients.close()
    return IndexedHistory(
        {revision: events for revision, (_, events) in watcher.events_by_revision().items()}
    )


def _run(options: argparse.Namespace, directory: Path) -> None:
    rng = random.Random(options.seed)
    (directory / "members").mkdir()
    world = World(directory / "members", 3, options.seed)
    start_members = partial(start_all, world.members)
    start_members()
    world.learn_names()
    programs = []
    for number, (shell, seconds) in enumerate(PROGRAMS):
        # Give restarting members CPU priority over the programs.
        command = ["nice", "-n", "5", sys.executable, "-m", "tests.chaos.clients.program"]
        urls = ",".join(rng.sample(_urls(world), world.size))
        command += [options.planted, shell, str(directory), urls, str(seconds)]
        command.append(f"{options.seed} {number}")
        programs.append(Program(shell, command, directory / f"{shell}{number}.log"))
        programs[-1].start()
    run_nemesis(_faults(world, programs, rng), start_members, rng, options.minutes * 60)
    truth = _finish(world, programs)
    evidence = Evidence(read(directory, Line))
    counts = Counter(f"{call.what}: {call.outcome}" for call in evidence.calls.values())
    counts["changes seen by watches"] = sum(len(watch.changes) for watch in evidence.watches)
    counts["mirror and list states"] = len(evidence.states)
    counts["mirror samples"] = len(evidence.samples)
    counts["mirror samples that reported an error"] = sum(
        each.has_error for each in evidence.samples
    )
    say("\n".join(f"{count:>8}  {what}" for what, count in sorted(counts.items())))
    for check in CHECKS:
        check(evidence, truth)


def main(arguments: Sequence[str]) -> int:
    """Return 0 if the client upheld its guarantees, otherwise 1."""
    parser = runs.new_parser("make client-chaos", __doc__)
    help_text = "plant this bug in the client; the run must fail"
    parser.add_argument("--planted", choices=sorted(planted.FAULTS), default="", help=help_text)
    options = parser.parse_args(arguments)
    fault = f" ARGS='--planted {options.planted}'" if options.planted else ""
    command = f"make client-chaos MINUTES={options.minutes:g} SEED={options.seed}{fault}"
    return runs.lead("tests.chaos.clients", options, arguments, command, partial(_run, options))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""``python -m bench``: run the benchmarks, save their results and write RESULTS.md."""

import importlib
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from pathlib import Path
from types import FrameType
from typing import Final

import click

from bench import plots, report
from bench.figures import BenchError, Section, load, save
from bench.parts import Options, say
from kvstore.errors import KvstoreError

HERE: Final = Path(__file__).parent
PAGE: Final = HERE / "RESULTS.md"
PARTS: Final = {
    "rest": "REST requests beside etcd and Consul, and 10,000 clients that wait for a change",
    "rest_fleet": "one shared change for 10,000 clients or more, beside etcd and Consul",
    "run_fleet": "how many instances of kvstore run outlast a shared change and a rolling restart",
    "peers": "synced writes and reads beside etcd, ZooKeeper and NATS, with their Go clients",
    "agent": "5,000 blocking queries that wait for a change at one Consul agent",
    "secure": "throughput and a light client's p99 over gRPC with TLS and authentication",
    "throughput": "requests per second over HTTP/JSON and gRPC, at 1 to 256 connections",
    "encryption": "puts per second with and without encryption at rest",
    "latency": "put latency at a fixed rate (open loop)",
    "watch": "event rate, delay and CPU cost with 1,000 watchers",
    "leases": "keep-alives per second with 10,000 leases",
    "fleet": "8,000 clients with leases and watches through starts, a failover and restarts",
    "confirm": "time for a change to reach 1,000 instances and be confirmed",
    "status": "CPU time to list one service in a fleet of 1,000 and of 10,000",
    "replicas": "the leader's CPU per put with 10,000 watchers on two read replicas",
    "history": "memory of three nodes, empty and after the same 100,000 puts",
    "memory": "memory, restart time and snapshot stalls with a million keys",
    "gigabytes": "restart, disk writes, backup and catching up with 1 to 8 GB (needs 16 GB of RAM)",
    "revisions": "memory growth over ten million revisions with compaction",
    "curves": "CPU per put as keys, watchers, leases and connections grow",
    "kubernetes": "a Kubernetes workload on one and three nodes",
    "lists": "page latency as a list grows",
    "deletes": "the stall of other writes while 100,000 keys are deleted",
    "failover": "time from killing the leader to the next write",
    "startup": "startup time of the server and the CLI",
    "clients": "request rates of Python clients: kvstore, etcd3gw, aetcd and http.client",
    "gateway": "requests through the gateway, nginx, HAProxy, Traefik and Envoy",
}
SELECTIVE: Final = ("throughput", "secure")
"""Parts whose workloads can be filtered with --only and --match."""

QUICK_ROUNDS: Final = 1
QUICK_SECONDS: Final = 1


@click.command(
    epilog="Running all parts takes an hour or more, or a few minutes with --quick. "
    "Requires wrk, h2load, Go 1.27, Java 25 and Maven 3.10. "
    "The REST parts use the consul in PATH, or install it with micromamba or conda."
)
@click.argument("parts", nargs=-1, metavar="[PART]...")
@click.option("--quick", is_flag=True, help="Run a short smoke test and save no results.")
@click.option(
    "--rounds",
    type=click.IntRange(1, 100),
    default=7,
    show_default=True,
    help="Number of rounds; each round runs every system once.",
)
@click.option(
    "--seconds",
    type=click.IntRange(1, 60),
    default=2,
    show_default=True,
    help="Duration of each steady-load run.",
)
@click.option(
    "--only",
    type=click.Choice(["kvstore", "etcd"]),
    help=f"Run only this system ({', '.join(SELECTIVE)}). Saves no results.",
)
@click.option(
    "--match",
    default="",
    help=f"Run only workloads whose title contains this string ({', '.join(SELECTIVE)}), "
    "such as 'gRPC put'. Saves no results.",
)
@click.option("--page", is_flag=True, help="Regenerate RESULTS.md and the plots without measuring.")
@click.option("--list", "list_parts", is_flag=True, help="List the parts and exit.")
def main(
    parts: tuple[str, ...],
    rounds: int,
    seconds: int,
    only: str | None,
    match: str,
    *,
    quick: bool,
    page: bool,
    list_parts: bool,
) -> None:
    """Compare kvstore with etcd 3.7. Runs the given PARTs, or all of them."""
    if list_parts:
        for name, title in PARTS.items():
            print(f"{name:<12} {title}")
        return
    if page:
        write_page()
        return
    chosen = _choose(parts, selective=bool(only or match))
    options = Options(
        rounds=QUICK_ROUNDS if quick else rounds,
        seconds=QUICK_SECONDS if quick else seconds,
        quick=quick,
    )
    keep = not (quick or only or match)
    signal.signal(signal.SIGTERM, _interrupt)
    failed = []
    for name in chosen:
        say(f"== {name}: {PARTS[name]}")
        started_at = time.monotonic()
        failure = _measure(name, options, only or "", match, keep=keep)
        if failure:
            failed.append(name)
            print(f"error: {name}: {failure}", file=sys.stderr, flush=True)
        say(f"   {name} took {time.monotonic() - started_at:.0f} s\n")
    if keep and len(failed) < len(chosen):
        write_page()
    if failed:
        raise BenchError(f"failed (see above): {', '.join(failed)}; the other parts succeeded")


def _choose(names: Sequence[str], *, selective: bool) -> list[str]:
    """Return the parts to run, in report order."""
    unknown = [name for name in names if name not in PARTS]
    if unknown:
        raise click.UsageError(f"unknown part {', '.join(unknown)}; choose from {', '.join(PARTS)}")
    if selective and not set(names) <= set(SELECTIVE):
        raise click.UsageError(f"--only and --match apply only to {', '.join(SELECTIVE)}")
    default = SELECTIVE[:1] if selective else PARTS
    return [name for name in PARTS if name in (names or default)]


def _measure(name: str, options: Options, only: str, match: str, *, keep: bool) -> str:
    """Run, print and save one part. Return an error message, or "" on success.

    Any exception is caught, so that one failure does not discard hours of other results.
    """
    # Avoid /tmp, which may be a tmpfs: syncs must reach a disk.
    raw = HERE / ".run"
    raw.mkdir(parents=True, exist_ok=True)
    base_dir = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=raw))
    try:
        module = importlib.import_module(f"bench.parts.{name}")
        choice = {"only": only, "match": match} if name in SELECTIVE else {}
        section: Section = module.measure(options, base_dir, **choice)
        if section.part != name:
            return f"the module returned results for {section.part!r}"
        print("\n" + "\n".join([*report.chapter(section), *report.targets([section])]), flush=True)
        if keep:
            save(section)
    except KvstoreError as error:
        return str(error)
    except Exception:  # noqa: BLE001
        return traceback.format_exc()
    finally:
        shutil.rmtree(base_dir, ignore_errors=True)
    return ""


def write_page() -> None:
    """Write RESULTS.md and draw the plots from the saved results.

    Raises:
        BenchError: There are no results, or a result file cannot be read.
    """
    saved = {name: load(name) for name in PARTS}
    sections = [section for section in saved.values() if section is not None]
    if not sections:
        raise BenchError("nothing has been measured yet: run make bench")
    missing = [name for name, section in saved.items() if section is None]
    PAGE.write_text(report.page(sections, missing))
    say(f"wrote {PAGE.relative_to(HERE.parent)}")
    if not plots.can_draw():
        say("skipped the plots: matplotlib is not installed (run make bench ARGS=--page)")
        return
    drawn = plots.draw_all(figure for section in sections for figure in section.figures)
    say(f"drew {len(drawn)} plots in {plots.PLOTS_DIR.relative_to(HERE.parent)}")


def _interrupt(number: int, frame: FrameType | None) -> None:
    """Treat SIGTERM like Ctrl-C, so that the clusters are stopped."""
    del number, frame
    raise KeyboardInterrupt


if __name__ == "__main__":
    try:
        main()
    except KvstoreError as failure:
        print(f"error: {failure}", file=sys.stderr)
        sys.exit(1)

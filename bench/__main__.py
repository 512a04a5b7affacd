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

from bench import report
from bench.figures import BenchError, Section, load, save
from bench.parts import Options, say
from kvstore.errors import KvstoreError

HERE: Final = Path(__file__).parent
PAGE: Final = HERE / "RESULTS.md"
PARTS: Final = {
    "rest": "REST requests beside etcd and Consul",
    "rest_fleet": "a shared change and a rolling restart under 10,000 REST clients",
    "run_fleet": "changes, restarts, a pause and an overload under 5,000 instances of kvstore run",
    "peers": "synced writes and reads beside etcd, ZooKeeper and NATS, with their Go clients",
    "calls": "CPU time of small gRPC calls beside the previous release and etcd",
    "kubernetes": "Kubernetes' load beside the previous release and etcd",
    "start": "CPU time of commands and memory of kvstore run beside the previous release",
    "history": "memory of three nodes, empty and after the same 100,000 puts",
    "failover": "time from killing the leader to the next write",
    "gateway": "requests through the gateway, nginx, HAProxy and Traefik",
}

QUICK_ROUNDS: Final = 1
QUICK_SECONDS: Final = 1


@click.command(
    epilog="Running all parts takes about 40 minutes, or 5 with --quick. "
    "Requires wrk, nginx, etcdctl, Go 1.27, Java 25 and Maven 3.10. "
    "HAProxy and Traefik are measured if they are in PATH. "
    "The REST part uses the consul in PATH, or installs it with micromamba or conda."
)
@click.argument("parts", nargs=-1, metavar="[PART]...")
@click.option("--quick", is_flag=True, help="Run a short smoke test and save no results.")
@click.option(
    "--rounds",
    type=click.IntRange(1, 100),
    default=3,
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
    "--fleet-percent",
    type=click.IntRange(10, 100),
    default=100,
    show_default=True,
    help="Scale down the fleets, for a machine that cannot hold them.",
)
@click.option("--page", is_flag=True, help="Regenerate RESULTS.md without measuring.")
@click.option("--list", "list_parts", is_flag=True, help="List the parts and exit.")
def main(
    parts: tuple[str, ...],
    rounds: int,
    seconds: int,
    fleet_percent: int,
    *,
    quick: bool,
    page: bool,
    list_parts: bool,
) -> None:
    """Compare kvstore with other systems. Runs the given PARTs, or all of them."""
    if list_parts:
        for name, title in PARTS.items():
            print(f"{name:<12} {title}")
        return
    if page:
        write_page()
        return
    chosen = _choose(parts)
    options = Options(
        rounds=QUICK_ROUNDS if quick else rounds,
        seconds=QUICK_SECONDS if quick else seconds,
        quick=quick,
        fleet_percent=fleet_percent,
    )
    keep = not quick
    signal.signal(signal.SIGTERM, _interrupt)
    failed = []
    for name in chosen:
        say(f"== {name}: {PARTS[name]}")
        started_at = time.monotonic()
        failure = _measure(name, options, keep=keep)
        if failure:
            failed.append(name)
            print(f"error: {name}: {failure}", file=sys.stderr, flush=True)
        say(f"   {name} took {time.monotonic() - started_at:.0f} s\n")
    if keep and len(failed) < len(chosen):
        write_page()
    if failed:
        raise BenchError(f"failed (see above): {', '.join(failed)}; the other parts succeeded")


def _choose(names: Sequence[str]) -> list[str]:
    """Return the parts to run, in report order."""
    unknown = [name for name in names if name not in PARTS]
    if unknown:
        raise click.UsageError(f"unknown part {', '.join(unknown)}; choose from {', '.join(PARTS)}")
    return [name for name in PARTS if name in (names or PARTS)]


def _measure(name: str, options: Options, *, keep: bool) -> str:
    """Run, print and save one part. Return an error message, or "" on success.

    Any exception is caught, so that one failure does not discard the other results.
    """
    # Avoid /tmp, which may be a tmpfs: syncs must reach a disk.
    raw = HERE / ".run"
    raw.mkdir(parents=True, exist_ok=True)
    base_dir = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=raw))
    try:
        module = importlib.import_module(f"bench.parts.{name}")
        section: Section = module.measure(options, base_dir)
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
    """Write RESULTS.md from the saved results.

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

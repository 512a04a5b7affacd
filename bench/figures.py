"""Benchmark results: tables and goals, stored as JSON.

Each part has its own file (``bench/results/<part>.json``), so that one part can be rerun and the
report regenerated from all of them.
"""

from pathlib import Path
from typing import Final

import msgspec

from kvstore.errors import KvstoreError

RESULTS_DIR: Final = Path(__file__).parent / "results"


class BenchError(KvstoreError):
    """A benchmark could not be run."""


class Table(msgspec.Struct, frozen=True, kw_only=True):
    """A table of strings. The first column is left-aligned, and the others are right-aligned."""

    header: list[str]
    rows: list[list[str]]
    caption: str = ""


class Goal(msgspec.Struct, frozen=True, kw_only=True):
    """A headline result and its target."""

    what: str
    """The workload, such as ``put, 64 connections``."""
    wanted: str
    """The target, such as ``at least 4 times etcd``."""
    result: str
    """The result, readable without the target: ``4.31 times etcd's rate``."""
    met: bool


class Section(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one benchmark part, rendered as one section of the report."""

    part: str
    """Name of the part and its result file, such as ``rest``."""
    title: str
    text: str
    """The methodology and caveats, in Markdown."""
    release: str
    date: str
    machine: str
    peers: list[str]
    """The other systems, with their versions."""
    tables: list[Table]
    goals: list[Goal] = []


def save(section: Section, results_dir: Path = RESULTS_DIR) -> None:
    """Save a part's results, and delete those of any other release or machine."""
    results_dir.mkdir(parents=True, exist_ok=True)
    for path in results_dir.glob("*.json"):
        saved = msgspec.json.decode(path.read_bytes())
        if (saved["release"], saved["machine"]) != (section.release, section.machine):
            path.unlink()
    path = results_dir / f"{section.part}.json"
    path.write_bytes(msgspec.json.format(msgspec.json.encode(section), indent=1) + b"\n")


def load(part: str, results_dir: Path = RESULTS_DIR) -> Section | None:
    """Return a part's latest results, or None if it has never been run.

    Raises:
        BenchError: The result file is malformed.
    """
    path = results_dir / f"{part}.json"
    try:
        return msgspec.json.decode(path.read_bytes(), type=Section)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise BenchError(f"{path}: {error}: measure this part again") from error

"""Benchmark results: tables, plots and goals, stored as JSON.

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


class Series(msgspec.Struct, frozen=True, kw_only=True):
    """One line in a plot, where ``y[i]`` was measured at ``x[i]``."""

    name: str
    """The system, such as ``kvstore`` or ``etcd``. A name has the same color in all plots."""
    x: list[float]
    y: list[float]
    y_low: list[float] = []
    y_high: list[float] = []
    """Minimum and maximum over the rounds at each ``x``; empty if there was only one round."""


class Figure(msgspec.Struct, frozen=True, kw_only=True):
    """A plot, drawn to ``bench/plots/<name>.svg``."""

    name: str
    title: str
    x_label: str
    y_label: str
    """Includes the unit, as in ``puts/s`` or ``memory, MB``."""
    series: list[Series]
    x_log: bool = False
    y_log: bool = False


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
    """Name of the part and its result file, such as ``throughput``."""
    title: str
    text: str
    """The methodology and caveats, in Markdown."""
    measured_on: str
    """The date (ISO 8601) and the versions of the systems."""
    machine: list[str]
    tables: list[Table]
    figures: list[Figure] = []
    goals: list[Goal] = []


def save(section: Section, results_dir: Path = RESULTS_DIR) -> Path:
    """Save a part's results and return the file's path."""
    results_dir.mkdir(parents=True, exist_ok=True)
    path = results_dir / f"{section.part}.json"
    path.write_bytes(msgspec.json.format(msgspec.json.encode(section), indent=1) + b"\n")
    return path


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

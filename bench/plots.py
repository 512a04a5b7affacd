"""Deterministic SVG rendering of the benchmark plots.

Only this module needs matplotlib, and it imports it lazily.
"""

import importlib.util
import io
import re
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from bench.figures import BenchError, Figure, Series

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.axis import Axis

PLOTS_DIR: Final = Path(__file__).parent / "plots"

# Each color has a contrast ratio of at least 3 on both white and dark backgrounds.
INK: Final = "#767676"
COLORS: Final = {
    "kvstore": "#2f81f7",
    "etcd": "#d9730d",
}
OTHER_COLORS: Final = ("#8a63d2", "#1a98a6", "#a37b00", "#b35a9c")
STYLES: Final = ("solid", "dashed", "dotted", "dashdot")
MARKED_POINTS_MAX: Final = 30
"""Longer series are drawn without markers."""
TICKED_POINTS_MAX: Final = 8
GROUPS_MAX: Final = 100
"""Long series are split into this many groups, and each group's minimum and maximum are drawn."""
_SIZE_INCHES: Final = (7.2, 4.0)
_PATH: Final = re.compile(r' d="[^"]*"')
_NUMBER: Final = re.compile(r"-?\d+\.\d+")


def can_draw() -> bool:
    """Return whether matplotlib is installed."""
    return importlib.util.find_spec("matplotlib") is not None


def draw_all(figures: Iterable[Figure]) -> list[Path]:
    """Draw each figure to ``<name>.svg`` and return the paths.

    Raises:
        BenchError: matplotlib is not installed, or two figures have the same name.
    """
    PLOTS_DIR.mkdir(parents=True, exist_ok=True)
    paths: list[Path] = []
    for figure in figures:
        path = PLOTS_DIR / f"{figure.name}.svg"
        if path in paths:
            raise BenchError(f"two figures have the name {figure.name!r}: rename one")
        path.write_bytes(draw(figure))
        paths.append(path)
    return paths


def draw(figure: Figure) -> bytes:
    """Render one figure as SVG.

    Raises:
        BenchError: matplotlib is not installed.
    """
    if not can_draw():
        raise BenchError("matplotlib is not installed; make bench installs it in .make/bench")
    import matplotlib as mpl
    from matplotlib.figure import Figure as Canvas

    settings = mpl.rc_context(
        {
            # Keep labels as text, which is smaller, searchable and accessible.
            "svg.fonttype": "none",
            # Make element IDs deterministic.
            "svg.hashsalt": figure.name,
            "font.family": "sans-serif",
            "font.sans-serif": ["DejaVu Sans", "Verdana", "Arial"],
            "path.simplify_threshold": 0.5,
        }
    )
    with settings:
        canvas = Canvas(figsize=_SIZE_INCHES, layout="constrained")
        axes = canvas.add_subplot()
        seen: dict[str, int] = {}
        for series in map(downsample, figure.series):
            system = owner(series.name)
            seen[system] = seen.get(system, -1) + 1
            _draw_series(axes, series, color(series.name), STYLES[seen[system] % len(STYLES)])
        _style_axes(axes, figure)
        drawn = io.BytesIO()
        canvas.savefig(
            drawn, format="svg", transparent=True, metadata={"Date": None, "Creator": None}
        )
    return _round_paths(drawn.getvalue().decode()).encode()


def owner(name: str) -> str:
    """Return the system that a series belongs to, such as ``etcd`` for ``etcd, 10 k keys``."""
    return re.split(r"[\s,:(]", name.strip(), maxsplit=1)[0].lower()


def color(name: str) -> str:
    """Return the color of a series' system, which is the same in all plots."""
    system = owner(name)
    return COLORS.get(system) or OTHER_COLORS[zlib.crc32(system.encode()) % len(OTHER_COLORS)]


def tick(value: float) -> str:
    """Format an axis label, such as ``250``, ``5 k`` or ``1.5 M``."""
    for size, unit in ((1e9, "G"), (1e6, "M"), (1e3, "k")):
        if abs(value) >= size:
            return f"{value / size:g} {unit}"
    return f"{value:g}"


def downsample(series: Series) -> Series:
    """Downsample a long series while preserving its peaks and dips."""
    size = -(-len(series.x) // GROUPS_MAX)
    if size <= 2:
        return series
    kept = []
    for first in range(0, len(series.x), size):
        group = range(first, min(first + size, len(series.x)))
        lowest = min(group, key=(series.y_low or series.y).__getitem__)
        highest = max(group, key=(series.y_high or series.y).__getitem__)
        kept += sorted({lowest, highest})
    return msgspec.structs.replace(
        series,
        x=[series.x[index] for index in kept],
        y=[series.y[index] for index in kept],
        y_low=[series.y_low[index] for index in kept] if series.y_low else [],
        y_high=[series.y_high[index] for index in kept] if series.y_high else [],
    )


def _draw_series(axes: Axes, series: Series, ink: str, style: str) -> None:
    marker = "o" if len(series.x) <= MARKED_POINTS_MAX else ""
    axes.plot(
        series.x,
        series.y,
        color=ink,
        linestyle=style,
        linewidth=1.8,
        marker=marker,
        markersize=4,
        label=series.name,
    )
    if series.y_low and series.y_high:
        axes.fill_between(series.x, series.y_low, series.y_high, color=ink, alpha=0.2, linewidth=0)


def _style_axes(axes: Axes, figure: Figure) -> None:
    """Set the scales, ticks, labels and legend in a color that suits light and dark pages."""
    if figure.x_log:
        axes.set_xscale("log")
    if figure.y_log:
        axes.set_yscale("log")
    values = [value for series in figure.series for value in (*series.y, *series.y_low)]
    if not figure.y_log and min(values, default=0) >= 0:
        axes.set_ylim(bottom=0)  # A truncated axis exaggerates small differences.
    points = sorted({x for series in figure.series for x in series.x})
    for axis in (axes.xaxis, axes.yaxis):
        axis.set_major_formatter(lambda value, _: tick(value))
        axis.set_minor_formatter(lambda _value, _position: "")
    if figure.x_log and len(points) <= TICKED_POINTS_MAX:
        _set_ticks(axes.xaxis, points)
    axes.set_title(figure.title, color=INK, fontsize=11)
    axes.set_xlabel(figure.x_label, color=INK)
    axes.set_ylabel(figure.y_label, color=INK)
    axes.tick_params(which="both", colors=INK)
    axes.grid(visible=True, color=INK, alpha=0.25, linewidth=0.6)
    for side, spine in axes.spines.items():
        spine.set_color(INK)
        spine.set_visible(side in ("left", "bottom"))
    if figure.series:
        axes.legend(frameon=False, labelcolor=INK, fontsize=9)


def _set_ticks(axis: Axis, points: list[float]) -> None:
    axis.set_ticks(points)
    axis.set_ticks([], minor=True)


def _round_paths(svg: str) -> str:
    """Round path coordinates to 0.01 pt, which is invisible and halves the file size."""

    def rounded(number: re.Match[str]) -> str:
        return f"{float(number[0]):.2f}".rstrip("0").rstrip(".")

    return _PATH.sub(lambda path: _NUMBER.sub(rounded, path[0]), svg)

"""Process metrics: memory, CPU time and file descriptors."""

from collections import defaultdict
from collections.abc import Callable
from typing import Final

lazy from prometheus_client import (
    CollectorRegistry,
    GCCollector,
    PlatformCollector,
    ProcessCollector,
)

from kvstore.member.metrics.definition import Kind, Metric, Samples, counter, gauge
from kvstore.shared.runtime.queued_stderr import dropped_lines
from kvstore.util.prometheus import labels

type ProcessSamples = defaultdict[str, list[tuple[str, float]]]
"""Samples by metric name. Empty on platforms that do not report them."""


def collect_samples() -> ProcessSamples:
    """Collect the current process samples."""
    # A collector that is created without a free file descriptor stays empty, so none is kept.
    registry = CollectorRegistry(auto_describe=False)
    ProcessCollector(registry=registry)
    PlatformCollector(registry=registry)
    GCCollector(registry=registry)
    samples: ProcessSamples = defaultdict(list)
    for family in registry.collect():
        for sample in family.samples:
            text = labels(**sample.labels) if sample.labels else ""
            samples[sample.name].append((text, sample.value))
    return samples


def _of(name: str) -> Callable[[ProcessSamples], Samples]:
    return lambda samples: samples[name]


def _collected(name: str, kind: Kind, text: str, alert: str = "") -> Metric[ProcessSamples]:
    """Define a metric that ``prometheus_client`` collects under the same name."""
    return Metric(name, kind, text, _of(name), alert)


METRICS: Final[tuple[Metric[ProcessSamples], ...]] = (
    _collected(
        "process_resident_memory_bytes",
        "gauge",
        "Resident memory size",
        alert="80 % of the machine's memory",
    ),
    _collected("process_virtual_memory_bytes", "gauge", "Virtual memory size"),
    _collected(
        "process_cpu_seconds_total",
        "counter",
        "CPU time",
        alert="0.9 per second for minutes: a node uses little more than one core",
    ),
    _collected(
        "process_start_time_seconds",
        "gauge",
        "Process start time, as Unix time",
        alert="changes often: the process is crashing",
    ),
    _collected(
        "process_open_fds", "gauge", "Open files and connections", alert="80 % of `process_max_fds`"
    ),
    _collected("process_max_fds", "gauge", "Maximum number of open file descriptors"),
    gauge(
        "os_fd_used",
        "Alias of `process_open_fds`",
        _of("process_open_fds"),
    ),
    gauge(
        "os_fd_limit",
        "Alias of `process_max_fds`",
        _of("process_max_fds"),
    ),
    counter(
        "kvstore_log_lines_dropped_total",
        "Server log lines dropped because standard error was stalled or full",
        lambda _: dropped_lines(),
    ),
    _collected("python_info", "gauge", "1, with the Python version in the labels"),
    _collected("python_gc_collections_total", "counter", "Python garbage collections"),
    _collected(
        "python_gc_objects_collected_total",
        "counter",
        "Objects that Python's garbage collector freed",
    ),
    _collected(
        "python_gc_objects_uncollectable_total",
        "counter",
        "Objects that Python's garbage collector could not free",
        alert="any: report a bug",
    ),
)

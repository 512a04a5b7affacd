"""Metric definitions. The tables in ``docs/reference/metrics.md`` are generated from them."""

from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from typing import Literal, NamedTuple

from kvstore.util.histogram import Histogram
from kvstore.util.prometheus import Family, buckets, label_pairs

"""The object that a metric is read from."""

type Samples = Iterable[tuple[str, float]]
"""Pairs of name suffix (including labels) and value, as in ``Family``."""

type Reader[S] = Callable[[S], float | Samples]
type Kind = Literal["counter", "gauge", "histogram"]


class Metric[S](NamedTuple):
    """The definition of a Prometheus metric.

    Attributes:
        name: etcd's name if etcd has an equivalent, otherwise one that starts with ``kvstore_``.
        text: The help text, as one line of Markdown.
        read: Returns the value, or the samples if the metric has labels.
        alert: The condition to alert on; empty for an informational metric.
    """

    name: str
    kind: Kind
    text: str
    read: Reader[S]
    alert: str = ""


def counter[S](name: str, text: str, read: Reader[S], alert: str = "") -> Metric[S]:
    """Define a counter. See ``Metric`` for the arguments."""
    return Metric(name, "counter", text, read, alert)


def gauge[S](name: str, text: str, read: Reader[S], alert: str = "") -> Metric[S]:
    """Define a gauge. See ``Metric`` for the arguments."""
    return Metric(name, "gauge", text, read, alert)


def histogram[S](name: str, text: str, read: Reader[S], alert: str = "") -> Metric[S]:
    """Define a histogram. See ``Metric`` for the arguments."""
    return Metric(name, "histogram", text, read, alert)


def families[S](metrics: Iterable[Metric[S]], source: S) -> Iterator[Family]:
    """Read the current values of the metrics."""
    for name, kind, text, read, _ in metrics:
        value = read(source)
        samples = [("", value)] if isinstance(value, int | float) else value
        yield Family(name, kind, text.replace("`", ""), samples)


def histogram_samples(timings: Histogram, **values: str) -> Samples:
    """Return the samples of a histogram with the given labels."""
    pairs = label_pairs(**values) + "," if values else ""
    return buckets(pairs, timings.bounds, list(accumulate(timings.counts)), timings.seconds)

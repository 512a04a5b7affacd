"""Parses a member's metrics."""

from prometheus_client.parser import text_string_to_metric_families

from kvstore.member.metrics.definition import families
from kvstore.member.server.client_metrics import METRICS, clients
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.util.prometheus import render


def samples_of(counters):
    """Parse the samples as Prometheus does, keyed by name and label values."""
    return {
        (sample.name, *[value for _, value in sorted(sample.labels.items())]): sample.value
        for family in text_string_to_metric_families(
            render(families(METRICS, clients(counters, ConnectionLimit(1))))
        )
        for sample in family.samples
    }

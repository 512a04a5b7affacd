"""Service metrics. They name no service, because anyone may scrape them."""

from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, gauge
from kvstore.member.rpc.discovery.summaries import count_dead
from kvstore.store.apply import StateMachine


class Parts(NamedTuple):
    """The components that these metrics read."""

    machine: StateMachine
    unix_seconds: float


METRICS: Final[tuple[Metric[Parts], ...]] = (
    gauge(
        "kvstore_services_down",
        "Services without instances, because those crashed or expired within the last hour",
        lambda parts: count_dead(parts.machine, parts.unix_seconds),
        alert="any for 2 minutes: `kvstore doctor` names them",
    ),
)

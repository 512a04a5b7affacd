"""Service metrics. They name no service, because anyone may scrape them."""

from typing import Final

from kvstore.member.metrics.definition import Metric, gauge
from kvstore.member.rpc.discovery.dead_services import DeadServices

METRICS: Final[tuple[Metric[DeadServices], ...]] = (
    gauge(
        "kvstore_services_down",
        "Services that are down because their instances crashed or expired within the last hour, "
        "or fail their own checks",
        DeadServices.count,
        alert="any for 2 minutes: `kvstore doctor` names them",
    ),
)

"""Metrics of the intake, in which clients wait while a member is overloaded."""

from collections.abc import Callable
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, Samples, counter, gauge
from kvstore.member.node.lease_manager import LeaseManager
from kvstore.member.node.overload import Overload
from kvstore.member.node.status import NodeStatus
from kvstore.shared.http.intake import Intake, Priority
from kvstore.util.prometheus import labels


class Parts(NamedTuple):
    """The components that these metrics read."""

    view: NodeStatus
    overload: Overload
    leases: LeaseManager


def _per_kind(read: Callable[[Intake, Priority], int]) -> Callable[[Parts], Samples]:
    return lambda parts: [
        (labels(kind=each.name.lower()), read(parts.overload.intake, each)) for each in Priority
    ]


METRICS: Final[tuple[Metric[Parts], ...]] = (
    counter(
        "kvstore_overload_seconds_total",
        "Time during which clients waited 0.1 s or more to be read",
        lambda parts: parts.overload.seconds_total,
        alert="over a fifth of the time: the member lacks CPU for its clients",
    ),
    gauge(
        "kvstore_overload_delay_seconds",
        "How long the oldest unread input or unopened connection has waited",
        lambda parts: parts.overload.intake.delay_seconds(parts.view.now()),
    ),
    gauge(
        "kvstore_overload_waiting",
        "Connections that wait for their turn, by `kind`: `renewal`, `call`, `close`, "
        "`handshake` or `open`",
        _per_kind(Intake.waiting),
    ),
    counter(
        "kvstore_overload_postponed_total",
        "Times that a connection had to wait for its turn, by `kind`",
        _per_kind(lambda intake, priority: intake.postponed_total[priority]),
    ),
    counter(
        "kvstore_overload_dropped_total",
        "Connections whose waiting input was dropped because their client had left",
        lambda parts: parts.overload.intake.dropped_total,
    ),
    gauge(
        "kvstore_lease_expiry_lag_seconds",
        "How far the leader's lease expiry trails its clock: one heartbeat interval, or more "
        "during overload and long commands",
        lambda parts: parts.leases.expiry_lag_seconds,
    ),
)

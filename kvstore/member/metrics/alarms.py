"""Alarm and corruption check metrics."""

from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, Samples, counter, gauge
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.maintenance.corruption import CorruptionCheck
from kvstore.store.apply import StateMachine
from kvstore.types import AlarmType
from kvstore.util.prometheus import labels


class Parts(NamedTuple):
    """The components that these metrics read."""

    machine: StateMachine
    alarms: Alarms
    corruption: CorruptionCheck


def _alarms(parts: Parts) -> Samples:
    raised = [each.alarm for each in parts.machine.alarms]
    kinds = [kind for kind in AlarmType if kind != AlarmType.NONE]
    return [(labels(alarm=kind.name), raised.count(kind)) for kind in kinds]


METRICS: Final[tuple[Metric[Parts], ...]] = (
    gauge(
        "kvstore_alarms",
        "Active alarms in the cluster, by `alarm`",
        _alarms,
        alert="any",
    ),
    gauge(
        "etcd_debugging_server_alarms",
        "1 for each active alarm, by `server_id` and `alarm_type`",
        lambda parts: [
            (labels(server_id=f"{each.memberID:x}", alarm_type=AlarmType(each.alarm).name), 1)
            for each in parts.machine.alarms
        ],
    ),
    counter(
        "kvstore_alarms_raised_total",
        "Alarms proposed by this member",
        lambda parts: parts.alarms.raised_total,
    ),
    counter(
        "kvstore_alarms_cleared_total",
        "Alarms cleared automatically by this member",
        lambda parts: parts.alarms.cleared_total,
    ),
    counter(
        "kvstore_corruption_checks_total",
        "State hash comparisons run by this member as leader",
        lambda parts: parts.corruption.compared_total,
    ),
    counter(
        "kvstore_corruption_differences_total",
        "State hash mismatches detected by this member",
        lambda parts: parts.corruption.differences_total,
        alert="any",
    ),
)

"""Reports a read replica whose store has outgrown its memory limit.

A voter raises NOSPACE instead, but a replica must not block the cluster's writes. It keeps
replicating, because only the log can bring it the deletes and compactions that free memory.
"""

import logging
from typing import Final

from kvstore.member.node.formatting import history_advice
from kvstore.member.node.maintenance.alarms import CLEAR_FRACTION
from kvstore.member.node.maintenance.memory_budget import capacity_bytes
from kvstore.member.node.status import NodeStatus
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.types import AlarmType
from kvstore.util.sizes import format_size

log = logging.getLogger("kvstore.server")

_ADVICE: Final = (
    "A replica cannot stop writes, so it runs out of memory if the store keeps growing, and then "
    "cannot restart. Give it as much memory as the voters, or delete keys and compact"
)


class ReplicaMemory:
    """Maintains ``NodeStatus.memory_error`` on a member that has a memory limit."""

    def __init__(self, view: NodeStatus, limit: MemoryLimit) -> None:
        self._view = view
        self._limit = limit
        self._capacity_bytes = view.memory_capacity_bytes = capacity_bytes(limit)
        view.on_tick(self._tick)

    def _is_full(self) -> bool:
        view = self._view
        fraction = CLEAR_FRACTION if view.memory_error else 1.0
        return (
            view.machine.memory_bytes >= fraction * self._capacity_bytes
            # A joining member raises no alarm either, because it may turn out to be a replica.
            and (view.is_replica or view.is_joining)
            # During NOSPACE the store cannot grow, and reads must stay available.
            and all(each.alarm != AlarmType.NOSPACE for each in view.machine.alarms)
        )

    def _tick(self, _: float) -> None:
        view = self._view
        is_full = self._is_full()
        if is_full and not view.memory_error:
            view.memory_error = (
                f"the store has outgrown the {format_size(self._capacity_bytes)} that fit this "
                f"member's memory limit of {format_size(self._limit.size_bytes)} "
                f"({self._limit.source}). {_ADVICE}{history_advice(view.machine.store)}"
            )
            log.error("%s", view.memory_error)
        elif view.memory_error and not is_full:
            view.memory_error = ""
            log.warning("the store has shrunk or can no longer grow: the memory check passes again")

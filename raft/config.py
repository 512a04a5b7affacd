"""Raft settings: timeouts, message sizes and flow control limits.

Times are in ticks, whose length is chosen by the driver.
"""

import msgspec

from raft.errors import RaftConfigError
from raft.types import NodeId


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of one node.

    Attributes:
        append_bytes_max: The size of one AppendEntries, which always fits at least one entry.
        inflight_appends_max, inflight_bytes_max: Unacknowledged appends per follower.
        uncommitted_bytes_max: The uncommitted log size at which a leader rejects proposals.
        committed_bytes_max: The size of the entries returned for applying at a time.
        tail_entries_max, tail_bytes_max: Applied entries kept in memory for lagging followers.
        tail_bytes_min: The tail of a small state, whose snapshot is cheap to send. A larger state
            has a tail of an eighth of its size, up to ``tail_bytes_max``.
        catch_up_bytes: A higher limit for the entries that an active follower still needs.
    """

    node_id: NodeId
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    append_bytes_max: int = 1024 * 1024
    inflight_appends_max: int = 16
    inflight_bytes_max: int = 16 * 1024 * 1024
    uncommitted_bytes_max: int = 64 * 1024 * 1024
    committed_bytes_max: int = 4 * 1024 * 1024
    tail_entries_max: int = 5000
    tail_bytes_max: int = 64 * 1024 * 1024
    tail_bytes_min: int = 4 * 1024 * 1024
    catch_up_bytes: int = 0
    pending_reads_max: int = 65536
    check_invariants: bool = False

    def __post_init__(self) -> None:
        """Validate the settings.

        Raises:
            RaftConfigError: A field is out of range.
        """
        if self.node_id <= 0:
            raise RaftConfigError(f"node_id must be positive, not {self.node_id}")
        if self.heartbeat_ticks < 1:
            raise RaftConfigError(f"heartbeat_ticks must be at least 1, not {self.heartbeat_ticks}")
        if self.election_ticks <= self.heartbeat_ticks:
            raise RaftConfigError(
                f"election_ticks ({self.election_ticks}) must exceed"
                f" heartbeat_ticks ({self.heartbeat_ticks})"
            )
        for name in self.__struct_fields__:
            if name.endswith("_max") and getattr(self, name) < 1:
                raise RaftConfigError(f"{name} must be at least 1, not {getattr(self, name)}")

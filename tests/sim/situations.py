"""Counters for rare situations. A run that reaches none of them proves little.

Situations are counted by ``situation_observer.py``, faults, workloads and checkers. A campaign
reports the counts and the situations never reached. A fault can wait for a situation (``Fault.on``)
and fire in the same step.
"""

from collections import Counter
from collections.abc import Callable

SITUATIONS = {
    "vote waits for its sync": "a vote was granted or requested but is not durable yet",
    "leader elected": "a member became leader",
    "leader stepped down": "a leader saw a newer term, or lost its quorum",
    "old leader still leads": "two members led concurrently, in different terms",
    "log truncated": "a follower truncated entries that a newer leader did not have",
    "truncated in flight": "entries were truncated while their write was in flight",
    "entries sent before their sync": "a leader's append was sent before its own sync",
    "messages sent before the write was queued": "a leader's append was sent before its own write",
    "applied before the response": "a member applied its proposal but has not responded yet",
    "snapshot begun": "a member began to write a snapshot",
    "snapshot named": "a snapshot got its final name, which is not durable yet",
    "snapshot marked": "a snapshot mark was written to the log",
    "snapshot sent": "a leader began to send a snapshot",
    "snapshot installed": "a follower replaced its state with a snapshot",
    "segment prepared": "a segment got its name, which is not durable yet",
    "segment begun": "a log rotated to its next segment",
    "segment released": "a segment that a snapshot covers was removed",
    "configuration cut": "a membership change was rolled back by a later leader",
    "configuration appended": "a membership change was appended to a log",
    "joint consensus": "two configurations were active together",
    "transfer begun": "a leader asked another member to campaign immediately",
    "transfer to a higher priority": "a leader began a transfer because of --leader-priority",
    "lease expiry proposed": "a leader proposed a lease expiry",
    "compaction applied": "history was compacted",
    "huge command": "a command was applied in slices, interleaved with other work",
    "watcher compacted": "a watcher lost undelivered events to compaction",
    "watcher resumed": "a watcher resumed on a new stream",
    "lock held": "a client acquired a lock",
    "lock lost": "a client found that it had lost its lock",
    "member added": "a machine joined a running cluster",
    "member removed": "a removed member exited",
    "torn tail cut": "a log with a torn tail was opened",
    "directory entry lost": "an unsynced directory entry was lost in a power cut",
    "file torn": "only part of an unsynced append survived a power cut",
    "power cut in recovery": "the power failed again during recovery",
    "killed with unsynced writes": "a process was killed before its writes were durable",
    "start failed": "a damaged member failed to start",
    "member begins mute": "a damaged member waits for a snapshot before it takes part",
    "member exited": "a member exited after a disk error",
    "member stepped out": "a member with a full disk dropped an append while the others continued",
    "member replaced": "a new machine replaced a damaged one as a voter",
    "member replaced itself": "a member that lost durable state votes again under a new ID",
    "start": "a member was started for the first time",
    "restart": "a member restarted from its disk",
}
"""The description of each situation, by name."""


class SituationCounts:
    """The counts of one run."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.on_hit: Callable[[str, int], None] | None = None
        """Called synchronously with the situation and the member number."""

    def hit(self, situation: str, member: int = -1) -> None:
        """Count a situation at a member."""
        assert situation in SITUATIONS, f"{situation!r} is not in SITUATIONS"
        self.counts[situation] += 1
        if self.on_hit is not None:
            self.on_hit(situation, member)

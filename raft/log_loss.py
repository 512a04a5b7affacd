"""Recovery of a node that kept its term and vote but lost entries before the end of its log.

The latest hard state and the log's tail are intact, so the node knows its vote and the highest
index that it may have acknowledged: the *required index*. Until it installs a snapshot that covers
this index, it is **mute** (I17): it does not vote, pre-vote, campaign, or acknowledge appends or
heartbeats, and it replies to the leader only by requesting that snapshot. Its linearizable reads
also wait, because a ReadIndex request counts as confirming the leader. It still follows terms and
forwards proposals, neither of which counts toward a quorum.

**Safety (I18).** Suppose entry e at index i was committed by a majority M that includes an
acknowledgment from this node before the loss, so i is at most the required index. Every later
leader was elected by a majority V that either excludes this node or includes a vote that it cast
while it still had e. M and V therefore share a node that had e when it voted, and Leader
Completeness (Raft §5.4.3) holds as if nothing had been lost. A leader's snapshot at or beyond the
required index contains e. After installing it, the node has every committed entry that it ever
acknowledged and its log is a prefix of the leader's, so it can resume normally.

Entries that were acknowledged but not committed may be missing from the snapshot. Only the leader
of the term in which they were acknowledged could count a majority for them. The snapshot comes
either from that leader, and contains them, or from a later one, whose voters no longer accept the
earlier leader.
"""

from typing import TYPE_CHECKING, Final

from raft.messages import AppendEntriesReply
from raft.types import Index, NodeId

if TYPE_CHECKING:
    from raft.state import Core

NOT_MUTE: Final = Index(0)


def request_snapshot(core: Core, leader: NodeId) -> None:
    """Request a snapshot that covers the required index."""
    core.messages_after_sync.append(
        AppendEntriesReply(
            core.node_id,
            leader,
            core.term,
            accepted=False,
            match_index=Index(0),
            required_index=core.required_index,
        )
    )

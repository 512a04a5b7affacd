"""Ensures that no member honors a permission after its revocation is acknowledged.

Each member applies the log at its own pace, and authorizes watches and serializable reads against
its applied state. A lagging member could therefore serve a user whose permission was revoked. Three
rules prevent this:

1. Before a revocation is acknowledged, the leader sends its index to all members. A member that has
   not applied that index holds requests that need authorization until a linearizable read has
   brought it up to date.
2. A member does the same when it starts or regains a leader, because it may have missed a
   notification. If authentication is disabled, it serves immediately, however far behind it is.
3. A member without a leader uses the permissions it has applied, as in etcd, because serializable
   reads must stay available. It rejects requests only if it knows of a revocation that it lacks.

The acknowledgment waits at most one election timeout for a member that is partitioned or frozen.
There is no overhead while nothing is being revoked.
"""

import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.sliced_task import deliver_all
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.storage.rebuild import Rebuild
from kvstore.member.node.transport.peers import CallReply, Peers
from raft.effects import RoleChange
from raft.types import NO_NODE

log = logging.getLogger("kvstore.auth")

RETRY_SECONDS: Final = 0.05
"""The interval between attempts to notify a member or to find the leader."""

WAITING_MAX: Final = 10_000
"""The limit on requests waiting for current permissions; further ones get a retryable error."""

_IS_ENABLED: Final = "auth.is_enabled"
_BROADCAST: Final = "auth.tell_all"
_REVOKED: Final = "auth.revoked"
_RETRYABLE: Final = (ErrorKind.NO_LEADER.error(), ErrorKind.TIMEOUT_CONNECTION_LOST.error())

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(int).decode
_NO: Final = _encode(0)

type _Waiting = tuple[Callable[[KvError | None], None], float]


class Revocations:
    """Tracks whether this member has applied all acknowledged revocations.

    Args:
        timeout_seconds: How long to wait for a peer's response: one election timeout.

    Attributes:
        pending: Whether there may be an unapplied revocation. True during a rebuild, and at
            startup, because authentication may have been enabled while the member was down.
        on_settled: Callbacks that run whenever ``pending`` becomes false.
    """

    def __init__(
        self,
        view: NodeStatus,
        peers: Peers,
        reads: Reads,
        rebuild: Rebuild,
        timeout_seconds: float,
    ) -> None:
        self._view = view
        self._peers = peers
        self._reads = reads
        self._rebuild = rebuild
        self._timeout_seconds = timeout_seconds
        self._revoked_index = 0
        self._round = 0
        self._is_syncing = False
        self._alone_at = math.inf
        self._waiting: list[_Waiting] = []
        self.pending = True
        self.on_settled: list[Callable[[], None]] = []
        view.on_tick(self._tick)
        view.on_role(self._on_role)
        peers.serve(_IS_ENABLED, self._on_is_enabled)
        peers.serve(_BROADCAST, self._on_broadcast)
        peers.serve(_REVOKED, self._on_revoked)

    def start(self) -> None:
        """Start the grace period in which a leader is expected to make contact."""
        self._alone_at = self._view.now() + self._timeout_seconds

    # --- holding requests -------------------------------------------------------------------------

    @property
    def is_missing(self) -> bool:
        """Whether this member was notified of a revocation that it has not applied."""
        return self._view.machine.applied_index < self._revoked_index

    @property
    def _is_alone(self) -> bool:
        return self._view.is_leaderless and self._view.now() >= self._alone_at

    def wait(self, then: Callable[[KvError | None], None], deadline: float) -> None:
        """Call ``then`` once the applied permissions are safe to use.

        It receives an error if a possible revocation cannot be applied in time.
        """
        now = self._view.now()
        if self._is_alone or not self.pending:
            then(ErrorKind.RIGHTS_UNKNOWN.error() if self.is_missing else None)
        elif len(self._waiting) >= WAITING_MAX:
            then(ErrorKind.TOO_MANY_REQUESTS.error())
        else:
            self._waiting.append((then, min(deadline, now + self._timeout_seconds)))

    # --- catching up ------------------------------------------------------------------------------

    def _on_revoked(self, body: bytes, reply: CallReply) -> None:
        self.note(_decode(body))
        reply(b"")

    def note(self, index: int) -> None:
        """Hold requests until the revocation at ``index`` is applied."""
        if index > self._view.machine.applied_index:
            self._revoked_index = max(self._revoked_index, index)
            self._sync()

    def _on_role(self, change: RoleChange) -> None:
        if change.leader != NO_NODE:
            self._sync()

    def on_link(self, member: int, *, up: bool) -> None:
        """Catch up after reconnecting to the leader, because notifications may have been lost."""
        if up and member == self._view.leader:
            self._sync()

    def _sync(self) -> None:
        """Hold requests until a new read round completes."""
        view = self._view
        self.pending = self._is_syncing = True
        self._round = number = self._round + 1
        if view.machine.auth.enabled or self.is_missing or view.leads:
            self._catch_up(number)
            return

        def on_response(result: bytes | KvError) -> None:
            if number != self._round:
                return
            if result == _NO:
                self._settle()
            else:
                # Authentication is enabled, or the leader is slow.
                self._catch_up(number)

        self._peers.call(view.leader, _IS_ENABLED, b"", self._timeout_seconds, on_response)

    def _on_is_enabled(self, _: bytes, reply: CallReply) -> None:
        """Tell a peer whether authentication is enabled."""

        def current(error: KvError | None) -> None:
            reply(error or _encode(int(self._view.machine.auth.enabled)))

        self._reads.submit(current, self._view.now() + self._timeout_seconds)

    def _catch_up(self, number: int) -> None:
        def current(error: KvError | None) -> None:
            if number != self._round:
                return
            self._is_syncing = False
            if error is None:
                self._settle()

        # On a slow link, a read takes longer than an election timeout.
        self._reads.submit(current, self._view.now() + self._view.timeout_seconds)

    def _settle(self) -> None:
        self.pending = self._is_syncing = False
        waiting, self._waiting = self._waiting, []
        # Go through ``wait`` again: another revocation may arrive before the last callback runs.
        deliver_all([(partial(self.wait, then), deadline) for then, deadline in waiting])
        for callback in self.on_settled:
            callback()

    def _tick(self, now: float) -> None:
        if not self.pending:
            return
        late = [then for then, deadline in self._waiting if deadline <= now]
        if late:
            self._waiting = [waiting for waiting in self._waiting if waiting[1] > now]
            deliver_all([(then, ErrorKind.RIGHTS_UNKNOWN.error()) for then in late])
        if self._rebuild.active or self._view.is_out_of_space:
            return
        if self._is_alone and not self.is_missing:
            self._settle()
        elif not self._is_syncing and self._view.leader != NO_NODE:
            self._sync()

    # --- notifying all members --------------------------------------------------------------------

    def broadcast(self, then: Callable[[], None]) -> None:
        """Send this applied index to every member that the leader can reach, then call ``then``."""
        index = self._view.machine.applied_index
        self._broadcast(index, then, self._view.now() + 2 * self._timeout_seconds)

    def _broadcast(self, index: int, then: Callable[[], None], deadline: float) -> None:
        view = self._view
        remaining = deadline - view.now()

        def on_response(result: bytes | KvError) -> None:
            if result in _RETRYABLE and view.now() + RETRY_SECONDS < deadline:
                view.loop.call_later(RETRY_SECONDS, self._broadcast, index, then, deadline)
            else:
                then()

        if view.leads:
            self._notify_each(index, then)
        elif view.leader == NO_NODE:
            on_response(ErrorKind.NO_LEADER.error())
        else:
            self._peers.call(view.leader, _BROADCAST, _encode(index), remaining, on_response)

    def _on_broadcast(self, body: bytes, reply: CallReply) -> None:
        """Broadcast a revocation that a follower is about to acknowledge."""
        index = _decode(body)
        self.note(index)
        if self._view.leads:
            self._notify_each(index, lambda: reply(b""))
        else:
            reply(ErrorKind.NO_LEADER.error())

    def _notify_each(self, index: int, then: Callable[[], None]) -> None:
        waiting = {*self._view.raft.configuration.members()} - {self._view.member_id}
        deadline = self._view.now() + self._timeout_seconds

        def on_done(member: int) -> None:
            waiting.discard(member)
            if not waiting:
                then()

        if not waiting:
            then()
        for member in sorted(waiting):
            self._notify_member(member, _encode(index), deadline, on_done)

    def _notify_member(
        self, member: int, body: bytes, deadline: float, on_done: Callable[[int], None]
    ) -> None:
        def on_response(result: bytes | KvError) -> None:
            # An unlinked member has no leader, or soon will have none.
            is_linked = self._view.is_linked(member)
            if result in _RETRYABLE and is_linked and self._view.now() + RETRY_SECONDS < deadline:
                retry = partial(self._notify_member, member, body, deadline, on_done)
                self._view.loop.call_later(RETRY_SECONDS, retry)
                return
            if result == ErrorKind.TIMEOUT.error():
                log.warning(
                    "%s is not responding and may still honor revoked permissions; check that it "
                    "is running, or remove it",
                    self._view.named(member),
                )
            on_done(member)

        self._peers.call(member, _REVOKED, body, deadline - self._view.now(), on_response)

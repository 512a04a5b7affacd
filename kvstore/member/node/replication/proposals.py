"""Tracks this member's commands from submission until their outcome is known.

``submit`` queues a command, ``take_unsent`` passes it to Raft, and ``resolve`` replies with the
outcome once it is applied.

Each command has a fixed ID (member, incarnation, sequence). After a leader change, or if a
forwarded proposal may have been lost, it is resent under the same ID and deduplicated when applied.
A caller therefore sees an unknown outcome only when its deadline passes.

Commands that are sent together are grouped into runs (``kvstore/store/commands.py``). A run is one
Raft proposal, and its token is the sequence number of its first command.
"""

import logging
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.sliced_task import deliver
from kvstore.store import commands
from kvstore.store.apply import RunOutcome
from kvstore.store.auth.identity import ANONYMOUS, SYSTEM, Identity
from kvstore.store.command_formats import BASELINE, BEFORE_BASELINE, Need, encode_body
from kvstore.store.commands import NO_METADATA, WriteMetadata
from kvstore.types import PutRequest
from raft.errors import RejectReason
from raft.types import Proposal

if TYPE_CHECKING:
    from kvstore.store.apply import Applied, CommandOutcome
    from raft.effects import Rejected

log = logging.getLogger("kvstore.server")

RESEND_TICKS_MAX = 64
"""The maximum backoff, in ticks, before a proposal is resent."""

FORMAT_WAIT_TIMEOUTS = 3
"""How long a command waits for the state format that it needs, in election timeouts.

Raising the format takes a few round trips, and a member that is down delays it. This member may
also not have applied the raise yet.
"""

ENVELOPE_BYTES = 64
"""The approximate size of a command without its key and value or its encoded body."""


class Pending(msgspec.Struct):
    """A command whose outcome is not known yet.

    Attributes:
        size: The bytes counted against ``bytes_max``.
        internal: Whether the member proposed it on its own behalf.
        once: Whether it must not be resent.
        joins: Whether it may be part of a run.
        resend_tick: The tick at which it is resent if it is still pending.
        token: The token of the run in which it was last sent.
        sent: Whether it may be in a log, in which case a failure has an unknown outcome.
        lost: Whether the last attempt was not appended to any log.
    """

    kind: commands.Kind
    body: commands.Body | msgspec.Raw
    size: int
    identity: Identity
    metadata: WriteMetadata
    reply: Callable[[CommandOutcome | KvError], None]
    deadline: float
    internal: bool
    once: bool
    joins: bool
    resend_tick: int
    resend_pause_ticks: int
    token: int = 0
    sent: bool = True
    attempts: int = 1
    lost: bool = False


class _Deferred(msgspec.Struct):
    """A command that waits for the cluster to reach a state format."""

    need: Need
    size: int
    submit: Callable[[], None]
    reply: Callable[[CommandOutcome | KvError], None]
    deadline: float
    ticks_left: int


_traits = attrgetter("joins", "kind", "identity", "metadata", "attempts", "resend_tick")
"""The attributes that all commands in a run must share.

Raft rejects a run as a whole, so a resent command never shares one with a new command. Suppose that
5 were resent together with a new 6, under token 5. A late rejection of 5's first attempt would then
also fail 6, which may still commit.
"""


def _error_of(entry: Pending, kind: ErrorKind) -> KvError:
    """Return the error for an abandoned command: an unknown outcome if it may be in a log."""
    return kind.unknown_outcome() if entry.sent else kind.error()


def _too_large_after_resending() -> KvError:
    """Return the error for a command that a leader with a higher limit may have accepted."""
    error = ErrorKind.TIMEOUT_LEADER_FAIL.unknown_outcome()
    error.hint = "the request is too large for the current leader; use the same limits on all nodes"
    return error


def _format_error(need: Need) -> KvError:
    """Return the error for a command that was not proposed, because its format is not in use."""
    if need.state_format > BASELINE.state_format:
        return ErrorKind.UPGRADE_REQUIRED.detailed(
            f"state format {need.state_format} is needed for {need.feature}; once every member is "
            "upgraded, run 'kvstore upgrade finalize'"
        )
    # The raise is automatic, so clients should retry.
    error = ErrorKind.UNHEALTHY.error()
    error.hint = (
        f"this member accepts writes once it has reached state format {need.state_format}; if "
        "this persists, run 'kvstore upgrade status'"
    )
    return error


class Proposals:
    """This member's pending commands.

    Client commands beyond ``count_max`` or ``bytes_max`` are rejected with a retryable error.
    Internal commands, such as lease expiry and alarms, are exempt: they are few, and must get
    through when clients saturate the limits.

    ``state_format`` returns the cluster's format. A command that needs a later one waits, because a
    member without that format would stop, or drop part of it. It fails if the format is not raised
    in time (``membership/cluster_version.py``). Most commands need at least ``BASELINE``.
    """

    def __init__(
        self,
        member: int,
        incarnation: int,
        *,
        wake: Callable[[], None],
        election_ticks: int,
        count_max: int,
        bytes_max: int,
        first_sequence: int,
        wall_clock: Callable[[], float],
        state_format: Callable[[], int],
    ) -> None:
        self._member = member
        self._incarnation = incarnation
        self._wake = wake
        self._election_ticks = election_ticks
        self._wall_clock = wall_clock
        self._state_format = state_format
        self._known_format = 0
        """The last result of ``state_format``. A cluster's format never decreases."""
        self._count_max = count_max
        self._bytes_max = bytes_max
        # Start at a random number, so that a late message about an earlier process's proposal does
        # not match a new one.
        self._sequence = first_sequence
        self._low = first_sequence + 1
        """A lower bound on pending sequences. Finding the first key of ``_pending`` instead would
        be slow, because a dict scans past the slots of deleted keys.
        """
        self._pending: dict[int, Pending] = {}
        self._unsent: list[int] = []
        self._deferred: list[_Deferred] = []
        self._has_leader = False
        self._leads = False
        self._tick = 0
        self.congested = False
        """Whether the disk is too backlogged to accept more commands."""
        self.space_error: Callable[[commands.Body], KvError | None] = lambda _: None
        """Returns the error for a command that the disk has no space for (``disk_space.py``)."""
        self.bytes_waiting = 0
        self.rejected_total = 0
        self.failed_total = 0
        self.resent_total = 0

    def __len__(self) -> int:
        return len(self._pending)

    def submit(
        self,
        kind: commands.Kind,
        body: commands.Body,
        reply: Callable[[CommandOutcome | KvError], None],
        deadline: float,
        *,
        identity: Identity = ANONYMOUS,
        internal: bool = False,
        once: bool = False,
        metadata: WriteMetadata = NO_METADATA,
    ) -> None:
        """Propose a command, and call ``reply`` exactly once with its outcome or an error.

        Args:
            kind: The command kind.
            body: The command, which must be deterministic.
            reply: Receives a ``CommandOutcome`` or a ``KvError``. The error is an
                ``UnknownOutcomeError`` if the command may still commit.
            deadline: The deadline on the event loop's clock.
            identity: The user, whose permissions are checked again at apply time.
            internal: Whether to bypass client limits and permission checks.
            once: Whether to disable resending, because the command would be stale.
            metadata: The policy revision that a write was validated against, and its message.
        """
        pending = self._pending
        if not internal and (
            len(pending) >= self._count_max
            or self.bytes_waiting >= self._bytes_max
            or self.congested
        ):
            self.rejected_total += 1
            reply(self._overload_error())
            return
        if not internal and (error := self.space_error(body)) is not None:
            reply(error)
            return
        if internal:
            identity = SYSTEM
        if type(body) is PutRequest:
            data: commands.Body | msgspec.Raw = body
            size = ENVELOPE_BYTES + len(body.key) + len(body.value)
            joins, need = True, BASELINE
        else:
            joins = commands.may_join(body)
            data, need = encode_body(kind, body)
            size = ENVELOPE_BYTES + len(bytes(data))
            if need < BASELINE and kind not in BEFORE_BASELINE:
                need = BASELINE
        if metadata.message or metadata.commit or metadata.hints:
            size += len(metadata.message) + len(metadata.commit)
            for key, hint in metadata.hints:
                size += len(key) + len(hint)
        if need.state_format > self._known_format:
            self._known_format = self._state_format()
            if need.state_format > self._known_format:
                again = partial(self.submit, kind, body, reply, deadline, identity=identity)
                again = partial(again, internal=internal, once=once, metadata=metadata)
                ticks = FORMAT_WAIT_TIMEOUTS * self._election_ticks
                self._defer(_Deferred(need, size, again, reply, deadline, ticks))
                return
        self._sequence = sequence = self._sequence + 1
        pause = self._election_ticks
        resend = self._tick + pause
        pending[sequence] = Pending(
            kind,
            data,
            size,
            identity,
            metadata,
            reply,
            deadline,
            internal,
            once,
            joins,
            resend,
            pause,
        )
        self.bytes_waiting += size
        unsent = self._unsent
        unsent.append(sequence)
        if len(unsent) in (1, commands.RUN_COMMANDS_MAX):
            # The first command starts a batch, and the last one fills it.
            self._wake()

    def _overload_error(self) -> KvError:
        error = ErrorKind.TOO_MANY_REQUESTS.error()
        if len(self._pending) >= self._count_max:
            error.hint = f"--max-inflight-proposals allows {self._count_max} pending writes"
        elif self.bytes_waiting >= self._bytes_max:
            error.hint = f"--max-inflight-bytes allows {self._bytes_max} bytes of pending writes"
        return error

    def _defer(self, deferred: _Deferred) -> None:
        if len(self._deferred) >= self._count_max:
            deferred.reply(_format_error(deferred.need))
        else:
            self._deferred.append(deferred)
            self.bytes_waiting += deferred.size

    def _retry_deferred(self, now: float) -> None:
        """Submit the commands whose format is now in use, and fail those that waited too long."""
        waiting, self._deferred = self._deferred, []
        for deferred in waiting:
            self.bytes_waiting -= deferred.size
            deferred.ticks_left -= self._has_leader
            if deferred.need.state_format <= self._state_format():
                deferred.submit()
            elif deferred.ticks_left > 0 and now < deferred.deadline:
                self._defer(deferred)
            elif self._has_leader:
                deliver(deferred.reply, _format_error(deferred.need))
            else:
                deliver(deferred.reply, ErrorKind.NO_LEADER.error())

    @property
    def unsent_count(self) -> int:
        """The number of commands waiting for ``take_unsent``."""
        return len(self._unsent)

    def take_unsent(self) -> list[Proposal]:
        """Return the unsent commands in as few proposals as possible."""
        unsent, self._unsent = self._unsent, []
        return [self._proposal(run) for run in self._runs(unsent)]

    def _runs(self, unsent: list[int]) -> list[list[Pending]]:
        """Group consecutive commands into runs, and assign each its run's token."""
        runs: list[list[Pending]] = []
        run: list[Pending] = []
        shared: tuple[object, ...] = ()
        token = end = size = 0
        for sequence in unsent:
            entry = self._pending.get(sequence)
            if entry is None:
                # It timed out before it was sent.
                continue
            if (
                sequence != end
                or not entry.joins
                or _traits(entry) != shared
                or size >= commands.RUN_BYTES_MAX
                or len(run) >= commands.RUN_COMMANDS_MAX
            ):
                token, shared = sequence, _traits(entry)
                run, size = [], 0
                runs.append(run)
            entry.token = token
            run.append(entry)
            size += entry.size
            end = sequence + 1
        return runs

    def _proposal(self, run: list[Pending]) -> Proposal:
        head = run[0]
        first = head.token
        low_watermark = self._low
        while low_watermark not in self._pending and low_watermark != first:
            low_watermark += 1
        self._low = low_watermark
        identity = head.identity
        envelope = (self._member, self._incarnation, first, low_watermark, head.kind)
        details = identity.user, identity.revision, int(self._wall_clock() * 1000), head.metadata
        if len(run) == 1:
            data = commands.encode(*envelope, head.body, *details)
        else:
            data = commands.encode_run(*envelope, [each.body for each in run], *details)
        return Proposal(first, data)

    def resolve(self, outcome: Applied) -> None:
        """Reply with an entry's outcome, if this process proposed it."""
        if outcome.member != self._member or outcome.incarnation != self._incarnation:
            return
        outcomes = outcome.each() if isinstance(outcome, RunOutcome) else (outcome,)
        take = self._pending.pop
        for each in outcomes:
            entry = take(each.sequence, None)
            if entry is not None:
                self.bytes_waiting -= entry.size
                # ``deliver``, inlined for speed.
                try:
                    entry.reply(each)
                except Exception:
                    log.exception("failed to deliver a response")

    def reject(self, rejected: Rejected) -> None:
        """Fail or resend the commands of a proposal that was not appended to any log."""
        token = rejected.token
        for sequence in range(token, token + commands.RUN_COMMANDS_MAX):
            entry = self._pending.get(sequence)
            # A command with a different token has since been resent in another run.
            if entry is not None and entry.token == token:
                self._reject(sequence, entry, rejected.reason)

    def _reject(self, sequence: int, entry: Pending, reason: RejectReason) -> None:
        # The failure is definite only on the first attempt; an earlier one may still be in flight.
        first = entry.attempts == 1
        if reason == RejectReason.TOO_LARGE:
            error = ErrorKind.REQUEST_TOO_LARGE.error() if first else _too_large_after_resending()
            self._fail(sequence, error)
            return
        full = reason == RejectReason.UNCOMMITTED_LIMIT
        if entry.once or (first and full and not entry.internal):
            kind = ErrorKind.TOO_MANY_REQUESTS if full else ErrorKind.NO_LEADER
            self._fail(sequence, kind.error())
            return
        if first:
            entry.sent = False
        entry.lost = True
        entry.resend_tick = self._tick + 1

    def on_leader(self, *, known: bool, here: bool) -> None:
        """Resend all commands after a leader change, because the old leader may have lost them.

        Args:
            known: Whether there is a leader.
            here: Whether this member is the leader, in which case proposals cannot be lost in
                transit.
        """
        self._has_leader = known
        self._leads = here
        if known:
            unsent, self._unsent = self._unsent, []
            for sequence in unsent:
                waiting = self._pending.get(sequence)
                if waiting is not None and waiting.once:
                    self._fail(sequence, ErrorKind.NO_LEADER.error())
            for sequence, entry in self._pending.items():
                if entry.once:
                    continue
                self._resend(sequence, entry)
            if self._unsent:
                self._wake()

    def tick(self, now: float) -> None:
        """Fail the commands that are past their deadline, and resend those that are due."""
        self._tick = tick = self._tick + 1
        if self._deferred:
            self._retry_deferred(now)
        late = [sequence for sequence, entry in self._pending.items() if entry.deadline <= now]
        for sequence in late:
            self._fail(sequence, _error_of(self._pending[sequence], ErrorKind.TIMEOUT))
        if not self._has_leader:
            return
        unsent = set(self._unsent)
        for sequence, entry in self._pending.items():
            if (
                entry.resend_tick <= tick
                and not entry.once
                and (entry.lost or not self._leads)
                and sequence not in unsent
            ):
                self._resend(sequence, entry)
        if self._unsent:
            self._wake()

    def _resend(self, sequence: int, entry: Pending) -> None:
        self.resent_total += 1
        self._unsent.append(sequence)
        entry.sent = True
        entry.attempts += 1
        entry.lost = False
        entry.resend_pause_ticks = min(2 * entry.resend_pause_ticks, RESEND_TICKS_MAX)
        entry.resend_tick = self._tick + entry.resend_pause_ticks

    def _fail(self, sequence: int, error: KvError) -> None:
        entry = self._pending.pop(sequence)
        self.bytes_waiting -= entry.size
        self.failed_total += 1
        deliver(entry.reply, error)

    def forget_applied(self, is_applied: Callable[[int, int, int], bool]) -> None:
        """Fail the commands that an installed snapshot contains, because their outcomes are lost.

        Args:
            is_applied: Returns whether the new state includes a (member, incarnation, sequence).
        """
        for sequence in list(self._pending):
            if is_applied(self._member, self._incarnation, sequence):
                self._fail(sequence, ErrorKind.TIMEOUT.unknown_outcome())

    def fail_all(self, kind: ErrorKind) -> None:
        """Fail all commands at shutdown."""
        for sequence, entry in list(self._pending.items()):
            self._fail(sequence, _error_of(entry, kind))
        waiting, self._deferred = self._deferred, []
        for deferred in waiting:
            self.bytes_waiting -= deferred.size
            deliver(deferred.reply, kind.error())

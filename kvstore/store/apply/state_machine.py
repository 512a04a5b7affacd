"""The state machine, which applies committed entries and returns their outcomes.

The same entries must produce the same state on every member, so nothing here depends on a clock,
randomness, local limits or set order. ``now`` only starts local lease deadlines, and the budget
only determines where long work pauses.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.store.apply.admin import administer
from kvstore.store.apply.attribution import attribute_each, attribute_unpublished
from kvstore.store.apply.conflicts import ConflictCheck, is_current
from kvstore.store.apply.dedup import Verdict
from kvstore.store.apply.expiries import ExpiryLog
from kvstore.store.apply.failures import FailureLog
from kvstore.store.apply.hints import prune_hints
from kvstore.store.apply.leases import matching_leases, take_checkpoint
from kvstore.store.apply.policies import (
    change_policy,
    changed_since,
    check_author,
    is_affected,
    is_outdated,
)
from kvstore.store.apply.policy_conflicts import check_basis
from kvstore.store.apply.put_batch import are_plain, put_each
from kvstore.store.apply.result import Applied, CommandOutcome, RunOutcome
from kvstore.store.apply.rolling_hash import (
    extend_by_command,
    extend_by_error,
    extend_by_retained,
    extend_by_unpublished,
    extend_by_version,
    extend_by_versions,
)
from kvstore.store.apply.snapshot_format import FORMAT_WITH_TEAM_SHARES, FORMAT_WITHOUT_TIMES
from kvstore.store.apply.snapshot_writer import Capture
from kvstore.store.apply.state import ReplicatedState
from kvstore.store.auth.authorize import authorize, permits_plain_puts
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import (
    RUN_FORMAT,
    Body,
    Command,
    LeaseCheckpoint,
    LeaseExpire,
    RewindTime,
    decode,
    decode_body,
    decode_run,
)
from kvstore.store.mvcc.txn import (
    compare_and_set,
    delete_keys,
    delete_range,
    execute_txn,
    has_puts,
    has_writes,
    put,
)
from kvstore.store.mvcc.validation import LEASE_BYTES
from kvstore.types import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseId,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    Member,
    PolicyDeleteRequest,
    PolicySetRequest,
    PutRequest,
    PutResponse,
    Record,
    TxnRequest,
    TxnResponse,
)
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.store.apply.publisher import Publisher
    from kvstore.store.auth.tokens import TokenSink
    from kvstore.store.lease.lessor import Lessor
    from kvstore.store.mvcc.policy_changes import ChangedKeys
    from raft.types import Entry

DEFAULT_QUOTA_BYTES: Final = 2 << 30
_RUN_STEP: Final = 16
"""Slow-path commands in a run between budget checks."""


class StateLimits(msgspec.Struct, frozen=True):
    """Per-member limits. They may differ between members, so they never affect apply results.

    Attributes:
        quota_bytes: The size at which writes that add data are rejected; 0 or less disables it.
        watch_records_max: Watchers read revisions with more versions than this from the log.
    """

    quota_bytes: int = DEFAULT_QUOTA_BYTES
    watch_records_max: int = 256


def is_growing(body: Body) -> bool:
    """Return whether a command is one that a lack of space rejects."""
    if isinstance(body, TxnRequest):
        return has_puts(body)
    return isinstance(body, PutRequest | LeaseGrantRequest)


class StateMachine(ReplicatedState):
    """The replicated state and the commands that change it.

    Args:
        members: The initial members.
        hub: Notified of every published revision. Bind it to ``store`` before applying.
        lessor: An empty lessor.
        limits: Per-member limits.
        budget: Bounds each slice of a large command. The caller renews it after the first slice.
        tokens: Notified when tokens are issued or revoked. Tokens are not replicated state.
    """

    __slots__ = (
        "_attributed",
        "_budget",
        "_busy",
        "_changed",
        "_conflicts",
        "_hub",
        "_limits",
        "expiries",
        "failures",
    )

    def __init__(
        self,
        members: list[Member],
        hub: Publisher,
        lessor: Lessor,
        limits: StateLimits,
        budget: Budget,
        tokens: TokenSink,
    ) -> None:
        super().__init__(members, lessor, tokens)
        self._hub = hub
        self._limits = limits
        self._budget = budget
        self.expiries = ExpiryLog()
        self.failures = FailureLog()
        self._conflicts = ConflictCheck()
        self._busy = False
        self._attributed: Command | None = None
        """The current command, if its revisions may need an attribution or hints."""
        self._changed: ChangedKeys | None = None
        """The keys whose policies changed after the current command was validated, if any did."""

    # --- queries ----------------------------------------------------------------------------------

    @property
    def size_bytes(self) -> int:
        """The size counted against the quota."""
        return self.store.used_bytes + LEASE_BYTES * len(self.lessor.leases)

    @property
    def memory_bytes(self) -> int:
        """The size counted against a memory limit."""
        return self.store.memory_bytes + LEASE_BYTES * len(self.lessor.leases)

    def would_exceed(self, cost: int) -> bool:
        """Return whether a request of this ``request_cost`` must be rejected with NOSPACE."""
        return cost > 0 and 0 < self._limits.quota_bytes <= self.size_bytes + cost

    def lacks_space_for(self, body: Body) -> bool:
        """Return whether applying a command now would fail because NOSPACE is active."""
        return self._puts_blocked and not self._corrupt and is_growing(body)

    def capture(self) -> Capture:
        """Capture the current state atomically. The caller must close the capture."""
        assert not self._busy, "capture during a command"
        return Capture(self)

    # --- applying ---------------------------------------------------------------------------------

    def apply(self, entry: Entry, now: float) -> Applied | Sliced[Applied]:
        """Apply the next committed entry.

        Args:
            entry: The entry at ``applied_index + 1``.
            now: Monotonic time in seconds.

        Returns:
            The outcome or, for a large command, a generator that returns it. The generator must be
            run to completion before the next entry.

        Raises:
            CommandError: This member cannot decode the command. The state is unchanged, and the
                member must stop because its peers may have applied it.
        """
        assert entry.index == self.applied_index + 1, "entries must be applied in order"
        assert not self._busy, "the previous entry is still being applied"
        # Only commands (kind 0) affect the state; other kinds are internal to Raft.
        if entry.kind:
            self._mark_applied(entry)
            return CommandOutcome(0, 0, 0, entry.index, None, self.store.revision)
        command = decode(entry.data)
        self._begin(command)
        if command.format == RUN_FORMAT:
            return self._apply_run(command, decode_run(command), entry, now)
        body = decode_body(command)
        origin = command.member, command.incarnation
        verdict = self.origins.admit(*origin, command.sequence, command.low_watermark)
        response: Record | KvError | None
        if verdict:
            outcome = self._complete(command, entry, verdict.error)
            outcome.duplicate = verdict == Verdict.DUPLICATE
            return outcome
        try:
            if self.auth.enabled:
                identity = Identity(command.user, command.auth_revision)
                authorize(self.auth, identity, body, self.lessor)
            is_valid = command.conflicts is None or is_current(self.store, command.conflicts)
            response = self._apply_fast(body) if is_valid else None
            if response is None:
                apply = self._apply_sliced if is_valid else self._apply_unless_stale
                work = apply(command, body, entry, now)
                self._budget.renew()
                try:
                    next(work)
                except StopIteration as stop:
                    response = stop.value
                else:
                    self._busy = True
                    return self._resume(work, command, entry)
        except KvError as error:
            response = self._reject(error)
        return self._complete(command, entry, response)

    def _begin(self, command: Command) -> None:
        """Prepare to apply a command or a run. Its timestamp never moves time backward."""
        if command.time > self.store.time and self.state_format > FORMAT_WITHOUT_TIMES:
            self.store.time = command.time
        revision = self.policies.revision
        self._changed = None
        if command.policy_revision != revision and is_outdated(command, revision):
            self._changed = changed_since(self.policies, command.policy_revision)
        has_details = revision or command.message or command.commit or command.hints
        self._attributed = command if has_details or self.auth.enabled else None

    def _resume(
        self, work: Sliced[Record | None], command: Command, entry: Entry
    ) -> Sliced[CommandOutcome]:
        response: Record | KvError | None
        try:
            response = yield from work
        except KvError as error:
            response = self._reject(error)
        self._busy = False
        return self._complete(command, entry, response)

    def _apply_run(
        self, command: Command, bodies: Sequence[Body], entry: Entry, now: float
    ) -> RunOutcome | Sliced[Applied]:
        """Apply the commands of a run in order, batching them if all are plain puts."""
        origin = command.member, command.incarnation
        verdicts = self.origins.admit_run(
            *origin, command.sequence, len(bodies), command.low_watermark
        )
        may_put = not self._puts_blocked and self._changed is None
        if verdicts is None and may_put and are_plain(bodies) and self._permits(command, bodies):
            written, responses = put_each(self.store, self.lessor, bodies)
            self.effects_hash = extend_by_versions(self.effects_hash, written)
            if self._attributed is not None:
                attribute_each(self, command, written)
            self._hub.publish_each(written)
            self._mark_applied(entry)
            return RunOutcome(*origin, command.sequence, entry.index, responses)
        work = self._apply_each(command, bodies, verdicts, entry, now)
        self._busy = True
        self._budget.renew()
        try:
            next(work)
        except StopIteration as stop:
            outcome: RunOutcome = stop.value
            return outcome
        return work

    def _permits(self, command: Command, puts: Sequence[PutRequest]) -> bool:
        """Return whether no put of a run is stale or denied. Puts cannot change permissions."""
        auth, conflicts = self.auth, command.conflicts
        if conflicts is not None and not self._conflicts.passes_all(self.store, conflicts, puts):
            return False
        return not auth.enabled or permits_plain_puts(
            auth, Identity(command.user, command.auth_revision), puts
        )

    def _apply_each(
        self,
        command: Command,
        bodies: Sequence[Body],
        verdicts: list[Verdict] | None,
        entry: Entry,
        now: float,
    ) -> Sliced[RunOutcome]:
        responses: list[tuple[Record | KvError | None, int]] = []
        store = self.store
        identity = Identity(command.user, command.auth_revision)
        response: Record | KvError | None
        slow_count = 0
        is_checked = command.conflicts is not None
        apply = self._apply_unless_stale if is_checked else self._apply_sliced
        for position, body in enumerate(bodies):
            if verdicts is not None and verdicts[position]:
                responses.append((verdicts[position].error, store.revision))
                continue
            try:
                if self.auth.enabled:
                    authorize(self.auth, identity, body, self.lessor)
                response = None if is_checked else self._apply_fast(body)
                if response is None:
                    slow_count += 1
                    if not slow_count % _RUN_STEP and self._budget.spent():
                        yield
                    response = yield from apply(command, body, entry, now)
            except KvError as error:
                response = self._reject(error)
            responses.append((response, store.revision))
        self._busy = False
        self._mark_applied(entry)
        return RunOutcome(
            command.member, command.incarnation, command.sequence, entry.index, responses
        )

    def _complete(
        self, command: Command, entry: Entry, response: Record | KvError | None
    ) -> CommandOutcome:
        self._mark_applied(entry)
        origin = command.member, command.incarnation
        return CommandOutcome(*origin, command.sequence, entry.index, response, self.store.revision)

    def _mark_applied(self, entry: Entry) -> None:
        assert not self.store.dirty, "entry finished with unpublished writes"
        self.applied_index = entry.index
        self.applied_term = entry.term

    def _reject(self, error: KvError) -> KvError:
        assert not self.store.dirty, "a rejected command modified the store"
        self.effects_hash = extend_by_error(self.effects_hash, self.store.revision, error)
        return copy_of(error)

    def _apply_fast(self, body: Body) -> Record | None:
        """Apply a put or a simple transaction without slicing; return None for anything else."""
        if self._changed is not None and is_affected(body, self._changed):
            raise ErrorKind.POLICY_CHANGED.error()
        if type(body) is PutRequest:
            return self._put(body)
        if type(body) is not TxnRequest or self._puts_blocked:
            return None
        response = compare_and_set(self.store, self.lessor, body)
        if self.store.dirty:
            self.failures.on_publish(self.store, self._publish_one(), self.applied_index + 1)
        return response

    def _apply_unless_stale(
        self, command: Command, body: Body, entry: Entry, now: float
    ) -> Sliced[Record | None]:
        """Apply a command, unless a later write has changed what its checks have read."""
        assert command.conflicts is not None, "the command was checked"
        yield from self._conflicts.check(self.store, command.conflicts, body, self._budget)
        response = self._apply_fast(body)
        if response is None:
            response = yield from self._apply_sliced(command, body, entry, now)
        return response

    def _apply_sliced(
        self, command: Command, body: Body, entry: Entry, now: float
    ) -> Sliced[Record | None]:
        """Apply any command other than a put, in slices."""
        match body:
            case TxnRequest():
                return (yield from self._txn(body))
            case DeleteRangeRequest():
                return (yield from self._delete_range(body))
            case LeaseRevokeRequest():
                self._check_not_corrupt()
                yield from self._revoke_lease(LeaseId(body.ID))
                self._hash_command(command)
                return LeaseRevokeResponse()
            case LeaseExpire():
                return (yield from self._lease_expire(body, command, entry.term))
            case CompactionRequest():
                self._check_not_corrupt()
                yield from self.store.retain(
                    body.revision, command.time, self._budget, self.state_format
                )
                self.store.compact(body.revision)
                yield from prune_hints(self.store, self._budget)
                response: Record | None = CompactionResponse()
            case PolicySetRequest() | PolicyDeleteRequest():
                self._check_not_corrupt()
                previous = check_basis(self, command, body)
                check_author(self, command, body)
                changed = yield from change_policy(self, body, command.time, self._budget)
                response = msgspec.structs.replace(changed, previous=previous)
            case LeaseGrantRequest():
                self._check_puts_allowed()
                lease = self.lessor.grant(LeaseId(body.ID), body.TTL, now, entry.index)
                self.expiries.on_grant(lease.id, command.user)
                has_teams = command.user and self.state_format >= FORMAT_WITH_TEAM_SHARES
                if has_teams and (team := self.auth.team_of_user(command.user)):
                    self.lessor.assign(lease.id, team)
                response = LeaseGrantResponse(None, lease.id, lease.ttl_seconds)
            case LeaseCheckpoint():
                take_checkpoint(self.lessor, body, entry.term)
                response = None
            case RewindTime():
                yield from self.store.rewind(body.time, self._budget)
                response = None
            case PutRequest():
                raise AssertionError("a put needs no slices")
            case _:
                response = administer(self, body, entry.index)
                self.expiries.on_administered(body, entry.index, self.store.time)
        self._hash_command(command)
        return response

    # --- keys -------------------------------------------------------------------------------------

    def _put(self, request: PutRequest) -> PutResponse:
        if self._puts_blocked:
            self._check_puts_allowed()
        previous = put(self.store, self.lessor, request)
        self._publish_one()
        return PutResponse(None, previous if request.prev_kv else None)

    def _delete_range(self, request: DeleteRangeRequest) -> Sliced[DeleteRangeResponse]:
        self._check_not_corrupt()
        if not request.key:
            raise ErrorKind.EMPTY_KEY.error()
        deleted = yield from delete_range(self.store, self.lessor, request, self._budget)
        yield from self._publish()
        self.expiries.on_delete(request, self.store.revision)
        self.failures.on_delete(request, self.applied_index + 1)
        return DeleteRangeResponse(None, len(deleted), deleted if request.prev_kv else [])

    def _txn(self, request: TxnRequest) -> Sliced[TxnResponse]:
        if self._corrupt and has_writes(request):
            raise ErrorKind.CORRUPT.error()
        if self._puts_blocked and has_puts(request):
            raise ErrorKind.NO_SPACE.error()
        response = yield from execute_txn(self.store, self.lessor, request, self._budget)
        yield from self._publish()
        return response

    def _publish_one(self) -> list[KeyValue]:
        record = self.store.publish_last()
        self.effects_hash = extend_by_version(self.effects_hash, record)
        records = [record]
        if self._attributed is not None:
            attribute_each(self, self._attributed, records)
        self._hub.publish(record.mod_revision, records)
        return records

    def _publish(self) -> Sliced[None]:
        """Hash the pending versions in slices, then publish them atomically."""
        store = self.store
        if store.unpublished_count < 2:
            if store.dirty:
                self.failures.on_publish(store, self._publish_one(), self.applied_index + 1)
            return
        self.effects_hash, records = yield from extend_by_unpublished(
            self.effects_hash, store, self._budget, self._limits.watch_records_max
        )
        if self._attributed is not None:
            yield from attribute_unpublished(self, self._attributed, self._budget)
        if records is None:
            yield from self.failures.on_large_revision(store, self.applied_index + 1, self._budget)
        store.publish()
        if records is None:
            self._hub.publish_range(store.revision)
        else:
            self._hub.publish(store.revision, records)
            self.failures.on_publish(store, records, self.applied_index + 1)

    # --- leases -----------------------------------------------------------------------------------

    def _revoke_lease(self, lease_id: LeaseId) -> Sliced[None]:
        """Revoke a lease and delete its keys, in key order, at one revision."""
        keys = self.lessor.revoke(lease_id)
        self.expiries.on_lease_end(lease_id)
        yield from delete_keys(self.store, self.lessor, keys, self._budget)
        yield from self._publish()

    def _lease_expire(
        self, request: LeaseExpire, command: Command, term: int
    ) -> Sliced[Record | None]:
        self._check_not_corrupt()
        # A deposed leader must not expire leases that its successor has renewed.
        if request.term != term:
            return None
        for lease_id in matching_leases(self.lessor, request.ids, request.granted):
            lease = self.lessor.leases[lease_id]
            keys = self.lessor.attached(lease_id)
            self.expiries.on_expiry(self.store, lease, keys)
            self.failures.on_expiry(self.store, keys)
            yield from self._revoke_lease(lease_id)
            if self._budget.spent():
                yield
        self._hash_command(command)
        return None

    # --- alarms and hashing -----------------------------------------------------------------------

    def _check_not_corrupt(self) -> None:
        if self._corrupt:
            raise ErrorKind.CORRUPT.error()

    def _check_puts_allowed(self) -> None:
        self._check_not_corrupt()
        if self._puts_blocked:
            raise ErrorKind.NO_SPACE.error()

    def _hash_command(self, command: Command) -> None:
        self.effects_hash = extend_by_command(
            self.effects_hash, self.store.revision, command.kind, bytes(command.body)
        )
        if self.store.retained:
            self.effects_hash = extend_by_retained(self.effects_hash, len(self.store.retained))

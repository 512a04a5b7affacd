"""Checks that leases and their keys live for their TTL, and not much longer.

A grant, renewal or time-to-live response promises that the lease lives that long from the start of
the call, unless it is revoked. A leader change can extend that time but never shorten it. A lease
ends once, with all its keys, and stays gone unless it is granted again.

Lease IDs can be reused, so a promise applies to an expiry only if no other grant can lie between
them. A grant of unknown outcome may apply at any later time.
"""

from collections import defaultdict
from math import inf
from typing import TYPE_CHECKING

import msgspec

from kvstore.errors import ErrorKind
from kvstore.types import RangeRequest
from tests.checking.calls import SeenRevisions, leaves, revision_of, unclaimed
from tests.checking.history import Outcome, wrong
from tests.checking.past import Past

if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

    from tests.checking.history import History, Operation
    from tests.checking.violation import ViolationError

CHECKER = "lease"
LATE_SECONDS = 8.0
"""How long a lease may outlive its TTL in a healthy cluster: a new leader adds an election timeout,
checks every half second, and retries a revocation after three seconds.
"""
UNANSWERED_SECONDS = 10.0
"""How long a renewal without a response may stay in flight; servers time out sooner."""


class _Evidence(msgspec.Struct):
    """Evidence that a lease was alive or gone.

    Attributes:
        operation: The call, or None if the evidence is the deletion of the lease's keys.
        called_at: The start of the interval in which the evidence held at some point.
        returned_at: The end of that interval.
        until: If alive, the promised expiry time.
        revision: If gone, the revision that deleted its keys.
        revoked: If gone, whether it may have been revoked.
        may_be_old: If alive, whether the evidence may predate the call.
    """

    operation: Operation | None
    called_at: float
    returned_at: float
    until: float = -inf
    revision: int = 0
    revoked: bool = False
    may_be_old: bool = False


class Life(msgspec.Struct):
    """All evidence about one lease ID."""

    grants: list[Operation] = []
    revokes: list[Operation] = []
    renewals: list[Operation] = []
    alive: list[_Evidence] = []
    gone: list[_Evidence] = []


def check(history: History, *, drift_share: float = 0.0, calm_since: float | None = None) -> None:
    """Check the leases in a history.

    Args:
        history: The recorded history.
        drift_share: The maximum relative drift between a member's clock and the clients'.
        calm_since: The time after which there were no faults and only clients moved the leader.
            None disables the check for late expiry.

    Raises:
        ViolationError: A lease ended early, late or partially, or reappeared.
    """
    checker = _LeaseChecker(history, drift_share)
    checker.read_truth()
    for lease, life in checker.lives.items():
        checker.check_early(lease, life)
        checker.check_revived(lease, life)
        if calm_since is not None:
            checker.check_late(lease, life, calm_since)


def lives_of(history: History, drift_share: float) -> dict[int, Life]:
    """Return the evidence and revocation requests for each lease."""
    return _LeaseChecker(history, drift_share).lives


class _LeaseChecker:
    def __init__(self, history: History, drift_share: float) -> None:
        self.history = history
        self.lives: dict[int, Life] = defaultdict(Life)
        self._past = Past(history.truth)
        self._drift_share = drift_share
        for operation in history.operations:
            self._read(operation)

    # --- evidence from responses

    def _read(self, operation: Operation) -> None:
        request = operation.request
        match operation.method:
            case "lease_grant":
                self._read_grant(operation)
            case "lease_keep_alive":
                self._read_renewal(operation)
            case "lease_revoke":
                self._read_revoke(operation)
            case "lease_time_to_live" if operation.outcome is Outcome.OK:
                self._record_ttl(operation, request.ID, operation.response.TTL, least=0)
            case "lease_leases" if operation.outcome is Outcome.OK:
                for status in operation.response.leases:
                    self._record_ttl(operation, status.ID, 0, least=0)
                    # Without a leader, a member lists leases from its local state.
                    self.lives[status.ID].alive[-1].may_be_old = True
            case "put" | "txn" if operation.outcome is Outcome.OK:
                self._record_keys(operation, leaves(request, operation.response))
            case "range" if operation.outcome is Outcome.OK and _is_current(request):
                self._record_keys(operation, operation.response.kvs)

    def _record_ttl(self, operation: Operation, lease: int, seconds: float, *, least: int) -> None:
        """Record a response with a lease's remaining TTL, or with its absence."""
        item = _Evidence(operation, operation.called_at, operation.returned_at)
        if seconds < least:
            self.lives[lease].gone.append(item)
            return
        item.until = operation.called_at + seconds * (1 - self._drift_share)
        self.lives[lease].alive.append(item)

    def _record_keys(self, operation: Operation, records: Iterable[Any]) -> None:
        """Record that the leases of keys that were read or written were alive."""
        for lease in sorted({getattr(each, "lease", 0) for each in records} - {0}):
            self._record_ttl(operation, lease, 0, least=0)

    def _read_grant(self, operation: Operation) -> None:
        lease = operation.request.ID
        if operation.outcome is Outcome.OK:
            lease = operation.response.ID
            self._record_ttl(operation, lease, operation.response.TTL, least=1)
        elif operation.outcome is Outcome.REJECTED:
            if ErrorKind.LEASE_EXIST.message in operation.error:
                self._record_ttl(operation, lease, 0, least=0)
            return
        if lease:
            self.lives[lease].grants.append(operation)

    def _read_renewal(self, operation: Operation) -> None:
        lease = operation.request.ID
        if operation.outcome is Outcome.OK:
            self._record_ttl(operation, lease, operation.response.TTL, least=1)
        if operation.outcome is not Outcome.REJECTED:
            self.lives[lease].renewals.append(operation)

    def _read_revoke(self, operation: Operation) -> None:
        life = self.lives[operation.request.ID]
        if operation.outcome is not Outcome.REJECTED:
            life.revokes.append(operation)
        revoked = operation.outcome is Outcome.OK
        if revoked or ErrorKind.LEASE_NOT_FOUND.message in operation.error:
            item = _Evidence(operation, operation.called_at, operation.returned_at, revoked=revoked)
            life.gone.append(item)

    # --- evidence from the ground truth

    def read_truth(self) -> None:
        """Find lease expiries: revisions that delete a lease's keys and that no call explains."""
        if not self.history.truth_at:
            return
        writers = unclaimed(self.history, self._past, SeenRevisions(self.history))
        for revision in (revision for revision, calls in writers.items() if not calls):
            gone = [record.key for record in self._past.changes_at(revision) if not record.version]
            before = [self._past.get(key, revision - 1) for key in gone]
            for lease in sorted({record.lease for record in before if record is not None} - {0}):
                self._end(lease, revision)

    def _end(self, lease: int, revision: int) -> None:
        left = self._past.keys_of(lease, revision)
        if left:
            message = f"lost keys at revision {revision} without a call, but kept {left[:8]}"
            raise self._wrong(lease, message)
        life, at = self.lives[lease], self.history.truth_at[revision]
        revoked = any(
            revoke.called_at <= at and revision_of(revoke) in (0, revision)
            for revoke in life.revokes
        )
        life.gone.append(_Evidence(None, at, at, revision=revision, revoked=revoked))

    # --- checks

    def check_early(self, lease: int, life: Life) -> None:
        """Check that the lease did not expire before a promised time."""
        for gone in life.gone:
            if gone.revoked:
                continue
            for alive in life.alive:
                if alive.until <= gone.returned_at or alive.called_at > gone.returned_at:
                    continue
                until = max(gone.returned_at, alive.returned_at)
                since = alive.called_at if gone.revision else min(alive.called_at, gone.called_at)
                if _may_be_other_lease(life, alive, gone, since, until):
                    continue
                if not gone.revision and _may_be_revoked(life, alive.called_at, until):
                    continue
                message = f"ended before {alive.until:.6f}, its promised expiry"
                raise self._wrong(lease, message, alive, gone)

    def check_revived(self, lease: int, life: Life) -> None:
        """Check that no client saw the lease after another saw that it was gone."""
        for gone in life.gone:
            for alive in life.alive:
                if alive.called_at <= gone.returned_at or alive.may_be_old:
                    continue
                if not _may_be_regranted(life, gone, alive.returned_at):
                    raise self._wrong(lease, "reappeared after it ended", gone, alive)

    def check_late(self, lease: int, life: Life, calm_since: float) -> None:
        """Check that the lease did not long outlive its TTL while the cluster was healthy."""
        if not life.grants:
            return
        seconds = max(
            grant.request.TTL if grant.response is None else grant.response.TTL
            for grant in life.grants
        )
        renewed = [calm_since]
        for operation in (*life.grants, *life.renewals):
            late = min(operation.returned_at, operation.called_at + UNANSWERED_SECONDS)
            renewed.append(late)
        due = max(renewed) + seconds * (1 + self._drift_share) + LATE_SECONDS
        for alive in life.alive:
            if alive.called_at > due:
                raise self._wrong(lease, f"should have ended before {due:.6f}", alive)
        kept = self._past.keys_of(lease, max(self.history.truth, default=0))
        if kept and due < self.history.ended_at < inf:
            message = f"should have ended before {due:.6f}, but still has {kept[:8]}"
            raise self._wrong(lease, message)

    def _wrong(self, lease: int, message: str, *evidence: _Evidence) -> ViolationError:
        for item in evidence:
            if item.operation is None:
                message += (
                    f"; its keys were deleted at revision {item.revision}, {item.called_at:.6f}"
                )
        calls = [item.operation for item in evidence if item.operation is not None]
        return wrong(CHECKER, f"lease {lease} {message}", *calls)


def _may_be_other_lease(
    life: Life, alive: _Evidence, gone: _Evidence, since: float, until: float
) -> bool:
    """Return whether a promise may belong to another lease with the same ID. That is so if it is a
    grant that may follow the expiry, or if another grant may lie between them.
    """
    return any(
        (_is_after(grant, gone) if gone.revision else gone.called_at <= grant.returned_at)
        if grant is alive.operation
        else grant.called_at <= until and (grant.returned_at >= since or _is_after(grant, gone))
        for grant in life.grants
    )


def _may_be_regranted(life: Life, gone: _Evidence, until: float) -> bool:
    """Return whether a grant may have followed an expiry."""
    return any(
        grant.called_at <= until
        and (
            _is_after(grant, gone)
            if gone.revision and grant.outcome is Outcome.OK
            else grant.returned_at >= gone.called_at
        )
        for grant in life.grants
    )


def _is_after(grant: Operation, gone: _Evidence) -> bool:
    return 0 < gone.revision <= revision_of(grant)


def _may_be_revoked(life: Life, since: float, until: float) -> bool:
    return any(revoke.called_at <= until and revoke.returned_at >= since for revoke in life.revokes)


def _is_current(request: RangeRequest) -> bool:
    return request.revision <= 0 and not request.serializable and not request.count_only

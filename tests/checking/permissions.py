"""Checks that permissions take effect when granted and end when revoked.

Calls set and unset *facts*: a user has a role, a role may read a range, a user has a password. A
fact *may* have held during a call if it may have been set by then and was not certainly unset in
between. It *held* throughout if it was set beforehand and cannot have been unset since. Allowing a
call is a violation only if a needed fact cannot have held, and rejecting it only if all of them
held. Calls, including permission changes, are ordered by time and by response revision.

Once a revocation is acknowledged, no member may use the permission, even for serializable reads and
watches. A partitioned or paused member may do so until it catches up, so this applies only before
the first fault (``History.calm_until``). After that, only revisions are compared.
"""

from collections import defaultdict
from math import inf
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import astuple, replace

from kvstore.errors import ErrorKind
from kvstore.store.mvcc.keyrange import upper_bound
from kvstore.types import (
    DeleteRangeRequest,
    Permission,
    PermissionType,
    PutRequest,
    RangeRequest,
    TxnRequest,
)
from tests.checking.calls import KEY_CALLS, has_written, is_serializable, leaves, revision_of
from tests.checking.history import Outcome, wrong
from tests.checking.violation import ViolationError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.checking.history import History, Operation, Watch

CHECKER = "auth"
ROOT = "root"
"""The role with all permissions."""
KNOWN_SECONDS = 0.25
"""A partitioned member may reject a newly granted permission. Its last linearizable response shows
which permissions it knows, for this long: no client restarts it within that time.
"""
ROOT_CALLS = (
    "compact",
    "user_add",
    "user_delete",
    "user_change_password",
    "user_grant_role",
    "user_revoke_role",
    "role_add",
    "role_delete",
    "role_grant_permission",
    "role_revoke_permission",
    "auth_enable",
    "auth_disable",
)

type Fact = tuple[str, ...] | tuple[str, str, bytes, bytes]
"""One of ("off",), ("has", user, role), ("password", user, password), ("read", role, key, range
end) or ("write", ...).
"""
OFF: Fact = ("off",)
"""Authentication is disabled."""
type Need = tuple[str, bytes, bytes]
"""A required permission: "read" or "write", and a range."""


def check(history: History) -> None:
    """Check the authorization decisions in a history.

    Args:
        history: The recorded history. It must start without users and contain every change to users
            and roles.

    Raises:
        ViolationError: A call was allowed without permission, or rejected despite permission.
    """
    facts = _Facts(history)
    if not facts.was_ever_on:
        return
    for operation in history.operations:
        if operation.outcome is Outcome.OK:
            for moment in _moments_of(operation, history.calm_until):
                _check_allowed(operation, facts, moment)
        elif operation.outcome is Outcome.REJECTED:
            _check_rejected(operation, facts, history)
    for watch in history.watches:
        _check_watch(watch, history, facts)


# --- facts over time ------------------------------------------------------------------------------


class Moment(msgspec.Struct):
    """The bounds on when something happened, in both time and revisions.

    Attributes:
        since: Calls that returned before this time precede it.
        until: Calls made after this time follow it.
        revision: Changes at lower revisions precede it.
        revision_max: Changes at higher revisions follow it.
    """

    since: float
    until: float
    revision: int = 0
    revision_max: float = inf


def _moments_of(operation: Operation, calm_until: float) -> list[Moment]:
    """Return the moments at which a successful call needed its permissions."""
    moment = Moment(operation.called_at, operation.returned_at)
    place = revision_of(operation)
    if operation.method in KEY_CALLS and place:
        moment.revision, moment.revision_max = place, place - has_written(operation.response)
    if not is_serializable(operation.request):
        return [moment]
    # A member serves this from possibly stale state, so the revision and the response time are
    # separate moments. A permission may be revoked and granted again between them.
    then = replace(moment, since=-inf)
    now = replace(moment, revision_max=inf)
    return [then, now] if operation.returned_at <= calm_until else [then]


def _sets(operation: Operation) -> list[Fact]:
    """Return the facts that a call sets."""
    request = operation.request
    match operation.method:
        case "auth_disable":
            return [OFF]
        case "user_add" | "user_change_password":
            return [("password", request.name, request.password)]
        case "user_grant_role":
            return [("has", request.user, request.role)]
        case "role_grant_permission":
            given = request.perm
            return [(kind, request.name, given.key, given.range_end) for kind in _kinds(given)]
    return []


def _ends(operation: Operation, fact: Fact) -> bool:
    """Return whether a call unsets a fact."""
    request = operation.request
    match operation.method, *fact:
        case "auth_enable", "off":
            return True
        case "user_add" | "user_change_password", "password", user, password:
            return bool(user == request.name and password != request.password)
        case "user_delete", "has" | "password", user, _:
            return bool(user == request.name)
        case "user_revoke_role", "has", user, role:
            return (user, role) == (request.name, request.role)
        case "role_delete", "has", _, role:
            return bool(role == request.role)
        case "role_delete", _, role, _, _:
            return bool(role == request.role)
        case "role_revoke_permission", _, role, key, range_end:
            return (role, key, range_end) == (request.role, request.key, request.range_end)
        case "role_grant_permission", kind, role, key, range_end:
            # A grant for the same range replaces the old one.
            given = request.perm
            same = (role, key, range_end) == (request.name, given.key, given.range_end)
            return same and kind not in _kinds(given)
    return False


def _kinds(given: Permission) -> list[str]:
    without = {"read": PermissionType.WRITE, "write": PermissionType.READ}
    return [kind for kind, other in without.items() if given.permType != other]


class _Facts:
    """The calls that set and unset each fact."""

    def __init__(self, history: History) -> None:
        changes = [
            operation
            for operation in history.operations
            if operation.method in ROOT_CALLS and operation.outcome is not Outcome.REJECTED
        ]
        self._sets: dict[Fact, list[Operation | None]] = defaultdict(list)
        # Authentication is initially disabled.
        self._sets[OFF].append(None)
        for operation in changes:
            for fact in _sets(operation):
                self._sets[fact].append(operation)
        self._ends = {
            fact: [operation for operation in changes if _ends(operation, fact)]
            for fact in self._sets
        }
        self.was_ever_on = bool(self._ends[OFF])

    def _known(self, kind: str, owner: str) -> list[Any]:
        """Return the roles that a user, or the ranges that a role, may ever have had."""
        return [fact[2:] for fact in self._sets if fact[:2] == (kind, owner)]

    def may_hold(self, fact: Fact, moment: Moment) -> bool:
        """Return whether a fact may have held at some point in a moment."""
        return any(
            _may_precede(change, moment) and not _is_over(change, self._ends[fact], moment)
            for change in self._sets.get(fact, ())
        )

    def held(self, fact: Fact, since: float, until: float) -> bool:
        """Return whether a fact certainly held throughout an interval."""
        return any(
            change is not None
            and change.returned_at < since
            and not any(
                end.called_at <= until and end.returned_at >= change.called_at
                for end in self._ends[fact]
            )
            for change in self._sets.get(fact, ())
        )

    def missing_permission(self, user: str, needs: list[Need], moment: Moment) -> str:
        """Describe a needed permission that the user certainly lacked, or return ""."""
        if self.may_hold(OFF, moment):
            return ""
        if not user:
            return "authentication was enabled, but the caller was anonymous"
        known = [role for (role,) in self._known("has", user)]
        roles = sorted(role for role in known if self.may_hold(("has", user, role), moment))
        if ROOT in roles:
            return ""
        for kind, key, range_end in needs:
            ranges = [
                each
                for role in roles
                for each in self._known(kind, role)
                if self.may_hold((kind, role, *each), moment)
            ]
            if not _covers(ranges, key, range_end):
                return f"{user} could not {kind} {key!r} to {range_end!r}, having {roles}"
        return ""

    def had(self, user: str, needs: list[Need], since: float, until: float) -> bool:
        """Return whether a user certainly had all needed permissions throughout an interval."""
        return all(
            any(
                self.held(("has", user, role), since, until)
                and self.held((kind, role, *each), since, until)
                for (role,) in self._known("has", user)
                for each in self._known(kind, role)
                if _covers([each], key, range_end)
            )
            for kind, key, range_end in needs
        )


def _may_precede(change: Operation | None, moment: Moment) -> bool:
    """Return whether a change (None: the initial state) may precede the end of a moment."""
    if change is None:
        return True
    return change.called_at <= moment.until and revision_of(change) <= moment.revision_max


def _is_over(change: Operation | None, ends: list[Operation], moment: Moment) -> bool:
    """Return whether a change (None: the initial state) was certainly undone before a moment."""
    return any(
        (end.returned_at < moment.since or (revision_of(end) or inf) < moment.revision)
        and (change is None or _is_after(end, change))
        for end in ends
    )


def _is_after(later: Operation, earlier: Operation) -> bool:
    return earlier.returned_at < later.called_at or (
        (revision_of(earlier) or inf) < revision_of(later)
    )


def _covers(ranges: list[tuple[bytes, bytes]], key: bytes, range_end: bytes) -> bool:
    """Return whether the union of the ranges covers another range."""
    high = upper_bound(key, range_end)
    if high is not None and high <= key:
        return True
    low = key
    for first, end in sorted(ranges):
        last = upper_bound(first, end)
        if first > low:
            return False
        if last is None:
            return True
        low = max(low, last)
        if high is not None and low >= high:
            return True
    return False


# --- allowed and rejected calls -------------------------------------------------------------------


def _check_allowed(operation: Operation, facts: _Facts, moment: Moment) -> None:
    method, request, user = operation.method, operation.request, operation.user
    reason = ""
    if method in KEY_CALLS:
        reason = facts.missing_permission(user, list(_needs(request)), moment)
    elif method in ROOT_CALLS:
        if not facts.may_hold(OFF, moment) and not facts.may_hold(("has", user, ROOT), moment):
            reason = f"{user or 'an anonymous caller'} is not root"
    elif method == "authenticate":
        fact = ("password", request.name, request.password)
        reason = "" if facts.may_hold(fact, moment) else "the password was wrong"
    if reason:
        raise wrong(CHECKER, f"was allowed, {reason}", operation)


def _check_rejected(operation: Operation, facts: _Facts, history: History) -> None:
    if ErrorKind.PERMISSION_DENIED.message not in operation.error:
        return
    # A call with a lease also needs permissions for the lease's other keys.
    leased = any(getattr(leaf, "lease", 0) for leaf in leaves(operation.request))
    if operation.method not in KEY_CALLS or leased:
        return
    known = _known_since(history, operation.member, operation.called_at)
    needs = list(_needs(operation.request))
    if facts.had(operation.user, needs, known, operation.returned_at):
        raise wrong(CHECKER, f"rejected although {operation.user} had permission", operation)


def _known_since(history: History, member: int, at: float) -> float:
    """Return the start of the member's last linearizable call, or -inf if there is none. The member
    knows all permission changes made before that time.
    """
    return max(
        (
            each.called_at
            for each in history.operations
            if at - KNOWN_SECONDS <= each.returned_at < at
            and (each.member, each.outcome) == (member, Outcome.OK)
            and each.method in KEY_CALLS
            and not is_serializable(each.request)
        ),
        default=-inf,
    )


def _check_watch(watch: Watch, history: History, facts: _Facts) -> None:
    """Check that no event committed after a revocation is delivered. Before the first fault, no
    event at all may be delivered after the revocation.
    """
    request = watch.request
    needs: list[Need] = [("read", request.key or b"\0", request.range_end)]
    for at, response in watch.responses:
        for event in response.events:
            assert event.kv is not None, "the event has no key"
            committed_at = history.truth_at.get(event.kv.mod_revision)
            if committed_at is None:
                continue
            since = at if at <= history.calm_until else committed_at
            moment = Moment(since, max(at, committed_at), event.kv.mod_revision)
            reason = facts.missing_permission(watch.user, needs, moment)
            if reason:
                raise ViolationError(
                    CHECKER,
                    f"a watch on member {watch.member}, since {watch.opened_at:.6f}, received "
                    f"{event} of {committed_at:.6f} at {at:.6f}; {reason}\n  {request}",
                )


def _needs(request: Any) -> Iterator[Need]:
    """Yield the permissions that a request needs, including both branches of a transaction."""
    match request:
        case RangeRequest():
            yield "read", request.key, request.range_end
        case PutRequest():
            yield "write", request.key, b""
            if request.prev_kv:
                yield "read", request.key, b""
        case DeleteRangeRequest():
            yield "write", request.key, request.range_end
            if request.prev_kv:
                yield "read", request.key, request.range_end
        case TxnRequest():
            for compare in request.compare:
                yield "read", compare.key, compare.range_end
            for operation in (*request.success, *request.failure):
                for part in astuple(operation):
                    yield from _needs(part)

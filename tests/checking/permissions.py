"""Does a right end when it is taken away, and count from when it was given on?

Each thing that users and roles are made of (whether a user has a role, whether a role may read a
range, what the password is) is set and unset by calls. It *may* have held at some time of a call if
it was set by then, and no other call, which certainly came after that, certainly came before. It
*held* throughout if it was set before, and nothing that might unset it can have come in between.
Only what may not have held is wrong to allow, and only what held is wrong to refuse. What came
first is told by time and by the revisions in the answers, those of changes of rights among them.

Once it is acknowledged that a right is gone, no member serves by it, not even serializable reads
and watches. A member that is cut off or stands still may, until it is back: so those are held to
this only until something went wrong (``History.calm_until``); after that revisions alone count.
"""

from __future__ import annotations

from collections import defaultdict
from math import inf
from typing import TYPE_CHECKING, Any, TypeAlias

import msgspec
from msgspec.structs import astuple, replace

from kvstore.errors import ErrorKind
from kvstore.mvcc.keyrange import upper_bound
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
"""The role that may do everything."""
KNOWN_SECONDS = 0.25
"""A member that is cut off may refuse what was given meanwhile. Which rights it knows of is told by
its last answer that is not of the past, for so long: no client starts it anew within that time."""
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

Fact: TypeAlias = tuple[str, ...] | tuple[str, str, bytes, bytes]
"""What may hold: ("off",), ("has", user, role), ("password", user, password), and ("read", role,
key, range end) or ("write", ...).
"""
OFF: Fact = ("off",)
"""Authentication is."""
Need: TypeAlias = tuple[str, bytes, bytes]
"""A right to "read" or "write", of which range."""


def check(history: History) -> None:
    """Judge a history.

    Args:
        history: What clients did and saw. There were no users before, and every change of users
            and roles is in it.

    Raises:
        ViolationError: A user was allowed what it had no permission for, or refused what it had.
    """
    rights = _Rights(history)
    if not rights.was_ever_on:
        return
    for operation in history.operations:
        if operation.outcome is Outcome.OK:
            for moment in _moments_of(operation, history.calm_until):
                _check_allowed(operation, rights, moment)
        elif operation.outcome is Outcome.REFUSED:
            _check_refused(operation, rights, history)
    for watch in history.watches:
        _check_watch(watch, history, rights)


# --- what holds when ------------------------------------------------------------------------------


class Moment(msgspec.Struct):
    """When something happened: between two times, and between two revisions of the store, by which
    changes of rights are placed too.

    Attributes:
        since: What was answered before came before.
        until: What was called afterwards came afterwards.
        revision: What was applied at an earlier one came before.
        revision_max: What was applied at a later one came afterwards.
    """

    since: float
    until: float
    revision: int = 0
    revision_max: float = inf


def _moments_of(operation: Operation, calm_until: float) -> list[Moment]:
    """When a call that was answered needed its rights."""
    moment = Moment(operation.called_at, operation.returned_at)
    place = revision_of(operation)
    if operation.method in KEY_CALLS and place:
        moment.revision, moment.revision_max = place, place - has_written(operation.response)
    if not is_serializable(operation.request):
        return [moment]
    # A member answers from its own state, however old. So the revision and the time of its answer
    # are two moments: between them a right may have been taken away and given again.
    then = replace(moment, since=-inf)
    now = replace(moment, revision_max=inf)
    return [then, now] if operation.returned_at <= calm_until else [then]


def _sets(operation: Operation) -> list[Fact]:
    """What is so once a call was made."""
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
    """Whether something is no longer so once a call was made."""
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
            # The same range replaces.
            given = request.perm
            same = (role, key, range_end) == (request.name, given.key, given.range_end)
            return same and kind not in _kinds(given)
    return False


def _kinds(given: Permission) -> list[str]:
    without = {"read": PermissionType.WRITE, "write": PermissionType.READ}
    return [kind for kind, other in without.items() if given.permType != other]


class _Rights:
    """The calls that set each fact, and those that end it."""

    def __init__(self, history: History) -> None:
        changes = [
            operation
            for operation in history.operations
            if operation.method in ROOT_CALLS and operation.outcome is not Outcome.REFUSED
        ]
        self._sets: dict[Fact, list[Operation | None]] = defaultdict(list)
        # It was off in the beginning.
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
        """The roles that a user may have had, or the ranges of a role."""
        return [fact[2:] for fact in self._sets if fact[:2] == (kind, owner)]

    def may_hold(self, fact: Fact, moment: Moment) -> bool:
        """Whether it may have been so at some time of a moment."""
        return any(
            _may_precede(change, moment) and not _is_over(change, self._ends[fact], moment)
            for change in self._sets.get(fact, ())
        )

    def held(self, fact: Fact, since: float, until: float) -> bool:
        """Whether it was certainly so all the time between these two."""
        return any(
            change is not None
            and change.returned_at < since
            and not any(
                end.called_at <= until and end.returned_at >= change.called_at
                for end in self._ends[fact]
            )
            for change in self._sets.get(fact, ())
        )

    def why_not(self, user: str, needs: list[Need], moment: Moment) -> str:
        """What a user certainly may not do, of all that is needed; "" if there is nothing."""
        if self.may_hold(OFF, moment):
            return ""
        if not user:
            return "authentication was on, and the caller named no user"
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
        """Whether a user certainly had every right that is needed, all the time."""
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
    """Whether a change (None: what was first) may have come before the end of a moment."""
    if change is None:
        return True
    return change.called_at <= moment.until and revision_of(change) <= moment.revision_max


def _is_over(change: Operation | None, ends: list[Operation], moment: Moment) -> bool:
    """Whether what a change set (None: what was first) was certainly ended before a moment."""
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
    """Whether ranges together have every key of another one."""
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


# --- what was allowed, and what was refused -------------------------------------------------------


def _check_allowed(operation: Operation, rights: _Rights, moment: Moment) -> None:
    method, request, user = operation.method, operation.request, operation.user
    why = ""
    if method in KEY_CALLS:
        why = rights.why_not(user, list(_needs(request)), moment)
    elif method in ROOT_CALLS:
        if not rights.may_hold(OFF, moment) and not rights.may_hold(("has", user, ROOT), moment):
            why = f"{user or 'a caller without a name'} is not root"
    elif method == "authenticate":
        fact = ("password", request.name, request.password)
        why = "" if rights.may_hold(fact, moment) else "the password was another one"
    if why:
        raise wrong(CHECKER, f"was allowed, {why}", operation)


def _check_refused(operation: Operation, rights: _Rights, history: History) -> None:
    if ErrorKind.PERMISSION_DENIED.message not in operation.error:
        return
    # A lease asks for rights to its other keys, too.
    leased = any(getattr(leaf, "lease", 0) for leaf in leaves(operation.request))
    if operation.method not in KEY_CALLS or leased:
        return
    known = _known_since(history, operation.member, operation.called_at)
    needs = list(_needs(operation.request))
    if rights.had(operation.user, needs, known, operation.returned_at):
        raise wrong(CHECKER, f"was refused, {operation.user} had every right to it", operation)


def _known_since(history: History, member: int, at: float) -> float:
    """Since when at least a member knows of all rights: when a call began that it answered by what
    is current; -inf: it may know of none.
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


def _check_watch(watch: Watch, history: History, rights: _Rights) -> None:
    """No event comes that was committed after the right to see it was gone; and none at all after
    that, as long as nothing went wrong.
    """
    request = watch.request
    needs: list[Need] = [("read", request.key or b"\0", request.range_end)]
    for at, response in watch.responses:
        for event in response.events:
            assert event.kv is not None, "an event has a key"
            committed_at = history.truth_at.get(event.kv.mod_revision)
            if committed_at is None:
                continue
            since = at if at <= history.calm_until else committed_at
            moment = Moment(since, max(at, committed_at), event.kv.mod_revision)
            why = rights.why_not(watch.user, needs, moment)
            if why:
                raise ViolationError(
                    CHECKER,
                    f"a watch on member {watch.member}, since {watch.opened_at:.6f}, was told "
                    f"{event} of {committed_at:.6f} at {at:.6f}; {why}\n  {request}",
                )


def _needs(request: Any) -> Iterator[Need]:
    """Which rights a call needs: of a transaction those of both branches."""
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

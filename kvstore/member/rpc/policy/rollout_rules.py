"""Enforcement of ``require_rollout`` and ``require_approval``: the writes that may pass them.

Leases need no check here. The state machine rejects the rule while one of its keys has a lease
(``kvstore/store/apply/policies.py``), and no write can attach one afterward.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

from kvstore import types as t
from kvstore.documents.type_markers import is_marker
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext, CommitContext
from kvstore.member.rpc.records.untried import hiding_override
from kvstore.schemas.checker import key_text
from kvstore.store.apply import StateMachine
from kvstore.store.auth.delegation import manages_policy
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.ranges import Coverage
from kvstore.store.commands import SYSTEM_AUTH_REVISION, Body
from kvstore.store.mvcc.keyrange import prefix_end, upper_bound
from kvstore.util.quoting import prefix_argument

_SYSTEM_END: Final = prefix_end(t.SYSTEM_PREFIX)


def check_rollout_rules(
    machine: StateMachine, request: Body, caller: CallContext, identity: Identity
) -> bool:
    """Check an authorized write or lease revocation, and return whether it needed a special role.

    Raises:
        KvError: ROLLOUT_REQUIRED or ROOT_REQUIRED.
    """
    is_root = not machine.auth.enabled or machine.auth.is_root(identity.user)
    if caller.emergency and not is_root:
        written = ((key, end) for key, end, _ in _writes(machine, request, may_mark=False))
        if problem := emergency_problem(machine, identity.user, written):
            raise ErrorKind.ROOT_REQUIRED.detailed(problem)
    needs_root = caller.emergency
    if not machine.policies.requires_rollouts:
        return needs_root
    is_client = identity.revision > SYSTEM_AUTH_REVISION
    for key, range_end, lease in _writes(machine, request, may_mark=not caller.hints):
        policy = machine.policies.rollout_policy(key, range_end)
        if policy is not None:
            _check_protected(policy, caller, key if range_end else None, has_lease=bool(lease))
        if is_client and _is_reserved(key, range_end):
            if not is_root:
                raise _reserved_error()
            needs_root = True
    if is_client and not caller.emergency:
        _check_deleted_overrides(machine, request)
    return needs_root


def emergency_problem(
    machine: StateMachine, user: str, ranges: Iterable[tuple[bytes, bytes]]
) -> str:
    """Return why a user may not change some keys in an emergency, or an empty string.

    Root always may. An admin may change the keys that it administers, if it could also lift each
    policy that requires their rollout. ``ranges`` has each key with its range end.
    """
    auth = machine.auth
    if not auth.enabled or auth.is_root(user):
        return ""
    access = auth.access(user)
    others = "only root and an admin of the keys can make an emergency change"
    if not access.admin:
        return others
    administered = Coverage((prefix, prefix_end(prefix)) for prefix in access.admin)
    for key, range_end in ranges:
        # A rollout writes its records beside the keys. Clients have their own rule for those.
        if key.startswith(t.SYSTEM_PREFIX) and not range_end:
            continue
        if not administered.covers(key, range_end):
            return others
        for policy in machine.policies.with_enclosing(key, range_end):
            is_own = policy.delegated and manages_policy(access, policy.prefix)
            if policy.require_rollout and not is_own:
                return (
                    f'you cannot change the policy on "{key_text(policy.prefix)}", which requires '
                    "a rollout; start one, or ask root to make the emergency change"
                )
    return ""


def _check_protected(
    policy: t.Policy, caller: CallContext, deleted_from: bytes | None, *, has_lease: bool
) -> None:
    """Reject a write under a policy. ``deleted_from`` is the start of a deleted range."""
    if has_lease:
        raise ErrorKind.ROLLOUT_REQUIRED.detailed(
            f"keys under \"{key_text(policy.prefix)}\" change only through 'kvstore rollout', so "
            "they cannot have a lease; use another prefix for locks, elections and services"
        )
    if isinstance(caller, CommitContext):
        if policy.require_approval and not (caller.is_approved or caller.emergency):
            raise ErrorKind.ROLLOUT_REQUIRED.detailed(
                f'changes under "{key_text(policy.prefix)}" need an approval, and this rollout has '
                "none; abort it, start it again, and have another user run "
                "'kvstore rollout approve'"
            )
    elif not caller.emergency:
        if deleted_from is not None:
            raise _deletion_error(policy, deleted_from)
        raise t.rollout_required(policy)


def _deletion_error(policy: t.Policy, start: bytes) -> KvError:
    """Explain how to delete a range of keys, even if no instance is left for a rollout."""
    folder = start if start.startswith(policy.prefix) and start.endswith(b"/") else policy.prefix
    needs_instances = bool(policy.min_bake_seconds) or not policy.require_approval
    steps = "" if needs_instances else " --steps none"
    command = f"kvstore edit --prefix {prefix_argument(folder)} --rollout{steps}"
    error = t.rollout_required(policy, f"remove them in `{command}`")
    if policy.delegated:
        error.hint = (
            "if their service is retired, first lift the rule: kvstore policy set "
            f"{prefix_argument(policy.prefix)} "
            "--no-require-rollout --no-require-approval --min-bake 0"
        )
    elif needs_instances:
        error.hint = (
            "a rollout needs a running instance; if their service is retired, root repeats this "
            "deletion with --emergency -m REASON"
        )
    return error


def _check_deleted_overrides(machine: StateMachine, request: Body) -> None:
    """Reject a direct deletion that would give instances a change that no canary has tried."""
    for each in _requests(request):
        if isinstance(each, t.DeleteRangeRequest) and (
            key := hiding_override(machine, each.key, each.range_end)
        ):
            folder = prefix_argument(key[: key.rfind(b"/") + 1])
            raise ErrorKind.ROLLOUT_REQUIRED.detailed(
                f'"{key_text(key)}" overrides a key that requires a rollout, and no instance has '
                "tried that key's last change"
            ).advise(f"; remove the override in `kvstore edit --prefix {folder} --rollout`")


def _is_reserved(key: bytes, range_end: bytes) -> bool:
    high = upper_bound(key, range_end)
    return key < _SYSTEM_END and (high is None or high > max(key, t.SYSTEM_PREFIX))


def _reserved_error() -> KvError:
    return ErrorKind.ROOT_REQUIRED.detailed(
        f"a policy requires rollouts, so only root can change the records under "
        f"{t.SYSTEM_PREFIX.decode()}; use 'kvstore rollout', or leave these keys out"
    )


def _only_marks_layer(machine: StateMachine, put: t.PutRequest) -> bool:
    """Return whether a put marks a layer as empty on purpose, which changes no value."""
    if put.value or put.lease or not put.key.endswith(b"/"):
        return False
    stored = machine.store.get(put.key)
    is_candidate = machine.store.get(t.CANDIDATES_PREFIX + put.key) is not None
    has_value = is_candidate or (stored is not None and bool(stored.value))
    return not (has_value or is_marker(put.key) or _is_reserved(put.key, b""))


def _requests(request: Body) -> Iterator[Body]:
    """Yield a request, or for a transaction the writes in every branch that can run."""
    pending: list[Body | None] = [request]
    while pending:
        each = pending.pop()
        if isinstance(each, t.TxnRequest):
            # Without compares, the failure branch cannot run. Dry runs probe permissions with it.
            for op in (*each.success, *(each.failure if each.compare else ())):
                pending += (op.request_put, op.request_delete_range, op.request_txn)
        elif each is not None:
            yield each


def _writes(
    machine: StateMachine, request: Body, *, may_mark: bool
) -> Iterator[tuple[bytes, bytes, int]]:
    """Yield the key, range end and lease of each write, in every branch that can run.

    With ``may_mark``, the marks of empty layers are omitted.
    """
    for each in _requests(request):
        if isinstance(each, t.PutRequest):
            if not (may_mark and _only_marks_layer(machine, each)):
                yield each.key, b"", each.lease
        elif isinstance(each, t.DeleteRangeRequest):
            yield each.key, each.range_end, 0
        elif isinstance(each, t.LeaseRevokeRequest):
            keys = machine.lessor.attached(t.LeaseId(each.ID))
            position = bisect_left(keys, t.SYSTEM_PREFIX)
            if position < len(keys) and keys[position] < _SYSTEM_END:
                yield keys[position], b"", 0

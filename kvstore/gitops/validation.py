"""Checks a plan against the schemas of its prefix policies before anything is written."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kvstore.client import Store
from kvstore.client.rpc.policies import PolicyMethods
from kvstore.clientutil.quoting import escape_bytes, escape_text
from kvstore.clientutil.retry import print_status
from kvstore.errors import KvError, KvstoreError
from kvstore.gitops.apply_plan import PlannedChange
from kvstore.gitops.plan import Plan
from kvstore.gitops.plan_writer import is_too_large
from kvstore.types import (
    DeleteRangeRequest,
    PutRequest,
    Violation,
)


class PolicyViolationError(KvstoreError):
    """The planned values violate a policy."""


def check_plan(store: Store, plan: Plan, warn: Callable[[str], None] = print_status) -> None:
    """Validate the new values, and the rules that span keys on the state that would result.

    Raises:
        PolicyViolationError: The message lists the violations.
    """
    changes = [
        change
        for change in plan.changes
        if (policy := plan.policies.match(change.key)).schema or policy.format
    ]
    if not changes:
        return
    try:
        _validate(store, changes, whole=True)
    except KvError as error:
        if not is_too_large(error):
            raise
        _validate_in_parts(store, changes)
        warn(
            "warning: the changes exceed --max-request-bytes, so each value was validated, but "
            "not the rules that span keys"
        )


def _validate_in_parts(store: Store, changes: Sequence[PlannedChange]) -> None:
    try:
        _validate(store, changes, whole=False)
    except KvError as error:
        if len(changes) == 1 or not is_too_large(error):
            raise
        half = len(changes) // 2
        _validate_in_parts(store, changes[:half])
        _validate_in_parts(store, changes[half:])


def _validate(store: Store, changes: Sequence[PlannedChange], *, whole: bool) -> None:
    puts = [PutRequest(key, value) for key, _, value in changes if value is not None]
    deletes = [DeleteRangeRequest(key) for key, _, value in changes if value is None]
    response = PolicyMethods(store.transport).policy_validate(puts, deletes, whole=whole)
    if response.violations:
        lines = [*map(_describe, response.violations), *(["and more"] if response.more else [])]
        raise PolicyViolationError("\n  ".join(["the changes violate a policy:", *lines]))


def _describe(violation: Violation) -> str:
    details = ": ".join(filter(None, (violation.location, violation.message)))
    return f"{escape_bytes(violation.key)}: {escape_text(f'{details} ({violation.rule})')}"

"""Checks a plan against the schemas of its prefix policies before anything is written."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.client import Client, Store
from kvstore.client.lowlevel import run
from kvstore.documents.keys import is_lock_key
from kvstore.documents.planning.changes import PlannedChange, validation_of
from kvstore.errors import ErrorKind, KvError, KvstoreError
from kvstore.shared.policy.missing import already_missing, describe_missing, removal_advice
from kvstore.shared.policy.scope import PrefixValues
from kvstore.shared.policy.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.gitops.plan_writer import is_too_large
from kvstore.types import SYSTEM_PREFIX, Policy, Violation, calls
from kvstore.util.quoting import escape_bytes, escape_text

LOCAL_SECONDS: Final = 60.0
"""The CPU time limit for checking one policy's rules that span keys in this process."""
SHOWN_MAX: Final = 100


class PolicyViolationError(KvstoreError):
    """The planned values violate a policy."""


def check_plan(store: Store, plan: Plan) -> list[str]:
    """Validate the new values, and the rules that span keys on the state that would result.

    Returns:
        The warnings, as printable text.

    Raises:
        PolicyViolationError: The message lists the violations.
    """
    changes = [
        change
        for change in plan.changes
        if (policy := plan.policies.match(change.key)).schema or policy.format
    ]
    if not changes:
        return []
    try:
        # A key without a schema of its own may be required by an enclosing one.
        return _validate(store, plan.changes, whole=True)
    except KvError as error:
        if not is_too_large(error):
            raise
    _validate_in_parts(store, changes)
    lacked: list[Violation] = []
    for policy in dict.fromkeys(plan.policies.match(change.key) for change in changes):
        if policy.schema and (after := _check_locally(store, policy, plan.changes)):
            if read_listing(store, policy.prefix).items:
                lacked += already_missing(after, _check_locally(store, policy, ()))
            _raise_if_any([each for each in after if each not in lacked])
    return describe_missing(lacked)


def check_values(store: Store, plan: Plan) -> None:
    """Validate each new value alone, as a write does.

    Raises:
        PolicyViolationError: The message lists the violations.
    """
    if any(policy.schema or policy.format for policy in plan.policies):
        _validate_in_parts(store, plan.changes)


def _check_locally(
    store: Store, policy: Policy, changes: Sequence[PlannedChange]
) -> list[Violation]:
    """Check the rules that span keys as a member would, for changes that no request can hold."""
    # Imported lazily: jsonschema is slow to load.
    from kvstore.shared.policy.validator import PolicyValidator

    try:
        listing = read_listing(store, policy.prefix)
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
        raise PolicyViolationError(
            "the changes exceed --max-request-bytes, so checking the rules that span keys needs "
            f"read permission on '{escape_bytes(policy.prefix)}'; or apply them in parts"
        ) from error
    values: dict[bytes, bytes | None] = {
        key: item.value for key, item in listing.items.items() if not is_lock_key(key, item.lease)
    }
    values |= {change.key: change.value for change in changes}
    hints = {**listing.hints, **{each.key: each.hint for each in changes if each.hint is not None}}
    scope, policies = (
        PrefixValues(policy),
        run(Policies.read(store.transport.invoke, policy.prefix)),
    )
    for key, value in values.items():
        if (
            value is not None
            and key.startswith(policy.prefix)
            and not key.startswith(SYSTEM_PREFIX)
        ):
            scope.add(key, value, policies.match(key), hints.get(key, ""))
    limit = TimeLimit(LOCAL_SECONDS)
    try:
        validator = PolicyValidator(policy, limit)
        parsed = {
            key: validator.read_value(key, data, limit, scope.hints.get(key, ""))
            for key, data in scope.own.items()
        }
        return validator.check_prefix(parsed, list(scope.nested), limit, scope.hints)
    except TimeLimitExceeded:
        message = (
            f"validation took more than {LOCAL_SECONDS:g} s; use policies with longer prefixes"
        )
        return [Violation(policy.prefix, "", "time", message)]


def _validate_in_parts(store: Store, changes: Sequence[PlannedChange]) -> None:
    try:
        _validate(store, changes, whole=False)
    except KvError as error:
        if len(changes) == 1 or not is_too_large(error):
            raise
        half = len(changes) // 2
        _validate_in_parts(store, changes[:half])
        _validate_in_parts(store, changes[half:])


def _validate(store: Store, changes: Sequence[PlannedChange], *, whole: bool) -> list[str]:
    request = validation_of(changes, whole=whole)
    response = Client.of(store.transport).call(calls.POLICY_VALIDATE, request)
    advice = removal_advice(response.violations, (each.key for each in request.deletes))
    _raise_if_any(response.violations, more=response.more, advice=advice)
    return list(map(escape_text, response.warnings))


def _raise_if_any(violations: Sequence[Violation], *, more: bool = False, advice: str = "") -> None:
    if violations:
        lines = list(map(_describe, violations[:SHOWN_MAX]))
        lines += ["and more"] if more or len(violations) > SHOWN_MAX else []
        if advice:
            lines.append(advice)
        raise PolicyViolationError("\n  ".join(["the changes violate a policy:", *lines]))


def _describe(violation: Violation) -> str:
    details = ": ".join(filter(None, (violation.location, violation.message)))
    return f"{escape_bytes(violation.key)}: {escape_text(f'{details} ({violation.rule})')}"

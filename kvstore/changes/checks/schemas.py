"""Checks a change against the schemas of its prefix policies before anything is written."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.changes.checks.permissions import precedes_store
from kvstore.changes.host import Host
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.util.quoting import escape_bytes, escape_text
lazy from kvstore.changes.draft import Draft
lazy from kvstore.changes.errors import is_too_large
lazy from kvstore.changes.policies import Policies
lazy from kvstore.changes.reads import read_listing
lazy from kvstore.documents.keys import is_lock_key
lazy from kvstore.documents.planning.changes import PlannedChange, validation_of
lazy from kvstore.documents.planning.listing import Listing
lazy from kvstore.schemas.checker import ViolationError, checks_values
lazy from kvstore.schemas.missing import already_missing, describe_missing, removal_advice
lazy from kvstore.schemas.scope import PrefixValues
lazy from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
lazy from kvstore.schemas.validator import PolicyValidator

LOCAL_SECONDS: Final = 60.0
"""The CPU time limit for checking one policy's rules that span keys in a command."""


async def _violations(change: Change) -> AsyncIterator[t.Notice]:
    try:
        if change.draft is None:
            await _validate_puts(change)
        else:
            for text in await _validate_plan(change.host, change.draft):
                yield t.Notice.warning(t.NoticeKind.REQUIRED_KEY, escape_text(text))
    except ViolationError as error:
        yield ErrorFinding.of(t.NoticeKind.VIOLATION, error)


async def _validate_puts(change: Change) -> None:
    request = t.PolicyValidateRequest(change.writes.puts, hints=change.writes.hints)
    result = await change.reader.read_extension(request, t.PolicyValidateResponse)
    if result.violations:
        raise ViolationError(result.violations)


async def _validate_plan(host: Host, draft: Draft) -> list[str]:
    """Validate the new values, and the rules that span keys on the result. Return the warnings.

    Raises:
        ViolationError: The changes violate a schema.
    """
    plan = draft.plan
    if not any(map(checks_values, plan.policies)):
        return []
    try:
        return await _validate(host, plan.changes, draft.lines, whole=draft.checks_whole)
    except KvError as error:
        if not (host.may_split and is_too_large(error)):
            raise
    changes = [each for each in plan.changes if checks_values(plan.policies.rules(each.key))]
    await _validate_in_parts(host, changes)
    lacked: list[t.Violation] = []
    described = (plan.policies.rules(change.key).prefix for change in changes)
    for policy in map(plan.policies.rules, dict.fromkeys(described)):
        if not (policy.schema and draft.checks_whole):
            continue
        stored = await _read_scope(host, policy), await Policies.read(host.send, policy.prefix)
        if after := _check_locally(policy, *stored, plan.changes):
            if stored[0].items:
                lacked += already_missing(after, _check_locally(policy, *stored, ()))
            if new := [each for each in after if each not in lacked]:
                raise ViolationError(new)
    return describe_missing(lacked)


async def _read_scope(host: Host, policy: t.Policy) -> Listing:
    try:
        listing, _ = await read_listing(host, policy.prefix)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            error.hint = (
                "the changes exceed --max-request-bytes, so checking the rules that span keys "
                f"needs read permission on '{escape_bytes(policy.prefix)}'; or apply them in parts"
            )
        raise
    return listing


def _check_locally(
    policy: t.Policy, listing: Listing, policies: Policies, changes: Sequence[PlannedChange]
) -> list[t.Violation]:
    """Check the rules that span keys as a member would, for changes that no request can hold."""
    values: dict[bytes, bytes | None] = {
        key: item.value for key, item in listing.items.items() if not is_lock_key(key, item.lease)
    }
    values |= {change.key: change.value for change in changes}
    hints = {**listing.hints, **{each.key: each.hint for each in changes if each.hint is not None}}
    scope = PrefixValues(policy)
    for key, value in values.items():
        is_covered = key.startswith(policy.prefix) and not key.startswith(t.SYSTEM_PREFIX)
        if value is not None and is_covered:
            scope.add(key, value, policies.rules(key), hints.get(key, ""))
    if any(map(policies.is_secret, scope.own)):
        policy = replace(policy, secret=True)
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
        return [t.Violation(policy.prefix, "", "time", message)]


async def _validate_in_parts(host: Host, changes: Sequence[PlannedChange]) -> None:
    try:
        await _validate(host, changes, {}, whole=False)
    except KvError as error:
        if len(changes) == 1 or not is_too_large(error):
            raise
        half = len(changes) // 2
        await _validate_in_parts(host, changes[:half])
        await _validate_in_parts(host, changes[half:])


async def _validate(
    host: Host, changes: Sequence[PlannedChange], lines: Mapping[bytes, int], *, whole: bool
) -> list[str]:
    request = validation_of(changes, whole=whole)
    response = await host.send(calls.POLICY_VALIDATE, request)
    if response.violations:
        advice = removal_advice(response.violations, (each.key for each in request.deletes))
        error = ViolationError(response.violations, advice=f"; {advice}" if advice else "")
        error.lines = lines
        raise error
    return response.warnings


CHECK: Final = Check(_violations, precedes_store)

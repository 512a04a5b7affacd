"""Runs the checks in ``table.py`` on a change, and decides whether it may be written."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.changes.checks.rule import Level, Override, Rule, Unfinished
from kvstore.changes.checks.table import ROLLOUT_KINDS, RULES
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.consequences.reader import checked
from kvstore.changes.errors import HOW_TO_FORCE, conflict, how_to_unmask, some_keys
from kvstore.changes.exemptions import Exemption
from kvstore.changes.host import Host
from kvstore.documents.layers import RETYPING_ADVICE
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.util.cycles import copy_of
from kvstore.util.quoting import escape_bytes, escape_text

_BY_KIND: Final = frozendict({rule.kind: rule for rule in RULES})
_BY_CHECK: Final = frozendict({rule.check: rule for rule in RULES})
"""The checks in the order of their first rows, each with its last row."""


async def run_checks(change: Change) -> list[t.Notice]:
    """Return the findings about a change.

    Raises:
        KvError: A check that must finish could not.
    """
    findings: list[t.Notice] = []
    for check, rule in _BY_CHECK.items():
        if _applies(check, rule, change):
            new = await _run(rule, change)
            findings += new
            rejecting = _rejecting(new, change)
            change.is_objected |= bool(rejecting)
            if any(each.level is Level.ENDS for each in rejecting):
                break
    return findings


async def objections(host: Host, batch: t.BatchRequest) -> list[t.Notice]:
    """Return what a rollout's writes would do to the readers and the routes as they are now.

    Raises:
        KvError: A check could not finish.
    """
    request = t.ChangeRequest(batch=batch, dry_run=True, for_rollout=True)
    writes = KeyChanges.of_operations(batch.success, batch.hints)
    change = Change(host, request, writes, batch, has_types=True)
    findings: list[t.Notice] = []
    for check, rule in _BY_CHECK.items():
        if rule.kind in ROLLOUT_KINDS and _applies(check, rule, change):
            findings += await _run(rule, change)
    return [each for each in findings if each.kind in ROLLOUT_KINDS]


def absent_kinds(findings: Sequence[t.Notice]) -> list[str]:
    """Return what a rollout with some accepted findings must not get before it commits."""
    kinds = {each.kind for each in findings}
    is_known = t.NoticeKind.UNCHECKED not in kinds
    return [str(kind) for kind in ROLLOUT_KINDS if is_known and kind not in kinds]


def decide(change: Change, findings: Sequence[t.Notice], response: t.ChangeResponse) -> None:
    """Add the findings to a response as notices, or raise the one that rejects the change.

    Raises:
        KvError: The rejection. ``response.rejection`` then specifies its override.
    """
    rejecting = _rejecting(findings, change)
    if not rejecting:
        response.notices += _notices(findings, change)
        return
    rule = next((each for each in rejecting if each.level is Level.ENDS), rejecting[0])
    own = _described([each for each in findings if each.kind == rule.kind])
    shown = own[rule.wording.shown] if rule.wording else []
    hidden = {id(each) for each in own} - {id(each) for each in shown}
    if rule.level is Level.ENDS and change.draft is None:
        # If the store rejects a batch, none of its harm happens.
        kinds = {each.kind for each in rejecting}
        hidden = {id(each) for each in findings if each.kind in kinds}
    response.notices += _notices([each for each in findings if id(each) not in hidden], change)
    response.rejection = t.Rejection(
        is_forceable=_override(rule, change) is Override.FORCE,
        needs_unmask=any(each.override is Override.UNMASK for each in rejecting),
    )
    raise _error(rule, own, change, response.prefix)


def _described(findings: Sequence[t.Notice]) -> list[t.Notice]:
    """Return the described findings. A rename may have resolved those, so then name the keys."""
    if described := [each for each in findings if each.text]:
        return described
    keys = some_keys([each.key for each in findings])
    return [t.Notice.warning(findings[0].kind, f"this applies to {keys}")]


def _applies(check: Check, rule: Rule, change: Change) -> bool:
    if check.prefixes and not any(map(change.writes.touches, check.prefixes)):
        return False
    # A check need not run for an error that would be neither raised nor shown.
    is_moot = rule.wording is None and (
        change.exemptions.get(rule.kind) is Exemption.IGNORE or _is_overridden(rule, change)
    )
    return not is_moot and check.applies(change)


async def _run(rule: Rule, change: Change) -> list[t.Notice]:
    question, source = rule.check.question, rule.check.run(change)
    if rule.unfinished is Unfinished.WARN:
        return await checked(rule.kind, question, source)
    findings: list[t.Notice] = []
    try:
        async for each in source:
            findings.append(each)  # noqa: PERF401 - it may fail later
    except KvError as error:
        if rule.unfinished is Unfinished.OBJECT and error.code is Code.RESOURCE_EXHAUSTED:
            text = f"cannot check {question}: {escape_text(error.message)}"
            findings.append(t.Notice.warning(rule.kind, text))
        elif rule.unfinished is Unfinished.RETRY and ErrorKind.CHECK_TIMED_OUT.matches(error):
            # A change that is rejected anyway needs no retry.
            if not (change.request.force or change.is_objected or _rejecting(findings, change)):
                error.hint = (
                    f"retry it, which continues the check; to write it unchecked, {HOW_TO_FORCE}"
                )
                raise
            text = f"cannot check {question}: the member is too busy"
            findings.append(t.Notice.warning(t.NoticeKind.UNCHECKED, text))
        else:
            raise
    return findings


def _rejecting(findings: Sequence[t.Notice], change: Change) -> list[Rule]:
    """Return the rules for which some findings reject a change, in the table's order."""
    kinds = {each.kind for each in findings}
    return [
        rule
        for rule in (RULES if kinds else ())
        if rule.kind in kinds
        and rule.level is not Level.ADVISES
        and change.exemptions.get(rule.kind) in (None, Exemption.FORCE)
        and not _is_overridden(rule, change)
    ]


def _override(rule: Rule, change: Change) -> Override | None:
    return Override.FORCE if change.exemptions.get(rule.kind) is Exemption.FORCE else rule.override


def _is_overridden(rule: Rule, change: Change) -> bool:
    request = change.request
    accepted = {Override.FORCE: request.force, Override.UNMASK: request.unmask, None: False}
    return accepted[_override(rule, change)]


def _notices(findings: Sequence[t.Notice], change: Change) -> list[t.Notice]:
    """Return the findings as the caller sees them. One without text only names a key."""
    notices = []
    for each in findings:
        rule = _BY_KIND.get(each.kind)
        if isinstance(each, ErrorFinding):
            if change.exemptions.get(each.kind) is Exemption.WARN:
                notices.append(t.Notice.warning(each.kind, each.text))
        elif each.text:
            is_intended = rule and rule.override is Override.UNMASK and change.request.unmask
            notices.append(replace(each, level="note") if is_intended else each)
    return notices


def _error(rule: Rule, findings: Sequence[t.Notice], change: Change, prefix: bytes) -> KvError:
    first = findings[0]
    if isinstance(first, ErrorFinding):
        return copy_of(first.error)
    assert rule.error is not None, "only an ErrorFinding has its own error"
    assert rule.wording is not None, "only an ErrorFinding has its own text"
    others = len(findings) - 1
    detail = rule.wording.template.format(
        first=first.text.removesuffix(RETYPING_ADVICE)
        if change.request.for_console
        else first.text,
        all=". ".join(each.text for each in findings),
        keys=some_keys([each.key for each in findings]),
        more=rule.wording.more.format(count=len(findings), others=others) if others else "",
        prefix=escape_bytes(prefix),
    )
    is_conflict = rule.error.code is Code.FAILED_PRECONDITION
    error = conflict(rule.error, detail) if is_conflict else rule.error.detailed(detail)
    if rule.override is None:
        return error
    how = how_to_unmask(change.request) if rule.override is Override.UNMASK else HOW_TO_FORCE
    return error.advise(rule.wording.override + how)

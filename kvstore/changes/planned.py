"""The engine's steps for a source that needs a plan: plan, check, and commit or plan again."""

import secrets
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes import writer
from kvstore.changes.attempts import repeat
from kvstore.changes.checks.check import Change
from kvstore.changes.checks.empty_layers import emptied_layers, mark_notice
from kvstore.changes.checks.pipeline import absent_kinds, decide, run_checks
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.draft import Draft
from kvstore.changes.errors import ChangeConflictError, keys_changed
from kvstore.changes.exemptions import UNDECIDED
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.send import send_batch
from kvstore.changes.sources.choice import plan_source, resolved
from kvstore.changes.sources.moved_secrets import set_policies
from kvstore.changes.tags import state_tag
from kvstore.documents.editing.stored import ShapeError
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.variable_advice import EXPAND, KEEP_CASE
from kvstore.errors import Code, ConfigError, ErrorKind
from kvstore.types import NoticeKind, calls
from kvstore.util.private_keys import LABEL_END


async def run_planned(host: Host, request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    """Fill in the response as the change proceeds. Raises as ``engine.run`` does."""
    # Only once: after a concurrent write, a new plan must not undo that write instead.
    request, undone = await resolved(host, request, response)
    await repeat(host, request, response, partial(_attempt, host, request, undone, response))


async def _attempt(
    host: Host, request: t.ChangeRequest, undone: list[t.Notice], response: t.ChangeResponse
) -> bool:
    try:
        draft = await plan_source(host, request)
    except ShapeError as error:
        problem = f"cannot edit these keys as one document: {error}"
        raise ChangeConflictError(problem, ErrorKind.NOT_A_DOCUMENT) from None
    except (FormatError, ConfigError) as error:
        if not request.returns_rejection:
            raise
        line = f"line {error.line}: " if isinstance(error, FormatError) and error.line else ""
        response.rejection = t.Rejection(Code.INVALID_ARGUMENT, f"{line}{error}")
        response.rejection.kind = ErrorKind.INVALID_SOURCE.label
        response.rejection.is_invalid_source = True
        return True
    draft = _narrowed(host, request, draft)
    if request.planned:
        draft = _as_planned(host, draft, request, response)
    draft = await _with_marks(host, request, draft)
    draft = await _without_followed_advice(host, draft)
    _describe(draft, request, response)
    response.notices[:0] = undone
    change = await _check(host, request, draft, response)
    return not change.transactions or await _commit(change, response)


def _narrowed(host: Host, request: t.ChangeRequest, draft: Draft) -> Draft:
    """Keep a busy key from starving a plan that names the keys that it depends on."""
    if request.planned:
        host.depend_only_on(())
    elif draft.guards is not None:
        host.depend_only_on(draft.related_to or ())
    elif draft.depends_on is not None:
        host.depend_only_on(draft.depends_on)
    plan = draft.plan
    if draft.related_to is None or any(each.schema for each in plan.policies):
        return draft
    if host.depend_on_names(plan.prefix, draft.related_to) and draft.guards is not None:
        # The conflict ranges replace the condition that no key at all was created.
        return draft._replace(guards=[each for each in draft.guards if not each.range_end])
    return draft


def _skips_changed(host: Host, request: t.ChangeRequest, draft: Draft) -> bool:
    """Return whether a command restores all keys. In a whole store, some key is always changing."""
    return host.may_split and request.all_keys and draft.is_past


def _as_planned(
    host: Host, draft: Draft, request: t.ChangeRequest, response: t.ChangeResponse
) -> Draft:
    """Keep the changes that the caller has seen in a dry run."""
    seen = {each.key: each.revision for each in request.planned}
    changes = [each for each in draft.plan.changes if each.key in seen or each.subject in seen]
    changed = {c.subject for c in changes if seen.get(c.key, c.base_revision) != c.base_revision}
    if changed and not _skips_changed(host, request, draft):
        raise keys_changed(sorted(changed))
    response.skipped = sorted(changed)
    changes = [each for each in changes if each.subject not in changed]
    if draft.origins and draft.guards is not None:
        # A copy depends only on the selected keys and their sources.
        keys = {key for each in changes for key in (each.key, draft.origins.get(each.key))}
        draft = draft._replace(guards=[each for each in draft.guards if each.key in keys])
    return draft._replace(plan=draft.plan._replace(changes=changes))


async def _with_marks(host: Host, request: t.ChangeRequest, draft: Draft) -> Draft:
    """Add the mark of each layer that the plan empties."""
    plan = draft.plan
    if all(each.value is not None for each in plan.changes):
        return draft
    layers = await emptied_layers(host, KeyChanges.of_plan(plan.changes), retires=draft.retires)
    if request.for_rollout or request.rollout is not None:
        # A rollout changes only the keys under its prefix.
        layers = [each for each in layers if each.startswith(plan.prefix)]
    if not layers:
        return draft
    stored = {each.key: each.before for each in plan.changes}
    marks = [PlannedChange(each, stored.get(each), b"") for each in layers]
    changes = [each for each in marks if not each.is_done(each.before)]
    changes += [each for each in plan.changes if each.key not in layers]
    notices = [*plan.notices, *map(mark_notice, layers)]
    guards = draft.guards and [*draft.guards, *(each.condition() for each in marks)]
    return draft._replace(plan=plan._replace(changes=changes, notices=notices), guards=guards)


async def _without_followed_advice(host: Host, draft: Draft) -> Draft:
    """Omit the advice to use an option that every service which reads the prefix already has."""
    plan = draft.plan
    if not any(each.text.startswith((EXPAND, KEEP_CASE)) for each in plan.notices):
        return draft
    services = [each for each in await host.readers(plan.prefix) if each.service]
    followed = []
    if services and all(each.expand for each in services):
        followed.append(EXPAND)
    if services and all(each.keep_case for each in services):
        followed.append(KEEP_CASE)
    notices = [each for each in plan.notices if not each.text.startswith(tuple(followed))]
    return draft._replace(plan=plan._replace(notices=notices))


def _describe(draft: Draft, request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    plan = draft.plan
    response.prefix, response.restored_revision = plan.prefix, draft.restored_revision
    response.revision = response.base_revision = plan.revision
    response.etag = state_tag(draft.listing) if draft.listing else ""
    reveal = request.reveal or not _may_have_secrets(plan)
    response.changes = [_described(draft, each, reveal=reveal) for each in plan.changes]
    response.kept = [each.key for each in plan.kept_keys]
    response.kept_secrets, response.unmasked_keys = list(plan.kept_secrets), []
    response.is_emptying, response.is_filling = plan.is_emptying, plan.is_filling
    response.policies = list(plan.policies)
    response.rollouts, response.rejecting = list(plan.rollouts), list(plan.rejecting)
    # Starting a rollout aborts none: the request is either a retry, or is rejected.
    is_direct = request.rollout is None and not request.for_rollout
    response.notices = [n for n in plan.notices if is_direct or n.kind != NoticeKind.ABORTS_ROLLOUT]


def _may_have_secrets(plan: Plan) -> bool:
    """Rule out secrets with one search, which is much quicker than one for each value."""
    new = [each.value for each in plan.changes if each.value]
    old = [each.before.value for each in plan.changes if each.before]
    return plan.policies.has_secrets or LABEL_END in b"".join(new + old)


def _described(draft: Draft, change: PlannedChange, *, reveal: bool) -> t.PlannedKey:
    key, before = change.key, change.before
    assert before is None or isinstance(before, t.KeyVersion), "the engine reads versions"
    described = t.PlannedKey(
        change.kind, key, before, change.value or b"", change.hint or "", change.hint is not None
    )
    described.source = draft.origins.get(key, b"")
    described.lease = draft.leases.get(key, 0) if draft.leases else 0
    policies = draft.plan.policies
    is_masked = not reveal and (
        t.is_secret_value(policies, key, change.value, before.value if before else None)
        or (described.source and policies.is_secret(described.source))
    )
    if is_masked and not change.is_marker:
        _mask(described)
    return described


def _mask(change: t.PlannedKey) -> None:
    change.masked, change.value = True, b"" if change.change == "deleted" else t.MASK
    change.before = change.before and replace(change.before, value=t.MASK, masked=True)


def _mask_exposed(
    request: t.ChangeRequest, findings: Sequence[t.Notice], response: t.ChangeResponse
) -> None:
    """Mask the values that would unmask a secret, because even a rejected plan is shown."""
    if request.unmask:
        return
    unmasking = (each for each in findings if each.kind == NoticeKind.UNMASKS_SECRET)
    response.unmasked_keys = [each.key for each in unmasking if each.key]
    exposed = set() if request.reveal else set(response.unmasked_keys)
    for change in response.changes:
        if change.key in exposed:
            _mask(change)


async def _check(
    host: Host, request: t.ChangeRequest, draft: Draft, response: t.ChangeResponse
) -> Change:
    """Add the notices, and reject a harmful plan."""
    exemptions = draft.exemptions
    if request.dry_run and request.undecided:
        exemptions = {**UNDECIDED, **exemptions}
    writes = KeyChanges.of_plan(draft.plan.value_changes)
    change = Change(host, request, writes, draft.batch(), draft, exemptions)
    # The member's checks know only the stored policies.
    findings = [
        each
        for each in await run_checks(change)
        if each.kind != NoticeKind.UNMASKS_SECRET
        or not each.key.startswith(tuple(draft.secret_prefixes))
    ]
    response.transactions = len(change.transactions)
    # A caller that writes the plan itself learns from these that it needs the engine.
    response.hints = list(change.retyped)
    _mask_exposed(request, findings, response)
    decide(change, findings, response)
    return change


async def _commit(change: Change, response: t.ChangeResponse) -> bool:
    """Write or roll out a checked plan. Return False if it must be planned again."""
    host, request, draft = change.host, change.request, change.planned
    plan, batches = draft.plan, change.transactions
    if draft.secret_prefixes and not request.dry_run:
        await set_policies(host.send, draft.secret_prefixes)
        return False
    if request.rollout is not None:
        await _roll_out(host, plan, request.rollout, response, dry_run=request.dry_run)
        return True
    if request.dry_run:
        return True
    is_split = len(batches) > 1 or _skips_changed(host, request, draft)
    if is_split and change.retyped:
        # These change no document while the values that they override exist.
        await send_batch(host.send, change.with_retyped(t.BatchRequest()))
    if _skips_changed(host, request, draft):
        skipped = set(response.skipped)
        response.revision = await writer.write_unchanged(host, batches, skipped)
        response.skipped = sorted(skipped)
    elif len(batches) > 1:
        response.revision = await writer.write_all(host, batches)
    else:
        written = await send_batch(host.send, change.with_retyped(change.whole))
        if not written.succeeded:
            return False
        assert written.header is not None, "response has no header"
        response.revision = written.header.revision
    response.etag = ""
    is_retyped = any(each.key.startswith(plan.prefix) for each in change.retyped)
    if draft.listing is not None and len(batches) == 1 and not is_retyped:
        listed = [each for each in plan.changes if each.key.startswith(plan.prefix)]
        response.etag = state_tag(draft.listing, listed, response.revision)
    return True


async def _roll_out(
    host: Host, plan: Plan, settings: t.Rollout, response: t.ChangeResponse, *, dry_run: bool
) -> None:
    """Start a rollout for the leader to drive."""
    rollout = replace(
        settings,
        prefix=plan.rollout_prefix,
        id=settings.id or secrets.token_hex(8),
        changes=[change.for_rollout() for change in plan.changes],
        by_leader=True,
        guarded_kinds=absent_kinds(response.notices),
    )
    started = await host.send(calls.ROLLOUT_START, t.RolloutStartRequest(rollout, dry_run))
    known = {notice.text for notice in response.notices}
    new = (each for each in started.warnings if each not in known)
    response.notices += [t.Notice.warning(NoticeKind.ROLLOUT, each) for each in new]
    response.rollout = "" if dry_run else rollout.id

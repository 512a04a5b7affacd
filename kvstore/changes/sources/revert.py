"""Plans the return of a prefix to an earlier state, from its history or from a backup."""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import conflict, some_keys
from kvstore.changes.exemptions import EARLIER_STATE, Exemption
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing, read_state
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.sources.undo import restoring
from kvstore.changes.unmasked import masking_advice
from kvstore.documents.hints import Hint
from kvstore.documents.keys import completed_prefix
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.kept_secrets import is_own_secret, kept_notices
from kvstore.documents.planning.listing import Listing
from kvstore.documents.type_markers import is_marker, restored_hint
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import check_all_keys
from kvstore.util.quoting import escape_bytes

_EMPTY_PAST: Final = (
    "the prefix had no keys then, so a revert would delete them all; check the time, or delete "
    "the prefix if that is intended"
)


def revert_read(prefix: bytes, source: t.RevertSource) -> t.PrefixStateRequest:
    """Return the request for the keys that differ from a revision or time."""
    return t.PrefixStateRequest(
        prefix, source.revision, source.time, changes=True, reveal=True, for_revert=True
    )


async def plan_revert(host: Host, request: t.ChangeRequest, source: t.RevertSource) -> Draft:
    """Restore a folder's keys, or else the one key that has its name.

    A secret that has its own policy is restored only if it is missing.

    Raises:
        KvError: The retained history does not cover all keys, or the prefix had none.
    """
    check_all_keys(request.prefix, all_keys=request.all_keys, spelling="'all_keys'")
    prefix = completed_prefix(request.prefix)
    activity = await PrefixActivity.read(host.send, prefix)
    read = revert_read(prefix, source)
    state = await read_state(host, read)
    # The keys that differ say nothing about those that do not.
    if (state.keys or prefix != request.prefix) and not any(each.past for each in state.keys):
        past = t.PrefixStateRequest(prefix, source.revision, source.time, limit=1, for_revert=True)
        if not (await host.send(calls.PREFIX_STATE, past)).keys:
            if state.keys:
                raise ErrorKind.SOURCE_NOT_FOUND.detailed(_EMPTY_PAST)
            prefix = request.prefix
            state = await read_state(host, replace(read, prefix=prefix))
            state.keys = _only_key(prefix, state.keys)
            if any(each.past is None for each in state.keys):
                raise ErrorKind.SOURCE_NOT_FOUND.detailed(_EMPTY_PAST)
    leased = {each.key for each in state.keys if each.follows_lease}
    changes = [restoring(e.key, e.current, e.past) for e in state.keys if e.key not in leased]
    notices = list(map(_warning, state.warnings))
    if leased:
        names = some_keys(sorted(leased))
        notices.append(_info(f"skipping keys that came or went with a lease: {names}"))
    assert state.header is not None, "response has no header"
    policies = await Policies.read(host.send, prefix)
    kept = {each.key for each in changes if _is_present_secret(each, prefix, policies)}
    if kept:
        changes = [each for each in changes if each.subject not in kept]
        notices += kept_notices(sorted(kept), policies)
    plan = Plan(
        prefix,
        state.header.revision,
        changes,
        (),
        False,
        notices,
        policies,
        kept_secrets=sorted(kept),
    )
    return _draft(request, plan.accounting_for(activity))._replace(restored_revision=state.revision)


def _draft(request: t.ChangeRequest, plan: Plan) -> Draft:
    """Declare the plan of an earlier state. With ``force``, it skips the rules that span keys."""
    forceable = {} if request.force else {t.NoticeKind.VIOLATION: Exemption.FORCE}
    exemptions = EARLIER_STATE | forceable
    return Draft(plan, checks_whole=not request.force, exemptions=exemptions, is_past=True)


def _is_present_secret(change: PlannedChange, prefix: bytes, policies: Policies) -> bool:
    """Check whether a change would undo a rotation, or delete a secret that was stored since."""
    if change.before is None or not is_own_secret(policies, prefix, change.key) or change.is_marker:
        return False
    return not is_placeholder(change.before.value, Hint.decode(change.old_hint).kind)


def _only_key(name: bytes, keys: list[t.PastKey]) -> list[t.PastKey]:
    """Select the key of a name that is no folder. It never stands for the keys that extend it."""
    exact = [each for each in keys if each.key == name]
    if keys and not exact:
        raise ErrorKind.SOURCE_NOT_FOUND.detailed(
            f"there is no folder {escape_bytes(completed_prefix(name))}, and the prefix does not "
            f"cover {some_keys([each.key for each in keys])}; revert each of those by its name",
        )
    return exact


async def plan_restore(host: Host, request: t.ChangeRequest, source: t.RevertSource) -> Draft:
    """Give a folder the keys of a backup, except those with a lease.

    Raises:
        KvError: The backup has only leased keys there, so the plan could only delete.
    """
    check_all_keys(request.prefix, all_keys=request.all_keys, spelling="'all_keys'")
    prefix = completed_prefix(request.prefix)
    keys = [each for each in source.backup if each.key.startswith(prefix)]
    if is_one_key := not keys:
        prefix, keys = request.prefix, _only_key(request.prefix, source.backup)
    saved = Listing.of(t.PrefixStateResponse(keys=keys))
    if all(item.lease for item in saved.items.values()):
        raise ErrorKind.SOURCE_NOT_FOUND.detailed(
            f"the backup has only leased keys under '{escape_bytes(prefix)}', which are not "
            "restored; 'kvstore export --from-backup' reads them",
        )
    activity = await PrefixActivity.read(host.send, prefix)
    current, stores_hints = await read_listing(host, prefix)
    if is_one_key:
        current = current._replace(items={k: v for k, v in current.items.items() if k == prefix})
    policies, saved_policies = (
        await Policies.read(host.send, prefix),
        Policies(source.backup_policies),
    )
    notices = [_info("leased and reserved keys, users, tokens and policies stay as they are")]
    notices += map(_warning, current.warnings)
    if stores_hints:
        saved = _with_markers_as_hints(saved, current)
    elif saved.hints:
        saved = saved._replace(hints={})
        notices.append(
            _warning("this server stores only text, so types and order are not restored")
        )
    leased = {key for side in (saved, current) for key, item in side.items.items() if item.lease}
    differences = list(_differences(saved, current))
    changes = [each for each in differences if each.key not in leased]
    if skipped := [each.key for each in differences if each.key in leased]:
        notices.append(_info(f"skipping keys that have or had a lease: {some_keys(skipped)}"))
    doubt = _exposure(changes, saved_policies, policies)
    policies = Policies(policies, also_masking=saved_policies)
    plan = Plan(prefix, current.revision, changes, (), False, notices, policies)
    draft = _draft(request, plan.accounting_for(activity))
    # After a loss, half of the keys are better than none.
    exemptions = {**draft.exemptions, t.NoticeKind.PARTIAL_UPDATE: Exemption.IGNORE}
    return draft._replace(doubt=doubt, exemptions=exemptions)


def _with_markers_as_hints(saved: Listing, current: Listing) -> Listing:
    """Replace the type markers of 0.4.0 that the store no longer has with hints."""
    gone = {
        key
        for key, item in saved.items.items()
        if key not in current.items and is_marker(key, item.value)
    }
    if not gone:
        return saved
    items = {key: item for key, item in saved.items.items() if key not in gone}
    existed, exists = saved.items.__contains__, current.items.__contains__
    hints = {
        key: restored_hint(key, Hint.decode(saved.hints.get(key, "")), existed, exists).encode()
        for key, item in items.items()
        if not is_marker(key, item.value)
    }
    return saved._replace(items=items, hints=hints)


def _differences(saved: Listing, current: Listing) -> Iterator[PlannedChange]:
    for key in sorted(saved.items.keys() | current.items.keys()):
        before, old_hint = current.items.get(key), current.hints.get(key, "")
        if key not in saved.items:
            yield PlannedChange(key, before, None, None, old_hint)
            continue
        hint = saved.hints.get(key, "")
        new_hint = None if hint == old_hint else hint
        change = PlannedChange(key, before, saved.items[key].value, new_hint, old_hint)
        if not change.is_done(before, old_hint):
            yield change


def _exposure(
    changes: Iterable[PlannedChange], saved: Policies, current: Policies
) -> KvError | None:
    """Object to restoring the secrets of a backup to keys that no policy masks."""
    written = (each.key for each in changes if each.value is not None)
    exposed = [key for key in written if saved.is_secret(key) and not current.is_secret(key)]
    if not exposed:
        return None
    advice = masking_advice(saved.secret_prefix(exposed[0]) or exposed[0])
    return conflict(
        ErrorKind.UNMASKS_SECRET,
        f"{some_keys(exposed)}: secret in the backup, but not in this cluster; {advice}. "
        "Nothing was written; to store it unmasked, pass --force",
    )


def _warning(text: str) -> t.Notice:
    return t.Notice.warning(t.NoticeKind.PLAN, text)


def _info(text: str) -> t.Notice:
    return t.Notice.info(t.NoticeKind.SKIPPED, text)

"""Plans a copy or a rename of keys in one revision, with their types."""

from collections.abc import Collection, Mapping, Sequence

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import ChangeConflictError, conflict, how_to_unmask, some_keys
from kvstore.changes.exemptions import BESIDE_ROLLOUTS
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing, version_of
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.sources.moved_secrets import plan_policies, policy_notice
from kvstore.client import prefix_end
from kvstore.client.lowlevel import is_unknown_call
from kvstore.documents.hints import Hint
from kvstore.documents.keys import completed_prefix, is_folder_marker
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import Listing
from kvstore.documents.type_markers import is_marker, marker_prefix, subject_of
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import check_all_keys
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes, noun_with_names


async def plan_copy(host: Host, request: t.ChangeRequest, copy: t.CopySource) -> Draft:
    """Read the sources and the targets, and plan the copy.

    Raises:
        KvError: There is nothing to copy, or the copy needs another option or target.
    """
    source, target = request.prefix, copy.target
    if copy.is_folder:
        # An unset variable must neither move the whole store, nor scatter a folder over its root.
        check_all_keys(source and target, all_keys=request.all_keys, spelling="'all_keys'")
        source, target = completed_prefix(source), completed_prefix(target)
    elif not (source and target):
        raise ErrorKind.EMPTY_KEY.error()
    elif target.endswith(b"/") and not source.endswith(b"/"):
        target += source.rpartition(b"/")[2]
    activity = await PrefixActivity.read(host.send, common_prefix([source, target]))
    read = _read_folder if copy.is_folder else _read_key
    sources = await read(host, source)
    if not sources.items:
        raise _not_found(source, copy)
    targets = await read(host, target)
    occupied = _real_keys(targets)
    names = {key: _renamed(key, source, target) for key in sources.items}
    listed = {key: names[key] for key, it in sources.items.items() if not is_marker(key, it.value)}
    policies = await Policies.for_keys(host.send, [source, target])
    new_policies: list[t.Policy] = []
    if copy.move and copy.is_folder and not request.unmask:
        bystanders = occupied.difference(names.values())
        new_policies = await plan_policies(host.send, policies, source, target, bystanders)
        policies = Policies([*policies, *new_policies])
    _check(listed, occupied, policies, request)

    changes = _writes(names, sources, targets)
    removals = [
        PlannedChange(key, item, None, None, sources.hints.get(key, ""))
        for key, item in sources.items.items()
    ]
    guards = [each.condition() for each in (*changes, *removals)]
    leases = {names[key]: item.lease for key, item in sources.items.items() if item.lease}
    losses = policies.rename_warnings(listed.items())
    notices = [t.Notice.warning(t.NoticeKind.LOST_RULE, each) for each in losses]
    # The console overwrites only the secrets that its user selects.
    replaced = [each for each in changes if each.key in occupied]
    if not request.for_console and (secrets := _overwritten_secrets(replaced, policies, request)):
        warning = f"this overwrites the {noun_with_names('secret', secrets)}"
        notices.append(t.Notice.warning(t.NoticeKind.PLAN, warning))
    if secret_prefixes := [each.prefix for each in new_policies]:
        notices.append(policy_notice(secret_prefixes))
    if copy.move:
        changes += removals
    elif leases:
        warning = f"leases are not copied, so {some_keys(list(leases))} will not expire"
        notices.append(t.Notice.warning(t.NoticeKind.PLAN, warning))
        leases = {}
    plan = Plan.of_named(sources.revision, changes, notices, policies, activity)
    origins = {new: old for old, new in listed.items()}
    # As with a deletion, a required key that is missing afterward gets only a warning.
    return Draft(
        plan,
        guards=guards,
        leases=leases,
        origins=origins,
        checks_whole=False,
        exemptions=BESIDE_ROLLOUTS,
        too_large=_too_large,
        retires=copy.is_folder,
        secret_prefixes=secret_prefixes,
    )


def _real_keys(listing: Listing) -> set[bytes]:
    """Return a listing's keys except the marks of empty layers, which have nothing to lose."""
    return {
        key
        for key, item in listing.items.items()
        if listing.hints.get(key) or not is_folder_marker(key, item.value)
    }


def _overwritten_secrets(
    changes: Sequence[PlannedChange], policies: Policies, request: t.ChangeRequest
) -> list[str]:
    """Name the secrets that lose a real value. A request may select only some of the keys."""
    selected = {each.key for each in request.planned}
    return [
        escape_bytes(each.key)
        for each in changes
        if each.before is not None and each.before.value != each.value
        if each.key in selected or not selected
        if t.is_secret_value(policies, each.key, each.before.value)
        if not is_placeholder(each.before.value)
    ]


def _too_large(error: KvError) -> KvError:
    return ChangeConflictError(
        f"nothing was written: the keys do not fit in one revision ({error.message}); "
        "repeat the command for each folder under the prefix",
        ErrorKind.TOO_LARGE_TO_COMMIT,
    )


async def _read_folder(host: Host, prefix: bytes) -> Listing:
    listing, _ = await read_listing(host, prefix)
    return listing


async def _read_key(host: Host, key: bytes) -> Listing:
    """Read one key with its hint or type marker, which needs no permission on its prefix."""
    pairs = (await host.send(calls.RANGE, t.RangeRequest(key))).kvs
    if not pairs:
        return Listing(0, {})
    revision = pairs[0].mod_revision
    try:
        history = await host.send(calls.HISTORY, t.HistoryRequest(key, revision - 1, limit=1))
    except KvError as error:
        if not is_unknown_call(error):
            raise
        history = t.HistoryResponse()  # etcd has no types.
    version = history.versions[0] if history.versions else t.KeyVersion()
    items = {key: version_of(pairs[0], version.hint)}
    if version.type != Hint.decode(version.hint).kind:
        markers = t.RangeRequest(marker_prefix(key), prefix_end(marker_prefix(key)))
        items |= {
            each.key: version_of(each) for each in (await host.send(calls.RANGE, markers)).kvs
        }
    return Listing(revision, items, hints={key: version.hint})


def _renamed(key: bytes, source: bytes, target: bytes) -> bytes:
    """Return a key's new name. A single key's type marker is beside it, not under it."""
    if not key.startswith(source):
        source, target = marker_prefix(source), marker_prefix(target)
    return target + key.removeprefix(source)


def _writes(
    names: Mapping[bytes, bytes], sources: Listing, targets: Listing
) -> list[PlannedChange]:
    """Return the changes to the targets."""
    changes = []
    for key, new in names.items():
        hint = _hint_for(new, key, sources.hints.get(key, ""))
        changes.append(PlannedChange(new, targets.items.get(new), sources.items[key].value, hint))
    # The type marker of an overwritten key would override its new type.
    written = set(names.values())
    for key, item in targets.items.items():
        if key not in written and subject_of(key, item.value) in written:
            changes.append(PlannedChange(key, item, None))
    return changes


def _hint_for(new: bytes, old: bytes, text: str) -> str:
    """Return a renamed key's hint. A slash stays part of a name only if the text before it does."""
    hint = Hint.decode(text)
    old_parts, new_parts = (dict(enumerate(reversed(key.split(b"/")[:-1]))) for key in (old, new))
    slashes = tuple(each for each in hint.slashes if old_parts.get(each) == new_parts.get(each))
    return text if slashes == hint.slashes else hint._replace(slashes=slashes).encode()


def _not_found(source: bytes, copy: t.CopySource) -> KvError:
    if copy.is_folder:
        return conflict(ErrorKind.SOURCE_NOT_FOUND, f"no key begins with {escape_bytes(source)}")
    name = escape_bytes(source)
    return conflict(ErrorKind.SOURCE_NOT_FOUND, f"there is no key {name}").advise(
        "; for the keys under it, add --prefix"
    )


def _check(
    names: Mapping[bytes, bytes],
    occupied: Collection[bytes],
    policies: Policies,
    request: t.ChangeRequest,
) -> None:
    assert request.copy is not None, "the source is a copy"
    if any(key.startswith(t.SYSTEM_PREFIX) for pair in names.items() for key in pair):
        raise conflict(
            ErrorKind.INVALID_TARGET, f"the keys under {t.SYSTEM_PREFIX.decode()} are reserved"
        )
    if both := [key for key in names.values() if key in names]:
        problem = f"{some_keys(both)} would be both a source and a target; use another name"
        raise conflict(ErrorKind.INVALID_TARGET, problem)
    existing = [key for key in names.values() if key in occupied]
    if existing and not request.copy.overwrite:
        problem = f"nothing was written: replacing {some_keys(existing)}"
        raise conflict(ErrorKind.TARGET_EXISTS, problem).advise(" requires --overwrite")
    is_secret = policies.is_secret
    exposed = [key for key, new in names.items() if is_secret(key) and not is_secret(new)]
    if exposed and not request.unmask:
        raise ChangeConflictError(
            f"nothing was written: {some_keys(exposed)} would not be secret under the new name; "
            "give the target a secret policy first",
            ErrorKind.UNMASKS_SECRET,
        ).advise(f", or {how_to_unmask(request)}")

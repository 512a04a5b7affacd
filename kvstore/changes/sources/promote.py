"""Plans the promotion of one environment's configuration to another.

The target's promoted layer gets the source's keys, and loses its others. Three kinds of key stay as
they are: a property that is masked in either environment, in any spelling; a key with a lease; and
a pending emergency fix. The environments' other layers never affect which keys are written. They
decide only whether the target would lack a value (``missing_values.py``).
"""

from collections.abc import Collection, Iterator, Sequence
from posixpath import basename
from typing import NamedTuple

from kvstore import types as t
from kvstore.changes import emergency_fixes
from kvstore.changes.draft import Draft
from kvstore.changes.emergency_fixes import IN_EMERGENCY, Replaced, is_emergency, value_of
from kvstore.changes.errors import HOW_TO_FORCE, conflict, some_keys
from kvstore.changes.exemptions import of_desired_state
from kvstore.changes.host import Host
from kvstore.changes.layout import secrets_layer
from kvstore.changes.moved_fixes import describe_lost, find_moved_fixes
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing, read_versions
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.sources.environments import Environment, find_environments
from kvstore.changes.sources.missing_values import MissingValues, Names, Outcome, layer_of, names_of
from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import Layer
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.hint_plan import PlanOptions
from kvstore.documents.planning.listing import Listing
from kvstore.documents.planning.planner import ChangeSet, plan_changes
from kvstore.documents.planning.source import SourceKeys
from kvstore.documents.properties import property_of
from kvstore.errors import ErrorKind
from kvstore.util.quoting import escape_bytes


class _Folder(NamedTuple):
    """The promoted layer of one environment.

    Attributes:
        leased: The names that have a lease, such as locks.
        masked: The properties whose values are secret.
        present: The properties that have a value, which for a masked one is no placeholder.
    """

    listing: Listing
    policies: Policies
    layer: Layer
    leased: set[bytes]
    masked: set[bytes]
    present: Names

    @classmethod
    async def of(cls, host: Host, prefix: bytes, listing: Listing) -> _Folder:
        policies = await Policies.read(host.send, prefix)
        stored = {key: item.value for key, item in listing.items.items()}
        layer = layer_of(prefix, stored, listing.hints)
        leased = {key.removeprefix(prefix) for key, item in listing.items.items() if item.lease}
        masked, real = set(), dict(layer.values)
        for name, value in layer.values.items():
            if t.is_secret_value(policies, prefix + name, value):
                masked.add(property_of(name))
                if is_placeholder(value, layer.hints.get(name, NO_HINT).kind):
                    del real[name]
        return cls(listing, policies, layer, leased, masked, names_of(real))


async def plan_promotion(host: Host, request: t.ChangeRequest, promote: t.PromoteSource) -> Draft:
    """Compare the source with the request's prefix, which is the target.

    Raises:
        KvError: A prefix is unsuitable, or the target lacks a value that only it can supply.
    """
    environments = await find_environments(host, promote.source, request.prefix)
    origin, prefix = (each.folder for each in environments)
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = await PrefixActivity.read(host.send, prefix)
    listing, stores_hints = await read_listing(host, prefix)
    promoted, _ = await read_listing(host, origin, promote.revision or listing.revision)
    if promoted.warnings:
        raise conflict(ErrorKind.INCOMPLETE_SOURCE, f"nothing was written: {promoted.warnings[0]}")
    source = await _Folder.of(host, origin, promoted)
    target = await _Folder.of(host, prefix, listing)
    values = source.layer.values
    if values.keys() <= source.leased:
        raise conflict(ErrorKind.SOURCE_NOT_FOUND, _nothing_to_promote(promote.source, origin))

    masked = source.masked | target.masked
    masked |= {property_of(name) for name in values if target.policies.is_secret(prefix + name)}
    skipped = {name for name in (*values, *target.layer.values) if property_of(name) in masked}
    untouched = skipped | source.leased | target.leased
    options = PlanOptions(prune=True, stores_hints=stores_hints)
    result = _compare(source, target, untouched, options)
    # Filling an empty layer is a restore.
    changes = () if result.is_filling else result.changes
    fixes = await _fix_notices(host, changes, source, target, request)
    if kept := {it.key.removeprefix(prefix) for it in fixes if it.kind == t.NoticeKind.KEPT_FIX}:
        untouched |= kept
        result = _compare(source, target, untouched, options)
    outcome = _outcome(source, target, masked, untouched)
    missing = MissingValues(host, *environments)
    await missing.check(outcome, promote.allow_missing)
    overrides = await missing.check_overrides(outcome, promote.allow_missing)

    notices = [*_notices(environments, skipped), *result.notices, *fixes, *overrides]
    result = result._replace(notices=notices)
    plan = Plan.of(prefix, listing.revision, result, target.policies, activity, prune=True)
    return Draft(plan, named=values.keys(), exemptions=of_desired_state(request, plan.changes))


def _nothing_to_promote(given: bytes, origin: bytes) -> str:
    problem = f"there are no keys to promote under {escape_bytes(origin)}"
    if origin == given + b"/" and b"/" not in given:
        return f"{problem}; name two folders, or two services that both have a definition"
    return problem


def _compare(
    source: _Folder, target: _Folder, untouched: Collection[bytes], options: PlanOptions
) -> ChangeSet:
    _, values, hints = source.layer
    keys = SourceKeys(
        target.layer.prefix,
        {name: value for name, value in values.items() if name not in untouched},
        hints={name: hint.encode() for name, hint in hints.items() if name not in untouched},
        untouched=untouched,
    )
    return plan_changes(keys, target.listing, target.policies, options)


def _outcome(
    source: _Folder, target: _Folder, masked: set[bytes], untouched: Collection[bytes]
) -> Outcome:
    copied = {name: it for name, it in source.layer.values.items() if name not in untouched}
    stayed = {name: it for name, it in target.layer.values.items() if name in untouched}
    promoted, before = names_of(copied | stayed), names_of(target.layer.values)
    replaced = before.keys() - promoted.keys() if promoted.keys() - before.keys() else set()
    added = {
        (basename(name), value): name
        for it, name in promoted.items()
        if it not in before and (value := copied.get(name)) is not None
    }
    moved = {
        property_of(name): added[basename(name), value]
        for name, value in target.layer.values.items()
        if (basename(name), value) in added and property_of(name) in replaced
    }
    return Outcome(
        masked,
        withheld={it: name for it, name in source.present.items() if it in masked},
        kept=names_of(stayed).keys() & target.present.keys(),
        promoted=promoted,
        replaced=replaced,
        moved=moved,
    )


async def _fix_notices(
    host: Host,
    changes: Sequence[PlannedChange],
    source: _Folder,
    target: _Folder,
    request: t.ChangeRequest,
) -> list[t.Notice]:
    """Report each emergency fix that a change would undo, either as kept or as undone.

    Raises:
        KvError: A rename would undo a fix.
    """
    prefix = target.layer.prefix
    moved, notices = await _follow_renames(host, changes, source, target, request)
    changes = [each for each in changes if each.changes_value and each.key not in moved]
    fixed = [
        each
        for each in changes
        if isinstance(each.before, t.KeyVersion) and is_emergency(each.before)
    ]
    added = {each.key: each for each in changes if each.before is None}
    suspects, unchecked = await emergency_fixes.possible_deletions(host.send, prefix, list(added))
    for change in (*fixed, *(added[key] for key in suspects)):
        versions = await _versions(host, change.key, target.listing)
        if not versions or not is_emergency(fix := versions[-1]):
            continue
        replaced = Replaced.by(fix, versions[:-1])
        key = source.layer.prefix + change.key.removeprefix(prefix)
        if not request.force and await _is_pending(host, key, source.listing, fix, replaced):
            notices.append(
                emergency_fixes.kept_notice(
                    change, fix, escape_bytes(key), for_console=request.for_console
                )
            )
        else:
            notices.append(emergency_fixes.undone_notice(change, IN_EMERGENCY, fix))
    if unchecked:
        notices.append(emergency_fixes.unchecked_notice(unchecked))
    return notices


async def _follow_renames(
    host: Host,
    changes: Sequence[PlannedChange],
    source: _Folder,
    target: _Folder,
    request: t.ChangeRequest,
) -> tuple[set[bytes], list[t.Notice]]:
    """Return the fixed keys that move, and a warning for each fix that is undone on purpose."""
    prefix = target.layer.prefix
    moved = await find_moved_fixes(host.send, prefix, changes, source.layer.values)
    undone = [each for each in moved if not each.is_carried]
    lost = []
    for each in () if request.force else undone:
        key = source.layer.prefix + each.change.key.removeprefix(prefix)
        # The rename itself deletes the old key, so a deletion there is no adoption.
        if each.fix.deleted or not await _has_adopted(host, key, source.listing, each.fix):
            lost.append(each)
    if lost:
        problem = f"nothing was written: {describe_lost(lost, escape_bytes(source.layer.prefix))}"
        raise conflict(ErrorKind.UNDOES_FIX, problem).advise(f". To undo it, {HOW_TO_FORCE}")
    notices = [emergency_fixes.undone_notice(it.change, IN_EMERGENCY, it.fix) for it in undone]
    return {each.change.key for each in moved}, notices


async def _is_pending(
    host: Host, key: bytes, source: Listing, fix: t.KeyVersion, replaced: Replaced
) -> bool:
    """Check whether a key of the source still has the value that a fix replaced."""
    item = source.items.get(key)
    if (None if item is None else item.value) not in replaced.values:
        # Without the replaced value, the revision shows whether the source's predates the fix.
        return replaced.is_compacted and item is not None and item.revision < fix.revision
    return not await _has_adopted(host, key, source, fix)


async def _has_adopted(host: Host, key: bytes, source: Listing, fix: t.KeyVersion) -> bool:
    """Check whether a key of the source has had a fix's value, so that leaving it is deliberate."""
    return value_of(fix) in map(value_of, await _versions(host, key, source, fix.revision))


async def _versions(host: Host, key: bytes, listing: Listing, after: int = 0) -> list[t.KeyVersion]:
    """Return the versions of a key up to a listing's revision, oldest first."""
    versions = await read_versions(host.send, key, after)
    return [each for each in versions if each.revision <= listing.revision]


def _notices(environments: Sequence[Environment], skipped: Collection[bytes]) -> Iterator[t.Notice]:
    if skipped:
        text = f"not promoting secrets: {some_keys(sorted(skipped))}"
        yield t.Notice.info(t.NoticeKind.SKIPPED, text)
    undefined = (each.folder for each in environments if not each.is_defined)
    if outside := [each for each in undefined if secrets_layer(each) is None]:
        text = (
            f"no layer of secrets was checked for {some_keys(outside)}; only config/NAME/ has one, "
            "which is secrets/NAME/, unless a service's definition lists the layers"
        )
        yield t.Notice.note(t.NoticeKind.UNCHECKED, text)

"""Copies or renames keys in one revision, with their types, as the console does."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from kvstore import types as t
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.client import Client, Store
from kvstore.client.batch import write_batch
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.documents.hints import Hint
from kvstore.documents.keys import completed_prefix
from kvstore.documents.planning.changes import PlannedChange, batch_of
from kvstore.documents.planning.listing import Listing, StoredValue
from kvstore.documents.type_markers import is_marker, marker_prefix, subject_of
from kvstore.errors import KvError
from kvstore.tools.errors import ToolError
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.gitops.plan_writer import is_too_large
from kvstore.util.quoting import escape_bytes, some_of


class CopyOptions(NamedTuple):
    """How to copy keys.

    Attributes:
        prefix: The source and the target are prefixes.
        move: Delete the sources, and give their leases to the targets.
        overwrite: Replace the targets that exist.
        unmask: Allow a secret to get a name that no policy masks.
    """

    prefix: bool = False
    move: bool = False
    overwrite: bool = False
    unmask: bool = False


class Copy(NamedTuple):
    """A planned copy.

    Attributes:
        names: The target of each source key, without type markers.
        batch: Makes the plan's changes, unless a source or a target has changed since.
    """

    names: Mapping[bytes, bytes]
    plan: Plan
    batch: t.BatchRequest


def plan_copy(store: Store, source: bytes, target: bytes, options: CopyOptions) -> Copy:
    """Read the sources and the targets, and plan the copy.

    Raises:
        ToolError: There is nothing to copy, or the copy needs another option or target.
    """
    if options.prefix:
        source, target = completed_prefix(source), completed_prefix(target)
    elif target.endswith(b"/") and not source.endswith(b"/"):
        target += source.rpartition(b"/")[2]
    read = read_listing if options.prefix else _read_key
    sources = read(store, source)
    if not sources.items:
        raise _not_found(source, options)
    targets = read(store, target)
    names = {key: _renamed(key, source, target) for key in sources.items}
    listed = {key: names[key] for key, it in sources.items.items() if not is_marker(key, it.value)}
    policies = run(Policies.for_keys(store.transport.invoke, [source, target]))
    _check(listed, targets, policies, options)

    changes = _writes(names, sources, targets)
    removals = [PlannedChange(key, item, None) for key, item in sources.items.items()]
    conditions = [each.condition() for each in (*changes, *removals)]
    leases = {names[key]: item.lease for key, item in sources.items.items() if item.lease}
    notices = [f"warning: {each}" for each in policies.rename_warnings(listed.items())]
    if options.move:
        changes += removals
    elif leases:
        notices.append(f"warning: leases are not copied, so {_some(leases)} will not expire")
        leases = {}
    batch = batch_of(changes, conditions)
    for put in filter(None, (each.request_put for each in batch.success)):
        put.lease, put.ignore_lease = leases.get(put.key, 0), False
    return Copy(listed, Plan(b"", sources.revision, changes, (), False, notices, policies), batch)


def write_copy(store: Store, copy: Copy) -> int:
    """Write a planned copy, and return its revision.

    Raises:
        ToolError: A key changed after the plan was made, or the copy is too large.
    """
    try:
        response = run(write_batch(store.transport, copy.batch))
    except KvError as error:
        if not is_too_large(error):
            raise
        raise ToolError(
            f"nothing was written: the keys do not fit in one revision ({error.message}); "
            "repeat the command for each folder under the prefix"
        ) from error
    if not response.succeeded:
        raise ToolError("nothing was written: a key changed in the meantime; try again")
    assert response.header is not None, "response has no header"
    return response.header.revision


def _read_key(store: Store, key: bytes) -> Listing:
    """Read one key with its hint or type marker, which needs no permission on its prefix."""
    item = store.get(key)
    if item is None:
        return Listing(0, {})
    items: dict[bytes, StoredValue] = {key: item}
    try:
        history = Client.of(store.transport).history(key, after=item.revision - 1, limit=1)
    except KvError as error:
        if not is_unknown_call(error):
            raise
        return Listing(item.revision, items)  # etcd has no types.
    version = history.versions[0] if history.versions else t.KeyVersion()
    if version.type != Hint.decode(version.hint).kind:
        items |= {each.key_bytes: each for each in store.items(marker_prefix(key))}
    return Listing(item.revision, items, hints={key: version.hint})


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


def _not_found(source: bytes, options: CopyOptions) -> ToolError:
    if options.prefix:
        return ToolError(f"no key begins with {escape_bytes(source)}")
    return ToolError(f"there is no key {escape_bytes(source)}; for the keys under it, add --prefix")


def _check(
    names: Mapping[bytes, bytes], targets: Listing, policies: Policies, options: CopyOptions
) -> None:
    if any(key.startswith(t.SYSTEM_PREFIX) for pair in names.items() for key in pair):
        raise ToolError(f"the keys under {t.SYSTEM_PREFIX.decode()} are reserved")
    if both := [key for key in names.values() if key in names]:
        raise ToolError(f"{_some(both)} would be both a source and a target; use another name")
    existing = [key for key in names.values() if key in targets.items]
    if existing and not options.overwrite:
        raise ToolError(f"nothing was written: replacing {_some(existing)} requires --overwrite")
    is_secret = policies.is_secret
    exposed = [key for key, new in names.items() if is_secret(key) and not is_secret(new)]
    if exposed and not options.unmask:
        raise ToolError(
            f"nothing was written: {_some(exposed)} would not be secret under the new name; "
            "give the target a policy with --secret first (see 'kvstore policy'), or pass --unmask"
        )


def _some(keys: Iterable[bytes]) -> str:
    return some_of(list(map(escape_bytes, keys)))

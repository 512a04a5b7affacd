"""Plans the return of a prefix to its state in a backup."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.client import Store
from kvstore.client.lowlevel import run
from kvstore.documents.hints import Hint
from kvstore.documents.keys import neighbor_warnings
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import Listing
from kvstore.documents.type_markers import is_marker, restored_hint
from kvstore.errors import KvstoreError
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.gitops.plan import consequences_of, stores_hints
from kvstore.util.quoting import escape_bytes, some_of


def plan_backup_revert(
    store: Store, prefix: bytes, saved: Listing, saved_policies: Policies
) -> Plan:
    """Return the plan that gives a prefix the keys of a backup, except those with a lease.

    Raises:
        KvstoreError: The backup has only leased keys there, so the plan could only delete.
    """
    if all(item.lease for item in saved.items.values()):
        raise KvstoreError(
            f"the backup has only leased keys under '{escape_bytes(prefix)}', which are not "
            "restored; 'kvstore export --from-backup' reads them"
        )
    activity = run(PrefixActivity.read(store.transport.invoke, prefix))
    current = read_listing(store, prefix)
    policies = run(Policies.read(store.transport.invoke, prefix))
    notices = ["leased and reserved keys, users, tokens and policies stay as they are"]
    notices += [f"warning: {each}" for each in current.warnings]
    if stores_hints(store):
        saved = _with_markers_as_hints(saved, current)
    elif saved.hints:
        saved = saved._replace(hints={})
        notices.append("warning: this server stores only text, so types and order are not restored")
    leased = {key for side in (saved, current) for key, item in side.items.items() if item.lease}
    differences = list(_differences(saved, current))
    changes = [each for each in differences if each.key not in leased]
    if skipped := [escape_bytes(each.key) for each in differences if each.key in leased]:
        notices.append(f"skipping keys that have or had a lease: {some_of(skipped)}")
    neighbors = neighbor_warnings(prefix, (each.key for each in changes))
    notices += [f"warning: {each}" for each in neighbors]
    notices += _exposure_notices(changes, saved_policies, policies)
    notices += consequences_of(store, changes)
    policies = Policies(policies, also_masking=saved_policies)
    plan = Plan(prefix, current.revision, changes, (), False, notices, policies)
    return plan.accounting_for(activity)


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


def _exposure_notices(
    changes: Sequence[PlannedChange], saved: Policies, current: Policies
) -> Iterator[str]:
    written = (each.key for each in changes if each.value is not None)
    if exposed := [key for key in written if saved.is_secret(key) and not current.is_secret(key)]:
        yield (
            f"warning: {some_of(list(map(escape_bytes, exposed)))}: secret in the backup, but not "
            "in this cluster; to mask the values, run 'kvstore policy set PREFIX --secret'"
        )

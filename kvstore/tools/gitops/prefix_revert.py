"""Plans the return of a prefix to an earlier state."""

from __future__ import annotations

from datetime import datetime

from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.client import Item, Store
from kvstore.client.browse import key_version_of
from kvstore.client.lowlevel import run
from kvstore.client.prefix_history import plan_revert
from kvstore.tools.gitops.past import requiring_prefix_history
from kvstore.tools.gitops.plan import consequences_of
from kvstore.tools.gitops.revert import restoring
from kvstore.types import PastKey
from kvstore.util.quoting import escape_bytes, some_of


def plan_prefix_revert(store: Store, prefix: bytes, to: int | datetime) -> tuple[Plan, int]:
    """Return the plan that restores a prefix, and the revision that it restores.

    Raises:
        KvError: The retained history does not cover all keys, or the prefix had none.
    """
    activity = run(PrefixActivity.read(store.transport.invoke, prefix))
    with requiring_prefix_history():
        state = run(plan_revert(store.transport, prefix, to))
    changes = [
        restoring(it.key, _current(it), it.current, it.past)
        for it in state.keys
        if not it.follows_lease
    ]
    notices = [f"warning: {each}" for each in state.warnings]
    if leased := [escape_bytes(each.key) for each in state.keys if each.follows_lease]:
        notices.append(f"skipping keys that came or went with a lease: {some_of(leased)}")
    notices += consequences_of(store, changes)
    assert state.header is not None, "response has no header"
    policies = run(Policies.read(store.transport.invoke, prefix))
    plan = Plan(prefix, state.header.revision, changes, (), False, notices, policies)
    return plan.accounting_for(activity), state.revision


def _current(entry: PastKey) -> Item | None:
    return None if entry.current is None else key_version_of(entry.key, entry.current).item

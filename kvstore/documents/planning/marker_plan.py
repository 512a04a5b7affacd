"""Plans type markers, which record types until a cluster's state format has hints.

No other module creates markers in a store.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from kvstore.documents.planning.changes import PlannedChange, changes_of
from kvstore.documents.planning.hint_plan import (
    NOT_PERMITTED,
    USE_FORCE,
    FirstHints,
    KeyHints,
    PlanOptions,
    unrecorded,
)
from kvstore.documents.planning.order_plan import is_in_order
from kvstore.documents.type_markers import RETYPED_MAX, is_marker, markers_for
from kvstore.util.quoting import escape_bytes, some_of

if TYPE_CHECKING:
    from kvstore.documents.planning.listing import KeyPolicies, Listing

FORMAT_WITH_MARKERS: Final = 6
"""Below this state format, a rollback to 0.3.0 would turn the marked values into strings."""

_FINALIZE: Final = "run 'kvstore upgrade finalize', and then 'kvstore apply --force'"


def plan_markers(
    hints: KeyHints,
    listing: Listing,
    changes: Sequence[PlannedChange],
    policies: KeyPolicies,
    options: PlanOptions,
) -> tuple[list[PlannedChange], list[str]]:
    """Return the changes followed by those to their markers, and warnings about omitted ones."""
    if not options.state_format:
        return list(changes), _unsupported(hints, changes) if options.types else []
    stored, written = listing.items, {change.key for change in changes}
    wanted = dict.fromkeys(markers_for(hints.wanted, hints.prefix), b"")
    markers = {key: item for key, item in stored.items() if is_marker(key, item.value)}
    # A marker without its key has no effect, so it is never the only change.
    tidies = not options.types or (options.prune and bool(changes))
    dotted = [key for key, hint in hints.wanted.items() if hint.dotted]

    def is_outdated(key: bytes) -> bool:
        if key in hints.wanted or key in written:
            return True
        return tidies and key not in stored and not any(each.startswith(key) for each in dotted)

    planned = [c for c in changes_of(wanted, markers) if not c.before or is_outdated(c.subject)]
    known = written | {change.subject for change in planned if change.before}
    defers = hints.is_file and options.first_hints is FirstHints.WITH_CHANGES
    missing = [change for change in planned if defers and change.subject not in known]
    if changes and len(missing) <= RETYPED_MAX:
        # A rollout needs a canary for each key that requires one, and these may have none.
        missing = [c for c in missing if c.subject in stored and policies.rollout_policy(c.key)]
    fixes = {change.key: USE_FORCE for change in missing}
    fixes |= {change.key: NOT_PERMITTED for change in planned if options.is_forbidden(change.key)}
    if options.state_format < FORMAT_WITH_MARKERS:
        fixes |= {change.key: _FINALIZE for change in planned if not change.before}
    warnings = [
        unrecorded((change.subject for change in planned if fixes.get(change.key) == fix), fix)
        for fix in dict.fromkeys(fixes.values())
    ]
    if slashed := [escape_bytes(key) for key, hint in hints.wanted.items() if hint.slashes]:
        warnings.append(f"{some_of(slashed)}: a slash in a name reads back as nesting; {_FINALIZE}")
    if changes and options.types and not is_in_order(hints.order, hints.wanted):
        warnings.append(f"documents will be sorted by name; to keep the file's order, {_FINALIZE}")
    return [*changes, *(change for change in planned if change.key not in fixes)], warnings


def _unsupported(hints: KeyHints, changes: Sequence[PlannedChange]) -> list[str]:
    """Warn about the written keys that read back differently from a server such as etcd."""
    keys = [
        escape_bytes(change.key)
        for change in changes
        if (hint := hints.wanted.get(change.key))
        and (hint.slashes or hint.kind not in ("", "string"))
    ]
    problem = (
        "this server stores only text, so values read back as strings, and a slash in a name as "
        "nesting; pass --no-types if that is intended"
    )
    return [f"{some_of(keys)}: {problem}"] if keys else []

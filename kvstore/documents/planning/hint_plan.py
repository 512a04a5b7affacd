"""Plans the changes to hints that accompany the changes to values (decision 18).

Writing only a hint still changes a key's author, wakes watchers and aborts rollouts. A key with an
unchanged value is therefore written only if the source retypes or moves it, or on request.
"""

import enum
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from kvstore.documents.hints import NO_HINT, Hint, in_document_order
from kvstore.documents.layers import Layer
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import stored_hints
from kvstore.documents.planning.order_plan import (
    has_moves,
    is_in_order,
    misplaced,
    reordered,
    with_new_keys,
)
from kvstore.documents.type_markers import is_marker, obsolete_markers
from kvstore.util.quoting import escape_bytes, some_of

if TYPE_CHECKING:
    from kvstore.documents.planning.listing import Listing
    from kvstore.documents.planning.source import SourceKeys

USE_FORCE: Final = "run 'kvstore apply --force' to record them"


class FirstHints(enum.Enum):
    """When unchanged keys get the types that they lack."""

    NEVER = enum.auto()
    """For a patch or an edit, whose source has the stored hint of each key that it leaves alone."""
    IF_DIFFERENT = enum.auto()
    """Whenever the source gives a key another type than an export would."""
    ALWAYS = enum.auto()
    """Together with their positions, and even if that only replaces type markers."""


class PlanOptions(NamedTuple):
    """How to plan.

    Attributes:
        prune: Delete the other keys under the prefix, unless their files were skipped.
        types: If false, record no types, and remove those of the source's keys.
        stores_hints: Whether the server stores types and order, which etcd does not.
        is_forbidden: Whether the user may not write a key. Its type and position are then skipped.
        file_layers: The prefixes whose keys a service reads as files.
        has_hint_lines: Whether the source is a folder or an export, whose comments give the types.
    """

    prune: bool = False
    first_hints: FirstHints = FirstHints.IF_DIFFERENT
    types: bool = True
    stores_hints: bool = True
    is_forbidden: Callable[[bytes], bool] = lambda _: False
    file_layers: tuple[bytes, ...] = ()
    has_hint_lines: bool = False


class KeyHints(NamedTuple):
    """The stored and the desired hints by full key, with type markers folded into both.

    Attributes:
        wanted: The hint for each of the source's keys, still with its stored rank.
        order: The keys to which the source gives a position, in that order.
        is_file: Whether the source is a configuration file, rather than an export.
    """

    prefix: bytes
    stored: Mapping[bytes, Hint]
    wanted: Mapping[bytes, Hint]
    order: Sequence[bytes]
    is_file: bool

    @classmethod
    def of(
        cls,
        source: SourceKeys,
        listing: Listing,
        keys: Sequence[bytes],
        placeholders: Collection[bytes],
        *,
        types: bool,
    ) -> KeyHints:
        """Return the hints for some of a source's keys. Keys that it has none for keep theirs."""
        prefix, stored = source.prefix, stored_hints(listing)
        named = Layer.of(prefix, source.values, source.hints).hints
        given = {prefix + name: hint for name, hint in named.items()}
        wanted = {}
        for key in keys:
            old = stored.get(key, NO_HINT)
            new = given.get(key, old)
            # A placeholder has no type, and a marker does not record slashes.
            kind = old.kind if key in placeholders else new.kind
            slashes = new.slashes if key[len(prefix) :] in source.hints else old.slashes
            wanted[key] = Hint(kind if types else "", old.rank, slashes, types and new.dotted)
        order = in_document_order([key for key in keys if given.get(key, NO_HINT).rank], given)
        return cls(prefix, stored, wanted, order, source.has_types)


def unrecorded(keys: Iterable[bytes]) -> str:
    """Return the warning about keys whose types or positions the user may not write."""
    names = some_of(list(map(escape_bytes, dict.fromkeys(keys))))
    return (
        f"{names}: not recording types and order, so documents may differ from the file; "
        "recording them needs write permission on more keys"
    )


class HintPlanner:
    """Adds hints to the changes of values, and replaces type markers with them."""

    def __init__(
        self,
        hints: KeyHints,
        listing: Listing,
        changes: Sequence[PlannedChange],
        options: PlanOptions,
    ) -> None:
        self._hints = hints
        self._listing = listing
        self._changes = {change.key: change for change in changes}
        self._options = options
        self._ranks = {key: self._stored(key).rank for key in listing.items}
        self._markers = [key for key, item in listing.items.items() if is_marker(key, item.value)]

    def plan(self) -> tuple[list[PlannedChange], list[str]]:
        """Return all changes, and warnings about the hints that are omitted."""
        wanted, is_forbidden = self._hints.wanted, self._options.is_forbidden
        unwritten = [key for key in wanted if key not in self._changes]
        named = [key for key in unwritten if wanted[key] != self._stored(key)]
        skipped = set(filter(is_forbidden, named))
        written = {*self._changes, *named} - skipped
        targets = self._placed(written, may_move=True)
        moved = [key for key in unwritten if targets[key].rank != self._ranks[key]]
        if blocked := list(filter(is_forbidden, moved)):
            # Half of a reordering would give an order that nobody asked for.
            targets = self._placed(written, may_move=False)
        else:
            written.update(moved)
        if self._options.first_hints is FirstHints.ALWAYS:
            written.update(key for key in unwritten if not is_forbidden(key))
        skipped.update(blocked)
        forbidden = [key for key in unwritten if key in skipped]
        warnings = [unrecorded(forbidden)] if forbidden else []
        targets = {key: hint for key, hint in targets.items() if key in written}
        warnings = warnings or self._order_warnings(targets)
        changes = list(self._hinted(targets))
        for marker in self._obsolete_markers(targets, has_changes=bool(changes)):
            if not self._options.is_forbidden(marker.key):
                changes.append(marker)
            elif marker.subject in targets and self._is_retyped(marker.subject):
                warnings.append(unrecorded([marker.subject]))
        return changes, warnings

    def _stored(self, key: bytes) -> Hint:
        return self._hints.stored.get(key, NO_HINT)

    def _is_retyped(self, key: bytes) -> bool:
        return self._hints.wanted[key].kind != self._stored(key).kind

    def _ranked(self, ranks: Mapping[bytes, str]) -> dict[bytes, Hint]:
        wanted = self._hints.wanted.items()
        return {key: hint._replace(rank=ranks.get(key, hint.rank)) for key, hint in wanted}

    def _placed(self, written: Collection[bytes], *, may_move: bool) -> dict[bytes, Hint]:
        """Return the hints in the source's order, as far as the keys to write can express it.

        Args:
            written: The keys that are written anyway.
            may_move: Whether other keys may get a new rank, if the source has moved them.
        """
        order, ranks = self._hints.order, self._ranks
        # The hint lines of an export name their keys' positions.
        is_explicit = self._options.first_hints is FirstHints.ALWAYS or not self._hints.is_file
        is_forced = may_move and is_explicit
        inserted = self._ranked(with_new_keys(order, ranks))
        candidates = [inserted]
        plain = {key for key in order if ranks.get(key) == ""}
        if not (is_forced or plain.issubset(written)):
            # A plain key has no position that the source could have changed.
            order = [key for key in order if key not in plain]
        if not is_in_order(order, inserted):
            candidates.insert(0, self._ranked(reordered(order, ranks, written)))
        others = [key for key in order if key not in written and ranks[key]]
        for hints in candidates:
            if is_forced or all(hints[key].rank == ranks[key] for key in others):
                return hints
            if may_move and has_moves(others, self._hints.stored):
                return hints
        return self._ranked({})

    def _order_warnings(self, targets: Mapping[bytes, Hint]) -> list[str]:
        """Warn if readers will not get a file's order, as after a plain put of one of its keys."""
        if self._options.first_hints is FirstHints.NEVER:
            return []
        order = self._hints.order
        resulting = {key: targets.get(key, self._stored(key)) for key in order}
        differences = [
            f"{escape_bytes(late)} comes after {escape_bytes(early)}"
            for late, early in misplaced(order, resulting)
        ]
        if not differences:
            return []
        return [
            f"readers get another order than the file's: {some_of(differences)}, because keys "
            f"that were written without a file have no positions; {USE_FORCE}"
        ]

    def _hinted(self, targets: Mapping[bytes, Hint]) -> Iterator[PlannedChange]:
        for key in sorted(targets.keys() | self._changes.keys()):
            own = self._listing.hints.get(key, "")
            old = self._stored(key).encode() if key in self._listing.items else ""
            new = targets[key].encode() if key in targets else None
            if change := self._changes.get(key):
                yield change._replace(hint=None if new == own == old else new, old_hint=old)
            elif new != own:
                item = self._listing.items[key]
                yield PlannedChange(key, item, item.value, new, old)

    def _obsolete_markers(
        self, targets: Collection[bytes], *, has_changes: bool
    ) -> Iterator[PlannedChange]:
        """Yield the deletion of each type marker on which no key depends afterward."""
        mode, items = self._options.first_hints, self._listing.items
        replaced = {*targets, *self._changes}
        tidies = has_changes and mode is not FirstHints.NEVER
        tidies = tidies or mode is FirstHints.ALWAYS or not self._options.types
        for key in obsolete_markers(self._markers, items, replaced, tidies=tidies):
            yield PlannedChange(key, items[key], None)

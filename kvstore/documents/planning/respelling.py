"""Directs a partial write to the stored keys that spell its properties differently.

::

    stored                   written           effect
    server/port              server.port       sets server/port
    pool/max-size            pool/maxSize      adds pool/maxSize, which is another name
    regions[0], regions[1]   regions           replaces both keys
    regions                  regions[1]        sets one item in the value of regions
    a file with server/port  server.port       sets server/port, which overrides the whole file
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from kvstore.documents.layers import EXTENSIONS, type_warning
from kvstore.documents.parsing.leaves import Leaf, format_of_value, members_of, typed, with_digits
from kvstore.documents.parsing.nested import FormatError, NamePath
from kvstore.documents.parsing.reader import parse_file
from kvstore.documents.properties import INDEX, item_steps, list_name
from kvstore.util.quoting import escape_bytes, some_of


class Respelled(NamedTuple):
    """The leaves to write, and the stored leaves that they replace under other keys."""

    leaves: list[Leaf]
    removed: list[Leaf]
    warnings: list[str]


def respelled(stored: Iterable[Leaf], written: Sequence[Leaf], *, is_patch: bool) -> Respelled:
    """Spell each written leaf as the stored property that it names.

    Args:
        stored: The leaves of the stored document.
        written: The new leaves.
        is_patch: Whether null deletes, and ``{}`` changes nothing.

    Raises:
        FormatError: A leaf names an item that a stored list cannot have.
    """
    speller = _Speller(stored, written, is_patch=is_patch)
    for leaf in written:
        speller.add(leaf)
    return speller.result()


def respelled_keys(stored: Sequence[Leaf], written: Sequence[Leaf]) -> Respelled:
    """Respell the keys that a file adds to a prefix, also as the values in its whole file.

    Unlike a patch, these keys override that file instead of rewriting it, so it keeps its comments.

    Raises:
        FormatError: As for ``respelled``, or the write would have to remove part of that file.
    """
    replaces_file = any(not leaf.name for leaf in written)
    members = [] if replaces_file else _whole_file_members(stored)
    keys = {leaf.path for leaf in stored}
    visible = [
        member
        for member in members
        if keys.isdisjoint(member.path[:end] for end in range(1, len(member.path) + 1))
    ]
    result = respelled([*visible, *stored], written, is_patch=False)
    if fixed := {leaf.name for leaf in result.removed} & {member.name for member in members}:
        raise FormatError(
            f"this would replace {escape_bytes(min(fixed))} with another spelling, but it is in a "
            "file that is stored whole; use that file's spelling, or send a patch"
        )
    return result


def _whole_file_members(stored: Sequence[Leaf]) -> list[Leaf]:
    """Return the values in the key that equals the prefix, if it holds a readable object."""
    file = next((leaf for leaf in stored if not leaf.name), None)
    if file is None or file.hint.kind == "string":
        return []
    try:
        document = with_digits(parse_file(file.value, format_of_value(file.value), lambda _: None))
    except FormatError, ValueError:
        return []
    return list(members_of(document, ())) if isinstance(document, dict) else []


class _Speller:
    """Collects the result of ``respelled``.

    A stored leaf that the write names exactly is never the target of another written leaf, so a
    document may still have both ``a.b`` and ``a/b``.
    """

    def __init__(self, stored: Iterable[Leaf], written: Sequence[Leaf], *, is_patch: bool) -> None:
        self._is_patch = is_patch
        self._named = {leaf.name for leaf in written}
        self._stored = {leaf.name: leaf for leaf in stored}
        self._by_name: defaultdict[str, list[Leaf]] = defaultdict(list)
        self._items: defaultdict[str, list[Leaf]] = defaultdict(list)
        for leaf in self._stored.values():
            if leaf.name and leaf.name not in self._named:
                name = leaf.dotted_name
                self._by_name[name].append(leaf)
                if list_name(name) != name:
                    self._items[list_name(name)].append(leaf)
        self._sorted = sorted((leaf.dotted_name, key) for key, leaf in self._stored.items())
        self._leaves: dict[NamePath, Leaf] = {}
        self._lists: dict[NamePath, list[Any]] = {}
        self._removed: dict[NamePath, Leaf] = {}
        self._undeleted: dict[bytes, Leaf] = {}
        self._itemized = {list_name(name) for name, _ in self._sorted}
        self._new_items: list[Leaf] = []

    def add(self, leaf: Leaf) -> None:
        name, deletes = leaf.dotted_name, self._is_patch and leaf.hint.kind == "null"
        if self._is_patch and leaf.is_empty_object:
            self._write(leaf, leaf)
            return
        targets = self._targets(leaf, name)
        items = self._items.pop(name, [])
        if not targets and list_name(name) != name:
            holders = self._targets(leaf, list_name(name))
            if lists := [each for each in holders if self._load_list(each)]:
                for each in lists:
                    self._set_item(each, leaf, deletes=deletes)
                return
            items += holders if not deletes else ()
            if not (deletes or leaf.hint.dotted or list_name(name) in self._itemized):
                self._new_items.append(leaf)
        if deletes and not (targets or items):
            for each in self._below(name):
                if each.hint.dotted or _has_level(each, name):
                    items.append(each)
                elif each.name not in self._named and not each.dotted_name.endswith(EXTENSIONS):
                    # A dot in a nested format may be part of the name, as in example.com.
                    self._undeleted[each.name] = each
        self._removed |= {each.path: each for each in items}
        for target in targets or [leaf]:
            self._write(target, leaf)

    def result(self) -> Respelled:
        for path, items in self._lists.items():
            value = Leaf.of_value(path, items).value
            self._leaves[path] = self._leaves[path]._replace(value=value)
        leaves = [leaf for leaf in self._leaves.values() if leaf.path not in self._removed]
        warnings = []
        kept = [
            escape_bytes(name)
            for name, leaf in self._undeleted.items()
            if leaf.path not in self._removed and leaf.path not in self._leaves
        ]
        if kept:
            warnings.append(
                f"{some_of(kept)}: not deleted, because the dots may be part of the name; "
                "to delete it, set the full name to null"
            )
        # A member that knows no reader cannot tell which layers precede this one.
        if firsts := [each for each in self._new_items if item_steps(each.dotted_name)[0] == 0]:
            warnings.append(
                f"{some_of([escape_bytes(each.name) for each in firsts])}: this prefix has no such "
                "list; if an earlier layer has it, its other items and fields are dropped"
            )
        return Respelled(leaves, list(self._removed.values()), warnings)

    def _targets(self, leaf: Leaf, name: str) -> list[Leaf]:
        """Return the stored leaves that have a dotted name."""
        others = self._by_name.get(name, [])
        return [leaf, *others] if leaf.name in self._stored and name == leaf.dotted_name else others

    def _below(self, name: str) -> Iterator[Leaf]:
        """Yield the stored leaves whose dotted names continue a name with a dot."""
        for position in range(bisect_left(self._sorted, (f"{name}.",)), len(self._sorted)):
            dotted_name, key = self._sorted[position]
            if not dotted_name.startswith(f"{name}."):
                return
            yield self._stored[key]

    def _write(self, target: Leaf, leaf: Leaf) -> None:
        if target is not leaf:
            kind = _kind_for(leaf, target.hint.kind) if not self._is_patch else leaf.hint.kind
            hint = target.hint._replace(kind=kind, rank=leaf.hint.rank)
            leaf = Leaf(target.path, leaf.value, hint, leaf.line)
        if leaf.path in self._lists or self._leaves.setdefault(leaf.path, leaf).value != leaf.value:
            raise _repeated(leaf)

    def _load_list(self, holder: Leaf) -> bool:
        """Parse a stored list for ``_set_item``, and return whether it is one."""
        if holder.path not in self._lists:
            value = typed(holder.value.decode(errors="replace"), holder.hint.kind)
            if not isinstance(value, list):
                return False
            self._lists[holder.path] = value
        return True

    def _set_item(self, holder: Leaf, leaf: Leaf, *, deletes: bool) -> None:
        hint = holder.hint._replace(rank=leaf.hint.rank)
        if self._leaves.setdefault(holder.path, Leaf(holder.path, b"", hint, leaf.line)).value:
            raise _repeated(leaf)
        steps: list[int | str] = []
        for part in filter(None, INDEX.split(leaf.dotted_name)[1:]):
            steps += [int(part[1:-1])] if INDEX.fullmatch(part) else part.split(".")
        if not _set(self._lists[holder.path], steps, leaf, deletes=deletes):
            raise FormatError(
                f"{escape_bytes(leaf.name)} does not fit the stored list "
                f"{escape_bytes(holder.name)}; write the whole list",
                leaf.line,
            )


def _has_level(leaf: Leaf, name: str) -> bool:
    """Check whether a slash follows a name in a leaf's key. ``app.yaml`` is not in ``app``."""
    return leaf.name.decode(errors="surrogateescape")[len(name)] == "/"


def _set(container: Any, steps: Sequence[int | str], leaf: Leaf, *, deletes: bool) -> bool:
    """Set or append a part of a list, and return False if it has no such place."""
    for position, step in enumerate(steps, 1):
        is_last = position == len(steps)
        if isinstance(step, int) and isinstance(container, list) and step <= len(container):
            if deletes and is_last:
                # The later items would get other indexes, which the same patch may use.
                return False
            if step == len(container):
                container.append(None)
        elif isinstance(step, str) and isinstance(container, dict):
            container.setdefault(step, None)
        else:
            return False
        if is_last and deletes:
            del container[step]
        elif is_last:
            kind = _kind_for(leaf, Leaf.of_value((), container[step]).hint.kind)
            container[step] = typed(leaf.value.decode(errors="replace"), kind)
        else:
            if container[step] is None:
                container[step] = [] if isinstance(steps[position], int) else {}
            container = container[step]
    return True


def _kind_for(leaf: Leaf, old_kind: str) -> str:
    """Let the untyped text of a flat format keep the type of the value that it replaces."""
    if leaf.hint.kind or old_kind in ("json", "null") or type_warning(old_kind, leaf.value):
        return leaf.hint.kind
    return old_kind


def _repeated(leaf: Leaf) -> FormatError:
    problem = f"{escape_bytes(leaf.name)} is set twice, in different spellings: remove one"
    return FormatError(problem, leaf.line)

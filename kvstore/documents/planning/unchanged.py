"""Finds the properties that a file only repeats, so that applying it leaves their keys alone.

A file cannot show everything about a key. For example, an export quotes an untyped ``81``, which
may inherit a number type from an earlier layer, and it writes the Boolean ``True`` as ``true``.
"""

from collections.abc import Collection, Iterable, Sequence

from kvstore.documents.layers import EXTENSIONS
from kvstore.documents.parsing.leaves import Leaf, members_of, typed
from kvstore.documents.parsing.nested import NamePath
from kvstore.documents.values import ParseError, parse_document
from kvstore.documents.whole_file import whole_file_problem
from kvstore.types import MASK


def with_stored_leaves(stored: Sequence[Leaf], written: Sequence[Leaf]) -> list[Leaf]:
    """Replace each leaf of a file that repeats a stored one with that leaf, in the file's order."""
    originals = {leaf.path: leaf for leaf in stored}
    result = []
    for path, group in by_owner(written, originals).items():
        original, first = originals.get(path), group[0]
        if original is None:
            result += group
            continue
        hint = original.hint._replace(rank=first.hint.rank)
        if first.path == path and _keeps_hint(original, first):
            result.append(first._replace(hint=hint))
        elif _is_exported_as(original, group) or _is_expanded_as(original, group):
            result.append(original._replace(hint=hint))
        else:
            result += group
    return result


def with_bare_names(stored: Sequence[Leaf], written: Sequence[Leaf]) -> list[Leaf]:
    """Keep each stored bare name that a document has as null, which is how a read shows it."""
    bare = {leaf.path for leaf in stored if leaf.is_bare}
    return [
        leaf._replace(value=b"") if leaf.hint.kind == "null" and leaf.path in bare else leaf
        for leaf in written
    ]


def by_owner(leaves: Sequence[Leaf], stored: Collection[NamePath]) -> dict[NamePath, list[Leaf]]:
    """Group the leaves that are members of one stored value, which is then an object."""
    groups: dict[NamePath, list[Leaf]] = {}
    for leaf in leaves:
        parents = (leaf.path[:depth] for depth in range(1, len(leaf.path)))
        owner = next((path for path in parents if path in stored), leaf.path)
        groups.setdefault(owner, []).append(leaf)
    return groups


def is_file(leaf: Leaf) -> bool:
    """Check whether documents expand a value because of its name."""
    name = leaf.name.decode(errors="replace").lower()
    return not leaf.hint.kind and (not name or name.endswith(EXTENSIONS))


def _keeps_hint(original: Leaf, new: Leaf) -> bool:
    """Check whether a leaf leaves the type of its key as it is."""
    if new.value == MASK:
        return True
    if new.hint.kind == "string" and is_file(original):
        # An export shows a stored file as a string. Editing it must not end its expansion.
        return not whole_file_problem(original.value)
    return new.value == original.value and new.hint.kind in ("", original.hint.kind)


def _is_exported_as(original: Leaf, group: Sequence[Leaf]) -> bool:
    try:
        return _exported(original) == [*_exported(leaf) for leaf in group]
    except UnicodeError:
        return False


def _is_expanded_as(original: Leaf, group: Sequence[Leaf]) -> bool:
    """Check whether leaves repeat a stored file as a merged document shows it, in any order."""
    if not is_file(original):
        return False
    try:
        content = {original.path[-1].decode(): parse_document(original.value.decode())}
        shown = members_of(content, original.path[:-1])
        return _values_by_path(shown) == _values_by_path(group)
    except UnicodeError, ParseError:
        return False


def _values_by_path(leaves: Iterable[Leaf]) -> dict[NamePath, tuple[str, object]]:
    """Return each leaf's kind and value. The kind distinguishes ``true`` from ``1``."""
    values: dict[NamePath, tuple[str, object]] = {}
    for leaf in leaves:
        kind, text = leaf.hint.kind or "string", leaf.value.decode()
        value = text if kind == "string" else parse_document(text)
        # JSON shows an unquoted ``no`` in quotes.
        values[leaf.path] = "string" if isinstance(value, str) else kind, value
    return values


def _exported(leaf: Leaf) -> list[Leaf]:
    value = typed(leaf.value.decode(), leaf.hint.kind)
    return list(members_of({leaf.path[-1].decode(): value}, leaf.path[:-1]))

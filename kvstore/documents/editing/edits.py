"""Applies a merge patch, or an edited text, to a stored document. Other leaves stay as they are."""

from collections.abc import Callable, Sequence

from kvstore.documents.editing.stored import Tree, leaves_of, tree_of
from kvstore.documents.editing.whole_values import holds_object, patched_value, unpatchable
from kvstore.documents.hints import Hint, slashes_of
from kvstore.documents.layers import is_unquoted, type_warning
from kvstore.documents.parsing.leaves import Leaf
from kvstore.documents.parsing.nested import DEPTH_MAX, NamePath
from kvstore.documents.planning.respelling import respelled
from kvstore.documents.planning.unchanged import by_owner
from kvstore.util.quoting import escape_bytes


def patched(
    stored: Tree,
    patch: Sequence[Leaf],
    is_secret: Callable[[bytes], bool],
    warn: Callable[[str], None],
) -> list[Leaf]:
    """Apply a JSON Merge Patch (RFC 7396) in any spelling, and return the resulting leaves.

    Args:
        stored: The stored document.
        patch: The leaves of the patch.
        is_secret: Checks a key, without the prefix.
        warn: Receives the warnings about respelled names.

    Raises:
        FormatError: The patch sets a property twice, or an item that a list cannot have.
        ShapeError: The patch reaches into a value that cannot be rewritten safely.
    """
    return list(leaves_of(_Patcher(is_secret, warn).patch(stored, patch, ())))


class _Patcher:
    """Merges a patch into a tree, and into the objects that are stored as one value."""

    def __init__(self, is_secret: Callable[[bytes], bool], warn: Callable[[str], None]) -> None:
        self._is_secret = is_secret
        self._warn = warn

    def patch(self, target: Tree, patch: Sequence[Leaf], parent: NamePath) -> Tree:
        """Merge leaves into the mapping at ``parent``, which their paths begin with."""
        patch, removed, warnings = respelled(leaves_of(target), patch, is_patch=True)
        for warning in warnings:
            self._warn(warning)
        if removed:
            gone = {leaf.path for leaf in removed}
            target = _subtree([leaf for leaf in leaves_of(target) if leaf.path not in gone], parent)
        whole = None if parent else target.get(b"")
        if isinstance(whole, Leaf) and holds_object(whole):
            inside = [leaf for leaf in patch if not _replaces_override(target, whole, leaf)]
            patch = [leaf for leaf in patch if _replaces_override(target, whole, leaf)]
            target = target | {b"": self._patch_value(whole, inside, ())}
        return self._merged(target, _subtree(patch, parent), parent)

    def _patch_value(self, leaf: Leaf, patch: Sequence[Leaf], parent: NamePath) -> Leaf:
        def merge(members: Sequence[Leaf]) -> Tree:
            return self.patch(_subtree(members, parent), patch, parent)

        return patched_value(leaf, parent, patch, merge, self._is_secret)

    def _merged(self, target: Tree, patch: Tree, parent: NamePath) -> Tree:
        result = dict(target)
        dotted = {
            name.partition(b".")[0]
            for name, child in target.items()
            if isinstance(child, Leaf) and child.hint.dotted and b"." in name
        }
        for name, change in patch.items():
            if not isinstance(change, Leaf) and name in dotted and name not in target:
                # The new names in a properties file are dotted too.
                for leaf in leaves_of(change):
                    path = (*parent, b".".join(leaf.path[len(parent) :]))
                    hint = leaf.hint._replace(slashes=slashes_of(path), dotted=True)
                    self._apply(result, path, leaf._replace(path=path, hint=hint))
            else:
                self._apply(result, (*parent, name), change)
        return result

    def _apply(self, mapping: Tree, path: NamePath, change: Tree | Leaf) -> None:
        name = path[-1]
        old = mapping.get(name, {})
        if not isinstance(change, Leaf) or change.is_empty_object:
            if isinstance(old, Leaf) and holds_object(old):
                mapping[name] = self._patch_value(old, list(leaves_of(_children(change))), path)
                return
            merged = self._merged(_children(old), _children(change), path)
            mapping[name] = merged or Leaf.of_value(path, {})
        elif change.hint.kind == "null":
            mapping.pop(name, None)
        elif isinstance(old, Leaf) and old.hint.dotted:
            mapping[name] = change._replace(hint=change.hint._replace(dotted=True))
        else:
            mapping[name] = change


def _subtree(leaves: Sequence[Leaf], parent: NamePath) -> Tree:
    tree = tree_of(leaves)
    for name in parent:
        tree = _children(tree.get(name, {}))
    return tree


def _replaces_override(stored: Tree, whole: Leaf, change: Leaf) -> bool:
    """Check whether a change sets a key that overrides part of a whole file.

    Raises:
        ShapeError: The change concerns both the file and an override.
    """
    node: Tree | Leaf = stored
    for name in change.path:
        if isinstance(node, Leaf):
            break
        if name not in node:
            return False
        node = node[name]
    is_value = change.hint.kind != "null" and not change.is_empty_object
    if is_value and isinstance(node, Leaf) and node.path == change.path:
        return True
    raise unpatchable(whole, f"another key overrides {escape_bytes(change.name)}")


def _children(node: Tree | Leaf) -> Tree:
    return {} if isinstance(node, Leaf) else node


def edited(stored: Tree, shown: Sequence[Leaf], saved: Sequence[Leaf]) -> list[Leaf]:
    """Return the leaves after an edit as YAML or JSON.

    Args:
        stored: The stored document.
        shown: Its text, parsed again. Values may be masked or respelled.
        saved: The text after the edit.
    """
    originals = {leaf.path: leaf for leaf in leaves_of(stored)}
    before, after = by_owner(shown, originals), by_owner(saved, originals)
    result = []
    for path, group in after.items():
        original, first = originals.get(path), group[0]
        if original is not None and _content(group) == _content(before[path]):
            result.append(original._replace(line=first.line))
        elif original is not None and first.path == path:
            result.append(_replacing(original, first, first.hint.kind))
        else:
            result += group
    return result


def edited_properties(stored: Tree, saved: Sequence[Leaf]) -> list[Leaf]:
    """Return the leaves after an edit as properties, which show neither types nor nesting."""
    originals = {b".".join(leaf.path): leaf for leaf in leaves_of(stored)}
    is_flat = not originals or any(leaf.hint.dotted for leaf in originals.values())
    result = []
    for leaf in saved:
        original = originals.get(leaf.name)
        if original is None:
            path = leaf.path if is_flat else _nested_path(stored, leaf.name)
            hint = Hint(leaf.hint.kind, "", slashes_of(path), is_flat and leaf.hint.dotted)
            result.append(leaf._replace(path=path, hint=hint))
        elif leaf.value == original.value:
            result.append(original._replace(line=leaf.line))
        else:
            kind = original.hint.kind
            if type_warning(kind, leaf.value) and not is_unquoted(kind, leaf.value):
                kind = ""
            result.append(_replacing(original, leaf, kind or leaf.hint.kind))
    return list(leaves_of(tree_of(result)))


def _content(leaves: Sequence[Leaf]) -> list[tuple[NamePath, bytes, str]]:
    return [(leaf.path, leaf.value, leaf.hint.kind) for leaf in leaves]


def _replacing(original: Leaf, new: Leaf, kind: str) -> Leaf:
    if kind == "string" and not original.hint.kind:
        # The text shows an untyped value in quotes, which must not end its inheriting a type, or
        # being expanded as a file.
        kind = ""
    return Leaf(original.path, new.value, original.hint._replace(kind=kind), new.line)


def _nested_path(tree: Tree, name: bytes) -> NamePath:
    """Split a new property's name at its dots, except those in the names of stored mappings."""
    parts = name.split(b".", DEPTH_MAX)
    for end in range(len(parts) - 1, 0, -1):
        if children := _children(tree.get(head := b".".join(parts[:end]), {})):
            return (head, *_nested_path(children, name[len(head) + 1 :]))
    return (name,) if parts[0] in tree else tuple(parts)

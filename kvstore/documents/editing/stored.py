"""The stored keys of a prefix as a tree, and as text for an editor.

Unlike the merged document, the text is lossless: ``1.10`` keeps its digits, a key such as
``app.yaml`` is not expanded, and no schema applies.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import msgspec

from kvstore.documents.keys import is_folder_marker, is_lock_key
from kvstore.documents.output import encode_document
from kvstore.documents.parsing.leaves import Leaf, typed
from kvstore.documents.parsing.nested import (
    DEPTH_MAX,
)
from kvstore.documents.planning.listing import KeyPolicies, Listing, stored_leaves
from kvstore.documents.type_markers import is_marker
from kvstore.types import MASK, is_secret_value
from kvstore.util.quoting import escape_bytes

TEXT_FORMATS: Final = ("yaml", "json", "properties")


class ShapeError(Exception):
    """Some keys do not form one document. The message never quotes a value."""


type Tree = "dict[bytes, Tree | Leaf]"


def document_keys(prefix: bytes, listing: Listing) -> Listing:
    """Omit locks and Consul's folders, which an edit neither shows nor deletes."""
    items = {
        key: item
        for key, item in listing.items.items()
        if key in listing.hints
        or is_marker(key, item.value)
        or not (is_lock_key(key, item.lease) or is_folder_marker(key[len(prefix) :], item.value))
    }
    return listing._replace(items=items)


def stored_tree(prefix: bytes, listing: Listing) -> Tree:
    """Return the result of ``document_keys`` as a tree. Raises ``ShapeError`` if it is none."""
    return tree_of(stored_leaves(prefix, listing))


def tree_of(leaves: Iterable[Leaf]) -> Tree:
    """Nest leaves by their paths. Raises ``ShapeError`` if one is below another."""
    root: Tree = {}
    for leaf in leaves:
        if len(leaf.path) > DEPTH_MAX:
            raise ShapeError(f"{escape_bytes(leaf.name)} has more than {DEPTH_MAX} levels")
        parent = root
        for name in leaf.path[:-1]:
            child = parent.setdefault(name, {})
            if isinstance(child, Leaf):
                raise _nested(child)
            parent = child
        if parent.setdefault(leaf.path[-1], leaf) is not leaf:
            raise _nested(leaf)
    return root


def leaves_of(tree: Tree) -> Iterator[Leaf]:
    """Yield the leaves in the document's order."""
    for child in tree.values():
        yield from [child] if isinstance(child, Leaf) else leaves_of(child)


def stored_text(
    prefix: bytes, tree: Tree, policies: KeyPolicies, text_format: str, *, reveal: bool = False
) -> bytes:
    """Return a tree in one of ``TEXT_FORMATS``, with its secrets masked unless ``reveal`` is set.

    Raises:
        ShapeError: The format cannot represent it.
    """

    def convert(node: Leaf) -> Any:
        if not reveal and is_secret_value(policies, prefix + node.name, node.value):
            return MASK.decode()
        try:
            text = node.value.decode()
        except UnicodeDecodeError:
            key = escape_bytes(prefix + node.name)
            raise ShapeError(f"{key} is binary; use a longer prefix, or 'kvstore export'") from None
        return text if text_format == "properties" else typed(text, node.hint.kind)

    if text_format == "properties":
        _check_distinct_properties(tree)
    try:
        body = encode_document(_converted(tree, convert), text_format)
    except UnicodeDecodeError:
        raise ShapeError("a key is not UTF-8 text; rename it, or use 'kvstore export'") from None
    except ValueError as error:
        raise ShapeError(str(error)) from None
    return msgspec.json.format(body) + b"\n" if text_format == "json" else body


def _converted(node: Tree | Leaf, convert: Callable[[Leaf], Any]) -> Any:
    if isinstance(node, Leaf):
        return convert(node)
    return {name.decode(): _converted(child, convert) for name, child in node.items()}


def _check_distinct_properties(tree: Tree) -> None:
    """Reject two keys that would share a line, because saving it would delete one of them."""
    owners: dict[str, Leaf] = {}
    for leaf in leaves_of(tree):
        if (other := owners.setdefault(leaf.dotted_name, leaf)) is not leaf:
            names = f"{escape_bytes(other.name)} and {escape_bytes(leaf.name)}"
            raise ShapeError(f"{names} are the same property; delete one, or use YAML or JSON")


def _nested(leaf: Leaf) -> ShapeError:
    return ShapeError(f"{escape_bytes(leaf.name)} has both a value and keys below it; delete one")

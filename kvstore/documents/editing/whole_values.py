"""Patches an object that is stored as one JSON or YAML value, such as the key ``app.yaml``.

The object stays in its key and its format, because other programs read that key as a file.
"""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from kvstore.documents.editing.stored import ShapeError, Tree
from kvstore.documents.output import encode_document
from kvstore.documents.parsing.leaves import Leaf, format_of_value, members_of, typed, with_digits
from kvstore.documents.parsing.nested import FormatError, NamePath
from kvstore.documents.parsing.reader import parse_file
from kvstore.documents.parsing.round_trip import caveats_of
from kvstore.documents.planning.unchanged import is_file
from kvstore.documents.values import parse_document
from kvstore.documents.whole_file import may_have_comments
from kvstore.util.quoting import escape_bytes


def holds_object(leaf: Leaf) -> bool:
    """Check whether a value may be read as an object. Raises ``ShapeError`` for a broken file."""
    if leaf.hint.kind == "string":
        return False
    try:
        document = parse_document(leaf.value.decode())
    except ValueError:
        if is_file(leaf):
            raise unpatchable(leaf, "it is not one valid JSON or YAML document") from None
        return False
    return isinstance(document, dict) and (bool(document) or is_file(leaf))


def patched_value(
    leaf: Leaf,
    parent: NamePath,
    patch: Sequence[Leaf],
    merge: Callable[[Sequence[Leaf]], Tree],
    is_secret: Callable[[bytes], bool],
) -> Leaf:
    """Merge a patch into a value for which ``holds_object`` is true.

    Args:
        leaf: The value.
        parent: The path of its object in the document.
        patch: The changes to that object.
        merge: Applies them to the object's members.
        is_secret: Checks a key, without the prefix.

    Raises:
        ShapeError: Rewriting the value would lose part of it, or expose a secret.
    """
    for change in patch:
        if change.hint.kind != "null" and is_secret(change.name) and not is_secret(leaf.name):
            raise unpatchable(leaf, f"it would expose the secret {escape_bytes(change.name)}")
        leaf = leaf._replace(line=leaf.line or change.line)
    text_format = format_of_value(leaf.value)
    try:
        root = parse_file(leaf.value, text_format, lambda _: None)
        before = with_digits(root)
        after = _object_of(merge(list(members_of(before, parent))))
        if after == before:
            return leaf
        value = encode_document(after, text_format)
        parse_document(value.decode())
    except (FormatError, ValueError) as error:
        raise unpatchable(leaf, str(error)) from None
    if text_format == "json":
        value = msgspec.json.format(value, indent=2 if b"\n" in leaf.value.strip() else 0)
        value += b"\n" if leaf.value.endswith(b"\n") else b""
    elif may_have_comments(leaf.value):
        raise unpatchable(leaf, "its comments would be lost")
    elif any(caveats_of(root)):
        raise unpatchable(leaf, "YAML parsers disagree on some of its text, such as .inf or 1e3")
    hint = leaf.hint if is_file(leaf) else leaf.hint._replace(kind="json")
    return leaf._replace(value=value, hint=hint)


def unpatchable(leaf: Leaf, reason: str) -> ShapeError:
    """Return the error for a value that cannot be changed in part."""
    subject = escape_bytes(leaf.name) or "the key that equals the prefix"
    return ShapeError(
        f"a patch cannot rewrite {subject}: {reason}; write the key directly, or replace the "
        "document with PUT"
    )


def _object_of(node: Tree | Leaf) -> Any:
    if isinstance(node, Leaf):
        return typed(node.value.decode(), node.hint.kind)
    return {name.decode(): _object_of(child) for name, child in node.items()}

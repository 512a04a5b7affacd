"""The document that a ``ConfigApplyRequest`` asks for, given the stored keys."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvstore import types as t
from kvstore.documents.editing.body import Body, parse_body
from kvstore.documents.editing.edits import edited, edited_properties, patched
from kvstore.documents.editing.stored import Leaf, stored_text, stored_tree
from kvstore.documents.editing.whole_file import whole_file_leaves
from kvstore.documents.hints import NO_HINT
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.planning.hint_plan import stored_hints
from kvstore.documents.planning.listing import KeyPolicies, Listing
from kvstore.util.quoting import escape_bytes

_INNER_MASK: Final = b'"%b"' % t.MASK
"""A mask inside a list or an object."""


def requested_leaves(
    request: t.ConfigApplyRequest, body: Body, listing: Listing, policies: KeyPolicies
) -> list[Leaf]:
    """Return the leaves after a replacement, a patch or an edit.

    Raises:
        FormatError: The document cannot be stored.
        ShapeError: The stored keys cannot be edited as a document.
    """
    if request.whole:
        return whole_file_leaves(request, body, listing, policies)
    return _unmasked(request, _leaves(request, body, listing, policies), listing, policies)


def _leaves(
    request: t.ConfigApplyRequest, body: Body, listing: Listing, policies: KeyPolicies
) -> Sequence[Leaf]:
    if not (request.patch or request.stored):
        return body.leaves
    tree = stored_tree(request.prefix, listing)
    if request.patch:
        return patched(tree, body.leaves, lambda name: policies.is_secret(request.prefix + name))
    # This also rejects keys that the text could not show, and which saving it would delete.
    text = stored_text(request.prefix, tree, policies, request.format)
    if request.format == "properties":
        return edited_properties(tree, body.leaves)
    return edited(tree, parse_body(text, request.format).leaves, body.leaves)


def _unmasked(
    request: t.ConfigApplyRequest, leaves: Sequence[Leaf], listing: Listing, policies: KeyPolicies
) -> list[Leaf]:
    """Replace each mask with the stored value and its type."""
    hints, result = stored_hints(listing), []
    for leaf in leaves:
        key = request.prefix + leaf.name
        may_be_secret = policies.is_secret(key) if key in listing.items else policies.has_secrets
        stored = listing.items[key].value if key in listing.items else b""
        # Even if this key is not secret, a secret that was moved into it would be pruned.
        if policies.has_secrets and leaf.value.count(_INNER_MASK) > stored.count(_INNER_MASK):
            problem = f"{escape_bytes(key)} is one value, so a mask cannot stand for a part of it"
            raise FormatError(f"{problem}; send the real value", leaf.line)
        if leaf.value != t.MASK or not (request.stored or may_be_secret):
            result.append(leaf)
        elif key in listing.items:
            hint = leaf.hint._replace(kind=hints.get(key, NO_HINT).kind)
            result.append(leaf._replace(value=stored, hint=hint))
        else:
            # Probably a renamed secret, whose old key would be pruned.
            problem = f"{escape_bytes(key)} is masked, but has no stored value; send its real value"
            raise FormatError(problem, leaf.line)
    return result

"""The document that a ``ConfigApplyRequest`` asks for, given the stored keys."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kvstore import types as t
from kvstore.documents.editing.body import Body, parse_body
from kvstore.documents.editing.edits import edited, edited_properties, patched
from kvstore.documents.editing.stored import stored_text, stored_tree
from kvstore.documents.editing.whole_file import whole_file_leaves
from kvstore.documents.hints import NO_HINT
from kvstore.documents.parsing.leaves import Leaf
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.planning.listing import KeyPolicies, Listing, stored_hints
from kvstore.util.quoting import escape_bytes


def requested_document(
    request: t.ConfigApplyRequest, body: Body, listing: Listing, policies: KeyPolicies
) -> Body:
    """Return the leaves after a replacement, a patch or an edit.

    Raises:
        FormatError: The document cannot be stored.
        ShapeError: The stored keys cannot be edited as a document.
    """
    if request.whole:
        return body._replace(leaves=whole_file_leaves(request, body, listing, policies))
    warnings = list(body.warnings)
    leaves = _leaves(request, body, listing, policies, warnings.append)
    return Body(_unmasked(request, leaves, listing, policies), warnings)


def _leaves(
    request: t.ConfigApplyRequest,
    body: Body,
    listing: Listing,
    policies: KeyPolicies,
    warn: Callable[[str], None],
) -> Sequence[Leaf]:
    if not (request.patch or request.stored):
        return body.leaves
    tree = stored_tree(request.prefix, listing)
    if request.patch:
        return patched(
            tree, body.leaves, lambda name: policies.is_secret(request.prefix + name), warn
        )
    # This also rejects keys that the text could not show, and which saving it would delete.
    text = stored_text(request.prefix, tree, policies, request.format)
    if request.format == "properties":
        return edited_properties(tree, body.leaves)
    return edited(tree, parse_body(text, request.format).leaves, body.leaves)


def _unmasked(
    request: t.ConfigApplyRequest, leaves: Sequence[Leaf], listing: Listing, policies: KeyPolicies
) -> list[Leaf]:
    """Replace each secret's mask with the stored value and its type. The planner skips others."""
    hints, result = stored_hints(listing), []
    for leaf in leaves:
        key = request.prefix + leaf.name
        if leaf.value != t.MASK:
            result.append(leaf)
        elif key not in listing.items:
            # Probably a renamed secret, whose old key would be pruned, or a masked copy.
            problem = f"{escape_bytes(key)} is masked, but has no stored value; send its real value"
            raise FormatError(problem, leaf.line)
        elif request.stored or policies.is_secret(key):
            hint = leaf.hint._replace(kind=hints.get(key, NO_HINT).kind)
            result.append(leaf._replace(value=listing.items[key].value, hint=hint))
        else:
            result.append(leaf)
    return result

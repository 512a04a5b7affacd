"""The document that a ``ConfigApplyRequest`` asks for, given the stored keys."""

from collections.abc import Callable, Sequence
from typing import Final

from kvstore import types as t
from kvstore.documents.editing.body import Body, parse_body
from kvstore.documents.editing.edits import edited, edited_properties, patched
from kvstore.documents.editing.stored import stored_text, stored_tree
from kvstore.documents.editing.whole_file import check_edited_files, whole_file_leaves
from kvstore.documents.hints import NO_HINT
from kvstore.documents.parsing.key_file import FIELDS, HEADING
from kvstore.documents.parsing.leaves import Leaf
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.planning.kept_secrets import is_own_secret
from kvstore.documents.planning.listing import KeyPolicies, Listing, stored_hints
from kvstore.documents.properties import loose_name
from kvstore.util.quoting import escape_bytes

_EXPORT_ADVICE: Final = (
    "use 'kvstore apply', or send a file from 'kvstore export --format document'"
)


def requested_document(
    request: t.ConfigApplyRequest, body: Body, listing: Listing, policies: KeyPolicies
) -> Body:
    """Return the leaves after a replacement, a patch or an edit.

    Raises:
        FormatError: The document cannot be stored.
        ShapeError: The stored keys cannot be edited as a document.
    """
    body = body._replace(warnings=[*body.warnings, *_export_warnings(request, body, listing)])
    if request.whole:
        return Body(whole_file_leaves(request, body, listing, policies), body.warnings)
    warnings = list(body.warnings)
    leaves = _leaves(request, body, listing, policies, warnings.append)
    leaves = _unmasked(request, leaves, listing, policies)
    if request.stored:
        check_edited_files(request.prefix, leaves, listing)
    return Body(leaves, warnings)


def _export_warnings(request: t.ConfigApplyRequest, body: Body, listing: Listing) -> list[str]:
    """Warn if a body has the fields of an export, which a configuration file may have too.

    Raises:
        FormatError: It is certainly an export, because it also has the heading of one.
    """
    names = {leaf.path[0].decode(errors="replace") for leaf in body.leaves}
    is_key_file = {"prefix", "keys"} <= names <= FIELDS
    if "prefix" in names and names <= FIELDS and HEADING.strip().encode() in request.document:
        raise FormatError(f"this is an export, not a configuration file; {_EXPORT_ADVICE}", 1)
    is_known = any(request.prefix + name in listing.items for name in (b"prefix", b"kvs"))
    if (is_key_file or {"header", "kvs"} <= names) and not is_known:
        return [
            f"this looks like an export, but its fields become keys; if it is one, {_EXPORT_ADVICE}"
        ]
    return []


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
    # The planner keeps these in any spelling, and lists them. An editor may be renaming one.
    own = (key for key in listing.items if is_own_secret(policies, request.prefix, key))
    planned = set() if request.stored else set(map(loose_name, own))
    for leaf in leaves:
        key = request.prefix + leaf.name
        if leaf.value != t.MASK or loose_name(key) in planned:
            result.append(leaf)
        elif key not in listing.items:
            # Probably a renamed secret, whose old key would be pruned, or a masked copy.
            problem = f"{escape_bytes(key)} is masked, but has no stored value; send its real value"
            raise FormatError(problem, leaf.line)
        elif request.stored or t.is_secret_value(policies, key, listing.items[key].value):
            hint = leaf.hint._replace(kind=hints.get(key, NO_HINT).kind)
            result.append(leaf._replace(value=listing.items[key].value, hint=hint))
        else:
            result.append(leaf)
    return result

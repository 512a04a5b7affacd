"""Stores a request's document as one key, which keeps its comments and every other byte."""

from collections.abc import Sequence
from contextlib import suppress

from kvstore import types as t
from kvstore.documents.editing.body import Body, parse_body
from kvstore.documents.hints import NO_HINT
from kvstore.documents.parsing.leaves import Leaf
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.parsing.syntax import syntax_warnings
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import KeyPolicies, Listing, stored_leaves
from kvstore.documents.planning.unchanged import is_file
from kvstore.documents.properties import list_name
from kvstore.documents.type_markers import subject_of
from kvstore.documents.whole_file import whole_file_problem
from kvstore.util.quoting import escape_bytes


def whole_file_leaves(
    request: t.ConfigApplyRequest, body: Body, listing: Listing, policies: KeyPolicies
) -> list[Leaf]:
    """Return the file as one leaf. The planner keeps the secret keys, which override it.

    Raises:
        FormatError: Readers could not read the file, or it would expose a secret or store a mask.
    """
    _check_whole(request.document)
    prefix = request.prefix
    is_secret_file = policies.is_secret(prefix)
    # Such as a placeholder that a secret key overrides.
    stored_values = {leaf.name: leaf.value for leaf in _stored_file(request, listing)}
    for leaf in body.leaves:
        # A file must satisfy its schema alone, so a required secret needs an empty placeholder.
        if not leaf.value or stored_values.get(leaf.name) == leaf.value:
            continue
        key = prefix + leaf.name
        is_real = not is_placeholder(leaf.value, leaf.hint.kind)
        is_overridden = policies.is_secret(key) and not is_secret_file
        advice = (
            'write "" here, which its key overrides' if is_overridden else "send the real value"
        )
        if is_real and is_overridden:
            problem = f"{escape_bytes(key)} is secret, but the file is not"
            raise FormatError(f"{problem}; {advice}", leaf.line)
        if leaf.value == t.MASK or b'"%b"' % t.MASK in leaf.value:
            problem = f"{escape_bytes(key)} is masked, but a file is stored as it is"
            raise FormatError(f"{problem}; {advice}", leaf.line)
    return [Leaf((b"",), request.document, NO_HINT)]


def override_deletions(
    request: t.ConfigApplyRequest, body: Body, listing: Listing, policies: KeyPolicies
) -> list[PlannedChange]:
    """Delete the keys that would hide a file's changes from its readers, except secrets."""
    old, new = (
        {(leaf.path, leaf.value, leaf.hint.kind): leaf for leaf in file if not leaf.is_empty_object}
        for file in (_stored_file(request, listing), body.leaves)
    )
    edited = [old.get(each) or new[each] for each in old.keys() ^ new.keys()]
    names = {leaf.dotted_name for leaf in edited}
    parents = {leaf.path[:end] for leaf in edited for end in range(1, len(leaf.path))}
    overriding = {
        request.prefix + leaf.name
        for leaf in stored_leaves(request.prefix, listing)
        if leaf.name and not t.is_secret_value(policies, request.prefix + leaf.name, leaf.value)
        # An object is merged with the file's section, whereas any other value replaces it.
        if list_name(leaf.dotted_name) in names
        or (leaf.path in parents and not (is_file(leaf) or leaf.value.startswith(b"{")))
    }
    return [
        PlannedChange(key, item, None, None, listing.hints.get(key, ""))
        for key, item in listing.items.items()
        if subject_of(key, item.value) in overriding
    ]


def check_edited_files(prefix: bytes, leaves: Sequence[Leaf], listing: Listing) -> None:
    """Parse each file that an edit has changed. The edited text shows it only as a string.

    Raises:
        FormatError: Readers could not read one of them.
    """
    for leaf in filter(is_file, leaves):
        key = prefix + leaf.name
        if key in listing.items and listing.items[key].value == leaf.value:
            continue
        if not leaf.name:
            _check_whole(leaf.value)
        elif problem := next(syntax_warnings({key: leaf.value}), ""):
            raise FormatError(problem, leaf.line)


def _check_whole(data: bytes) -> None:
    if problem := whole_file_problem(data):
        raise FormatError(f"the file cannot be stored whole: {problem}")


def _stored_file(request: t.ConfigApplyRequest, listing: Listing) -> Sequence[Leaf]:
    """Return the values in the stored file, if there is a readable one."""
    if (item := listing.items.get(request.prefix)) is not None:
        with suppress(FormatError):
            return parse_body(item.value, request.format).leaves
    return []

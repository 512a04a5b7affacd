"""Plans an upload, a patch or an edit of a prefix's document."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import asdict

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import conflict, some_keys
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.sources.merge import merged, read_base
from kvstore.changes.sources.stamps import with_stamp_check
from kvstore.changes.tags import check_tags, has_read, none_created, state_tag
from kvstore.documents.editing.body import Body, parse_body, source_of
from kvstore.documents.editing.request import requested_document
from kvstore.documents.editing.stored import TEXT_FORMATS, document_keys
from kvstore.documents.editing.whole_file import override_deletions
from kvstore.documents.keys import completed_prefix
from kvstore.documents.parsing.leaves import format_of_value
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.parsing.reader import NO_KEYS
from kvstore.documents.parsing.round_trip import EMPTY_NAME
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.hint_plan import FirstHints, PlanOptions
from kvstore.documents.planning.listing import Listing, stored_layer, stored_leaves
from kvstore.documents.planning.planner import ChangeSet, plan_changes
from kvstore.documents.planning.unchanged import with_bare_names
from kvstore.documents.properties import dotted_key, dotted_prefixes, property_of
from kvstore.documents.whole_file import is_whole_file
from kvstore.errors import ErrorKind, KvError
from kvstore.util.quoting import escape_bytes
from kvstore.util.text_encoding import TextError, decode_text

SMALL_DOCUMENT_MAX: Final = 2
"""A document of this many properties can be replaced by any other."""

_NOT_A_MERGE_PATCH: Final = (
    "JSON Patch (RFC 6902) is not supported; send a JSON Merge Patch (RFC 7396), which is an "
    'object with the new values, such as {"db": {"port": 6432}}, and null for a deletion'
)
_NO_VALUES: Final = (
    "the document would have no values; to empty the layer, upload a file with only a comment, set "
    "its properties to null with PATCH, or replace its text with {} in an editor"
)


def check_prefix(prefix: bytes) -> None:
    """Raise a ``KvError`` unless a prefix can hold a document."""
    if t.SYSTEM_PREFIX.startswith(prefix) or prefix.startswith(t.SYSTEM_PREFIX):
        message = f"the prefix must not be empty or cover {t.SYSTEM_PREFIX.decode()}"
        raise ErrorKind.INVALID_PREFIX.detailed(f"{message}; use one such as config/shop/")
    if problem := t.Reporter([prefix]).problem():
        raise ErrorKind.INVALID_PREFIX.detailed(problem)


def check_format(name: str, formats: Sequence[str]) -> None:
    """Raise a ``FormatError`` unless a format is one of some."""
    if name not in formats:
        raise FormatError(f"'format' must be one of {', '.join(formats)}")


async def plan_document(host: Host, request: t.ChangeRequest, source: t.DocumentSource) -> Draft:
    """Read the document's prefix, and plan as ``plan_write`` does."""
    prefix = completed_prefix(request.prefix)
    check_prefix(prefix)
    body = _parsed(source)
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = await PrefixActivity.read(host.send, prefix)
    listing, _ = await read_listing(host, prefix)
    base = None
    if not request.merge_base:
        await check_tags(host, request, prefix, listing)
    elif state_tag(listing) not in request.if_match:
        base = await read_base(host, prefix, request.merge_base)
    policies = await Policies.read(host.send, prefix)
    draft = plan_write(request, body, listing, policies, activity, lambda _: False, base)
    # The types and the positions are skipped without permission.
    optional = [c.key for c in draft.plan.changes if not c.changes_value]
    if optional and (forbidden := await host.forbidden(optional)):
        draft = plan_write(request, body, listing, policies, activity, forbidden.__contains__, base)
    is_known = any(prefix + leaf.name in listing.items for leaf in body.leaves)
    is_new = not (source.patch or source.stored or is_known)
    if is_new and prefix.startswith(await host.file_layers(prefix)):
        name = escape_bytes(prefix)
        warning = (
            f"instances read each key under {name} as a file, so they do not get this document "
            f"as one; to store a file, use PUT /v1/kv/{name}FILE"
        )
        notices = [*draft.plan.notices, t.Notice.warning(t.NoticeKind.PLAN, warning)]
        draft = draft._replace(plan=draft.plan._replace(notices=notices))
    return await with_stamp_check(host, request, source, draft)


def _parsed(source: t.DocumentSource) -> Body:
    formats = ("json",) if source.patch else TEXT_FORMATS if source.stored else t.FILE_FORMATS
    if source.whole and (source.patch or source.stored or source.profile):
        raise FormatError("'whole' cannot be combined with a patch, 'stored' or 'profile'")
    check_format(source.format, ("yaml", "json") if source.whole else formats)
    if source.patch and _is_array(source.document):
        raise FormatError(_NOT_A_MERGE_PATCH, 1)
    return parse_body(source.document, source.format, source.profile)


def _is_array(document: bytes) -> bool:
    try:
        return decode_text(document, "the patch").lstrip().startswith("[")
    except TextError:
        return False


def plan_write(
    request: t.ChangeRequest,
    body: Body,
    listing: Listing,
    policies: Policies,
    activity: PrefixActivity,
    is_forbidden: Callable[[bytes], bool],
    base: Listing | None = None,
) -> Draft:
    """Plan a request, given its parsed document and the state of its prefix.

    If the document is an edit of the earlier state ``base``, it is merged with the current one.

    Raises:
        FormatError: The document cannot be stored.
        ShapeError: The stored keys cannot be edited as a document.
        ConfigError: Keys would be pruned because the prefix lacks its slash.
    """
    assert request.document is not None, "the source is a document"
    prefix = completed_prefix(request.prefix)
    write = t.ConfigApplyRequest(prefix, **asdict(request.document))
    is_edit = write.patch or write.stored or write.whole
    managed = document_keys(prefix, base or listing) if is_edit else base or listing
    leaves, notes = requested_document(write, body, managed, policies)
    # An editor's empty text is usually an accident, but its {} is deliberate.
    is_blank = not any(leaf.name or leaf.value for leaf in leaves)
    if write.stored and not write.patch and is_blank and b"{}" not in write.document:
        raise FormatError(_NO_VALUES)
    # JSON has no bare names, and a document that was read and changed has none either.
    if not is_edit and (write.format == "json" or has_read(request)):
        leaves = with_bare_names(stored_leaves(prefix, managed), leaves)
    if not (is_edit or leaves):
        notes = [*notes, NO_KEYS]
    if write.whole or (write.stored and prefix in managed.items):
        # A whole file keeps an empty name, and the stored text shows the file under it.
        notes = [note for note in notes if note is not EMPTY_NAME]
    first_hints = FirstHints.NEVER if is_edit else FirstHints.IF_DIFFERENT
    options = PlanOptions(not write.keep, first_hints, is_forbidden=is_forbidden)
    quoted = {leaf.name for leaf in body.leaves if leaf.hint.kind == "string"}
    removed = _removed_names(request, body, prefix, managed)
    source = source_of(prefix, leaves, notes)._replace(quoted=quoted, removed=removed)
    result = plan_changes(source, managed, policies, options)
    if request.drops_overrides and write.whole and write.keep:
        deletions = override_deletions(write, body, managed, policies)
        result = result._replace(changes=[*result.changes, *deletions])
    if base is not None:
        result = merged(prefix, result, base, listing)
    if result.is_emptying:
        # An empty file may be truncated, unlike one with comments, which is the layer's mark.
        if not is_edit:
            raise FormatError(_NO_VALUES)
        result = result._replace(changes=_with_folder(prefix, listing, result.changes))
    if write.patch:
        # A name in the patch may belong to another key, which then has its line.
        named = [*body.leaves, *(leaf for leaf in leaves if leaf.line)]
        result = result._replace(wanted=frozenset(prefix + leaf.name for leaf in named))
    prune = not (write.keep or write.patch)
    plan = Plan.of(prefix, listing.revision, result, policies, activity, prune=prune)
    objection: KvError | None = None
    conflicts = [each.key for each in plan.notices if each.kind == t.NoticeKind.CONFLICT]
    if conflicts and not request.planned:
        objection = conflict(
            ErrorKind.KEYS_CHANGED,
            f"another client has also changed {some_keys(conflicts)}; list the changes to keep "
            "in 'planned'",
        )
    elif prune and not (request.prune or request.planned or has_read(request)):
        objection = _mass_deletion(prefix, body, managed, plan)
    is_loose = write.patch and not (request.if_match or request.if_none_match)
    guards = _guards(prefix, listing, result, only_named=is_loose)
    lines = {prefix + leaf.name: leaf.line for leaf in (body.leaves if write.whole else leaves)}
    names = [*(leaf.name for leaf in body.leaves), *source.values, *removed] if prune else None
    return Draft(
        plan,
        listing,
        guards,
        lines=lines,
        objection=objection,
        named=names,
        is_document=True,
        related_to=_named_keys(result) if is_loose else None,
    )


def _removed_names(
    request: t.ChangeRequest, body: Body, prefix: bytes, listing: Listing
) -> list[bytes]:
    """Return the stored names that a request deletes by name, if its result lacks them."""
    assert request.document is not None, "the source is a document"
    names = [key.removeprefix(prefix) for key in listing.items]
    if request.document.stored:
        # Without a condition, the text may be older than a secret, and never have had its line.
        return names if request.merge_base or has_read(request) else []
    if not request.document.patch:
        return []
    nulls = {dotted_key(leaf.name) for leaf in body.leaves if leaf.hint.kind == "null"}
    return [name for name in names if not nulls.isdisjoint(dotted_prefixes(name))]


def _with_folder(
    prefix: bytes, listing: Listing, deletions: Sequence[PlannedChange]
) -> list[PlannedChange]:
    """Leave a folder marker, which distinguishes a deliberately empty layer from a lost one."""
    folder = PlannedChange(prefix, listing.items.get(prefix), b"")
    others = [change for change in deletions if change.key != prefix]
    return others if folder.is_done(folder.before) else [folder, *others]


def _mass_deletion(prefix: bytes, body: Body, listing: Listing, plan: Plan) -> KvError | None:
    """Return the error for deleting most keys, as when a file is sent to the wrong prefix."""
    replaced = [
        change.key
        for change in plan.value_changes
        if change.before
        and (change.value is None or is_whole_file(change.key, change.before.value))
    ]
    if not replaced:
        return None
    stored = {key: _properties(key, value) for key, value in stored_layer(listing).values.items()}
    # A property may move to another key: in another spelling, or in a file that is stored whole.
    kept = {property_of(leaf.name) for leaf in body.leaves}
    names = (name for key in replaced for name in stored.get(key, ()))
    lost = [name for name in names if property_of(name.removeprefix(prefix)) not in kept]
    # A secret that the file lacks is no evidence that the prefix is right.
    unnamed = [key for key in plan.kept_secrets if property_of(key[len(prefix) :]) not in kept]
    total = sum(map(len, stored.values())) - len(unnamed)
    if total <= SMALL_DOCUMENT_MAX or 2 * len(lost) <= total:
        return None
    return conflict(
        ErrorKind.DELETES_MOST,
        f"{len(lost):,} of the {total:,} under {escape_bytes(prefix)} ({some_keys(lost)}). Check "
        "the prefix; then send prune=true to delete them, or prune=false to keep them",
    )


def _properties(key: bytes, value: bytes) -> list[bytes]:
    """Return the full names of the properties in a key, which are several in a whole file."""
    if is_whole_file(key, value):
        with suppress(FormatError, KvError):
            return [key + leaf.name for leaf in parse_body(value, format_of_value(value)).leaves]
    return [key]


def _named_keys(result: ChangeSet) -> set[bytes]:
    return {*result.wanted, *(change.key for change in result.changes)}


def _guards(
    prefix: bytes, listing: Listing, result: ChangeSet, *, only_named: bool
) -> list[t.Compare]:
    """Require that no key was created, and that those which the plan depends on are unchanged."""
    guarded = [PlannedChange(key, item, None) for key, item in listing.items.items()]
    remaining: list[t.Compare] = []
    if only_named:
        # Frequent writes to other keys must not starve a patch.
        keys = _named_keys(result)
        guarded = [change for change in guarded if change.key in keys]
        if all(change.value is None for change in result.changes):
            # Two patches must not each count on the other's key to keep the layer in existence.
            others = listing.items.keys() - keys
            remaining = [
                t.Compare(t.CompareResult.GREATER, t.CompareTarget.VERSION, key, version=0)
                for key in sorted(others, key=lambda key: (bool(listing.items[key].lease), key))[:1]
            ]
    return [none_created(prefix, listing), *remaining, *(each.condition() for each in guarded)]

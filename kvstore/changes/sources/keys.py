"""Plans the changes that make a prefix match a set of keys, as from a folder or a commit."""

import os
from typing import Final

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import HOW_TO_FORCE, conflict
from kvstore.changes.exemptions import COMPARISON, of_desired_state
from kvstore.changes.folders.file_warnings import (
    folder_warnings,
    missed_file_key,
    missed_file_warning,
    split_file_objection,
)
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.sources.new_types import new_hints
from kvstore.changes.tags import check_tags
from kvstore.documents.planning.hint_plan import FirstHints, PlanOptions
from kvstore.documents.planning.listing import Listing
from kvstore.documents.planning.planner import plan_changes
from kvstore.documents.planning.safeguards import SkippedFile, joined_key
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types.prefixes import check_all_keys
from kvstore.util.quoting import escape_bytes

_WHOLE: Final = "write it to that key, or import its folder"
_FIRST_HINTS: Final = {
    "": FirstHints.IF_DIFFERENT,
    "none": FirstHints.IF_DIFFERENT,
    "always": FirstHints.ALWAYS,
}


async def plan_keys(host: Host, request: t.ChangeRequest, keys: t.KeysSource) -> Draft:
    """Compare the keys with the store. Masks and reserved keys are neither written nor pruned.

    Raises:
        ConfigError: A key is empty, or keys would be pruned because the prefix lacks its slash.
    """
    prefix, prune = request.prefix, request.prune
    if keys.types not in _FIRST_HINTS:
        raise KvError(Code.INVALID_ARGUMENT, "'types' must be always, none or empty")
    if prune and not (keys.compare_only or keys.is_prefix_inferred):
        check_all_keys(prefix, all_keys=request.all_keys, spelling="'all_keys'")
    source = _source_keys(prefix, keys)
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = await PrefixActivity.read(host.send, prefix)
    listing, stores_hints = await read_listing(host, prefix)
    await check_tags(host, request, prefix, listing)
    policies = await Policies.read(host.send, prefix)
    layers = await host.file_layers(prefix) if source.split_file or source.contents else ()
    options = PlanOptions(
        prune,
        _FIRST_HINTS[keys.types],
        keys.types != "none",
        stores_hints,
        file_layers=layers,
        has_hint_lines=not source.has_types,
    )
    result = plan_changes(source, listing, policies, options)
    infers_types = options.has_hint_lines and options.types and stores_hints
    if infers_types and (hints := await new_hints(host, source, result.changes, policies)):
        source = source._replace(hints={**source.hints, **hints})
        result = plan_changes(source, listing, policies, options)
    optional = [change.key for change in result.changes if not change.changes_value]
    if optional and not keys.compare_only and (forbidden := await host.forbidden(optional)):
        options = options._replace(is_forbidden=forbidden.__contains__)
        result = plan_changes(source, listing, policies, options)
    plan = Plan.of(prefix, listing.revision, result, policies, activity, prune=prune)
    warnings = folder_warnings(source, plan.changes, policies)
    notices = [*plan.notices, *(t.Notice.warning(t.NoticeKind.PLAN, each) for each in warnings)]
    if key := missed_file_key(source, listing.items, layers):
        notices.append(t.Notice.warning(t.NoticeKind.MISSED_FILE, missed_file_warning(key, _WHOLE)))
        notices[-1].key = key
    doubt = _missing_slash(source, listing)
    if key and not doubt:
        doubt = split_file_objection(key, listing.items, layers)
    given = [prefix + name for name in source.values]
    return Draft(
        plan._replace(notices=notices),
        listing,
        doubt=doubt,
        named=[*source.values, *source.removed] if prune else None,
        exemptions=COMPARISON if keys.compare_only else of_desired_state(request, plan.changes),
        is_document=bool(keys.split_file),
        may_empty=keys.may_empty,
        depends_on=None if prune else given,
        related_to=None if prune else [*given, *(each.key for each in plan.changes)],
    )


def _missing_slash(source: SourceKeys, listing: Listing) -> KvError | None:
    """Object to a first write that names its keys like ``config/shopport``."""
    prefix = source.prefix
    key = joined_key(prefix, source.values)
    if key is None or any(prefix + name in listing.items for name in source.values):
        return None
    return conflict(
        ErrorKind.MISSING_SLASH,
        f"keys would be named like {escape_bytes(key)}. Nothing was written; use the prefix "
        f"'{escape_bytes(prefix)}/'",
    ).advise(f", or {HOW_TO_FORCE}")


def keys_source(source: SourceKeys) -> t.KeysSource:
    """Return the message for a source's keys. Its commit and its baseline stay with the caller."""
    quoted = set(source.quoted)
    keys = [
        t.SourceKey(
            name,
            value,
            source.hints.get(name, ""),
            name in quoted,
            source.contents.get(name, b""),
            source.modes.get(name, 0),
        )
        for name, value in source.values.items()
    ]
    return t.KeysSource(
        keys,
        [t.SkippedPath(os.fsencode(each.path), *each[1:]) for each in source.skipped],
        sorted(source.untouched),
        list(source.warnings),
        source.is_prefix_inferred,
        source.has_masks,
        source.has_types,
        os.fsencode(source.split_file),
        removed=sorted(source.removed),
    )


def _source_keys(prefix: bytes, source: t.KeysSource) -> SourceKeys:
    return SourceKeys(
        prefix,
        {key.name: key.value for key in source.keys},
        [SkippedFile(os.fsdecode(e.path), e.reason, e.may_be_folder) for e in source.skipped],
        warnings=source.warnings,
        is_prefix_inferred=source.is_prefix_inferred,
        has_masks=source.has_masks,
        has_types=source.has_types,
        hints={key.name: key.hint for key in source.keys if key.hint},
        quoted={key.name for key in source.keys if key.is_quoted},
        split_file=os.fsdecode(source.split_file),
        contents={key.name: key.content for key in source.keys if key.content},
        modes={key.name: key.mode for key in source.keys if key.mode},
        untouched=frozenset(source.untouched),
        removed=source.removed,
    )

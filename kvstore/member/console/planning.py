"""The console's bulk plans and findings, read from the store with the caller's permissions.

Nothing is written here: the page shows a plan, and writes the entries that the user selects.
Bytes are base64, and no response has a value.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import msgspec

from kvstore import types as t
from kvstore.changes.folders.file_warnings import (
    folder_warnings,
    missed_file_key,
    missed_file_warning,
)
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.changes.send import Send
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.hint_plan import FirstHints, PlanOptions
from kvstore.documents.planning.listing import Listing, stored_hints
from kvstore.documents.planning.planner import plan_changes
from kvstore.documents.planning.safeguards import SkippedFile
from kvstore.documents.planning.source import SourceKeys
from kvstore.documents.type_markers import is_marker
from kvstore.errors import ConfigError
from kvstore.health.models import Problem
from kvstore.health.rollout_checks import check_rejections
from kvstore.member.api.rest.request import bad_request
from kvstore.types import calls
from kvstore.util.prefixes import common_folder

KEYS_MAX: Final = 100_000
"""The most stored keys that a plan reads. ``static/lib/listing.js`` has the same limit."""


class _Import(msgspec.Struct):
    """The keys to import, by name without the prefix. A value of None equals the stored one."""

    prefix: bytes
    keys: list[tuple[bytes, bytes | None]]
    hints: list[tuple[bytes, str]] = []
    skipped: list[str] = []
    prune: bool = False
    masked: bool = False
    has_types: bool = False
    quoted: frozenset[bytes] = frozenset()
    prefix_inferred: bool = False
    split_file: str = ""
    normalized: list[bytes] = []
    modes: list[tuple[bytes, int]] = []


class _Entry(msgspec.Struct):
    """A planned change. ``revision`` is the key's mod revision, or 0 if it does not exist."""

    key: bytes
    change: str
    revision: int
    lease: str
    hint: str | None
    old_hint: str
    markers: list["_Entry"] = []


class _Version(msgspec.Struct):
    """The prefix to describe. With ``changes``, only its keys that differ now."""

    prefix: bytes
    revision: int = 0
    time: int = 0
    changes: bool = False


async def _plan_import(send: Send, request: _Import) -> dict[str, object]:
    """Return the changes that ``kvstore apply`` would make, and the keys that it would skip."""
    prefix = request.prefix
    listing = Listing.of(await _read(send, t.PrefixStateRequest(_scope(request), reveal=True)))
    policies = await Policies.read(send, prefix)
    options = PlanOptions(request.prune, FirstHints.IF_DIFFERENT)
    source = _source(request, listing)
    plan = plan_changes(source, listing, policies, options)
    file_layers = await _file_layers(send, source)
    warnings = [each.text for each in plan.notices if each.is_warning]
    warnings += folder_warnings(source, plan.changes, policies, file_layers)
    if missed := missed_file_key(source, listing.items, file_layers):
        warnings.append(missed_file_warning(missed, 'import its folder, or read it as "One value"'))
    untouched = listing.items.keys() - plan.wanted - plan.omitted - {c.key for c in plan.changes}
    return {
        "entries": _entries(plan.changes, plan.wanted, listing),
        "emptying": plan.is_emptying,
        "omitted": [(key, key in listing.items) for key in sorted(plan.omitted)],
        "protected": sorted(key for key in untouched if request.prune and not is_marker(key)),
        "warnings": warnings,
    }


async def _file_layers(send: Send, source: SourceKeys) -> tuple[bytes, ...]:
    """Return the prefixes that instances read as files, if that matters for a source."""
    if not (source.split_file or source.normalized):
        return ()
    status = await send(calls.ROLLOUT_STATUS, t.RolloutStatusRequest(source.prefix))
    return PrefixActivity.of(status, source.prefix).file_layers


def _scope(request: _Import) -> bytes:
    """Return the prefix to read. Untyped values depend on no key outside their folder."""
    if request.prune or request.hints:
        return request.prefix
    return request.prefix + common_folder([name for name, _ in request.keys])


def _source(request: _Import, listing: Listing) -> SourceKeys:
    try:
        values = {
            name: listing.items[request.prefix + name].value if value is None else value
            for name, value in request.keys
        }
    except KeyError:
        raise ConfigError("a key was deleted during the comparison: preview again") from None
    return SourceKeys(
        request.prefix,
        values,
        [SkippedFile(path.removesuffix("/"), "", path.endswith("/")) for path in request.skipped],
        is_prefix_inferred=request.prefix_inferred,
        has_masks=request.masked,
        has_types=request.has_types,
        hints=dict(request.hints),
        quoted=request.quoted,
        split_file=request.split_file,
        normalized=request.normalized,
        modes=dict(request.modes),
    )


def _entries(
    changes: Sequence[PlannedChange], wanted: frozenset[bytes], listing: Listing
) -> list[_Entry]:
    """Attach each type marker to its key's entry, so that they are selected together."""
    entries = {change.key: _entry(change) for change in changes if not change.is_marker}
    for change in changes:
        if not change.is_marker:
            continue
        owner = change.subject
        if owner not in entries and owner not in wanted:
            # The marker describes a whole properties file, or a key that no longer exists.
            owner = next(iter(entries), None) or min(wanted, default=b"")
        if owner not in entries and (item := listing.items.get(owner)):
            entries[owner] = _entry(PlannedChange(owner, item, item.value))
            entries[owner].change = "retyped"
        if owner in entries:
            entries[owner].markers.append(_entry(change))
    return list(entries.values())


def _entry(change: PlannedChange) -> _Entry:
    revision, lease = (change.before.revision, change.before.lease) if change.before else (0, 0)
    return _Entry(change.key, change.kind, revision, str(lease or 0), change.hint, change.old_hint)


async def _describe(send: Send, request: _Version) -> list[tuple[bytes, int, str, str]]:
    """Return each key with the size and hint of its value, and its current hint if that differs."""
    read = t.PrefixStateRequest(**msgspec.structs.asdict(request), reveal=True)
    state = await _read(send, read)
    listing = Listing.of(state)
    hints = {key: hint.encode() for key, hint in stored_hints(listing).items()}
    current = {each.key: each.current.hint for each in state.keys if each.current}
    return [
        (key, len(item.value), hints.get(key, ""), current.get(key, ""))
        for key, item in listing.items.items()
    ]


async def _read(send: Send, request: t.PrefixStateRequest) -> t.PrefixStateResponse:
    state: t.PrefixStateResponse = await send(calls.PREFIX_STATE, request)
    while state.next_key:
        if len(state.keys) >= KEYS_MAX:
            raise ConfigError(f"more than {KEYS_MAX:,} keys are stored: choose a longer prefix")
        request = msgspec.structs.replace(
            request, revision=state.revision, time=0, from_key=state.next_key
        )
        page = await send(calls.PREFIX_STATE, request)
        state.keys += page.keys
        state.next_key = page.next_key
    return state


async def _rejections(send: Send, _: object) -> list[Problem]:
    """Return ``doctor``'s finding about the instances that reject their values, if there is one."""
    return list(check_rejections(await send(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())))


_RULES: Final[dict[str, tuple[Any, Callable[[Send, Any], Awaitable[object]]]]] = {
    "import": (_Import, _plan_import),
    "hints": (_Version, _describe),
    "rejections": (dict, _rejections),
}
"""The request type and function of each ``/ui/convert/NAME`` that reads the store."""


async def answer(name: str, body: bytes, send: Send) -> object:
    """Return the result of a rule.

    Raises:
        KvError: The request is invalid, or a read failed.
    """
    request_type, rule = _RULES[name]
    try:
        request = msgspec.json.decode(body, type=request_type)
    except ValueError as error:
        raise bad_request(str(error)) from None
    return await rule(send, request)

"""Checks the document that a plan results in, rather than the file that it came from."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from kvstore.documents.keys import is_lock_key
from kvstore.documents.layers import Layer
from kvstore.documents.lookalikes import lookalike_warnings
from kvstore.documents.output import COMMON_FORMATS
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import KeyPolicies, Listing
from kvstore.documents.readability import (
    Breakage,
    breakages,
    converted_strings,
    layer_document,
    new_repeat,
    new_similar_names,
)
from kvstore.errors import ConfigError
from kvstore.util.quoting import escape_bytes, some_of

STEPS_MAX: Final = 2_000_000
"""Bounds the work of a check, since a small YAML value can expand to a large document."""


class _TooLargeError(Exception):
    """A check has taken ``STEPS_MAX`` steps."""


def check_outcome(
    prefix: bytes,
    listing: Listing,
    changes: Sequence[PlannedChange],
    policies: KeyPolicies,
    *,
    is_file: bool,
    quoted: Collection[bytes] = (),
    has_hint_lines: bool = False,
) -> list[str]:
    """Return the warnings about what readers get after some changes.

    Args:
        prefix: The prefix of the document.
        listing: Its keys before the changes.
        changes: The changes.
        policies: Supply the schemas.
        is_file: Whether the changes come from a configuration file. A folder or an export may
            hold any keys, so it is never rejected, and is checked only if it changes a stored file.
        quoted: The relative keys whose values were written in quotes.
        has_hint_lines: Whether the source gives types in ``# hint`` lines.

    Raises:
        ConfigError: A file repeats a property, so that a readable format would fail.
    """
    before, after = _layer(prefix, listing, ()), _layer(prefix, listing, changes)
    if not changes or not (is_file or before.hints or after.hints):
        return []
    steps = iter(range(STEPS_MAX))

    def tick() -> None:
        if next(steps, None) is None:
            raise _TooLargeError

    shape = policies.shape_of(prefix)
    names = (change.key[len(prefix) :] for change in changes)
    written = {name: after.values[name] for name in names if name in after.values}
    converted: defaultdict[str, list[str]] = defaultdict(list)
    try:
        misread = lookalike_warnings(
            before, after, shape, tick, quoted, has_hint_lines=has_hint_lines
        )
        if not (is_file or before.hints):
            return misread
        document = layer_document(after, shape, tick)
        broken = breakages(before, after, shape, tick, document=document)
        repeat = new_repeat(before, after, shape, tick) if broken and is_file else ""
        similar = new_similar_names(before, document, shape, tick) if is_file else []
        for name, kind in converted_strings(after._replace(values=written), shape, tick):
            converted[kind].append(escape_bytes(prefix + name))
    except _TooLargeError:
        return ["the document is too large to check whether /v1/config can serve it"]
    if repeat:
        formats = ", ".join(*each.formats for each in broken)
        raise ConfigError(
            f"a property would be set twice: {repeat}, and /v1/config could not serve the "
            f"document in {formats}; remove one"
        )
    warnings = [
        _warning(each) for each in broken if any(name in COMMON_FORMATS for name in each.formats)
    ]
    for kind, keys in converted.items():
        warnings.append(f"{some_of(keys)}: the schema reads this string as {kind}")
    if similar:
        keys = [escape_bytes(prefix + name.encode(errors="replace")) for name in similar]
        warnings.append(
            f"{some_of(keys)}: separate names, which Spring reads as one property; "
            "if you meant only one, remove the other"
        )
    return warnings + misread


def _warning(breakage: Breakage) -> str:
    if breakage.nested_key:
        problem = f"{escape_bytes(breakage.nested_key)} is below a plain value, so /v1/config fails"
        return f"{problem}: delete or prune the old key"
    return f"after this change, {breakage.describe()}"


def _layer(prefix: bytes, listing: Listing, changes: Sequence[PlannedChange]) -> Layer:
    """Return the layer of a prefix after some changes, without its locks."""
    values = {
        key: item.value for key, item in listing.items.items() if not is_lock_key(key, item.lease)
    }
    hints = dict(listing.hints)
    for key, _, value, hint, _ in changes:
        if value is None:
            values.pop(key, None)
            continue
        values[key] = value
        if hint is not None:
            hints[key] = hint
    return Layer.of(
        prefix,
        {key[len(prefix) :]: value for key, value in values.items()},
        {key[len(prefix) :]: hint for key, hint in hints.items() if key in values},
    )

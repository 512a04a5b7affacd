"""Warnings about strings that look like Booleans or numbers: to a program, ``"false"`` is true."""

from collections.abc import Callable, Collection
from functools import reduce
from typing import Final

from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import Layer, ParsedLayers, type_warning
from kvstore.util.quoting import escape_bytes, some_of
lazy from kvstore.documents.parsing.key_file import hint_line
lazy from kvstore.documents.schema_shape import Shape

_NAMES: Final = {"boolean": "a Boolean", "number": "a number"}
_BYTES_MAX: Final = 64


def apparent_type(value: bytes) -> str:
    """Return ``boolean`` or ``number`` if a value looks like one, or else an empty string."""
    kinds = _NAMES if len(value) <= _BYTES_MAX else ()
    return next((kind for kind in kinds if not type_warning(kind, value)), "")


def lookalike_warnings(
    before: Layer,
    after: Layer,
    shape: Shape,
    tick: Callable[[], None],
    quoted: Collection[bytes] = (),
    *,
    has_hint_lines: bool = False,
) -> list[str]:
    """Warn about the new strings that look like another type, if their document has types.

    Args:
        before: The layer before a change.
        after: The layer after it.
        shape: The schemas. One that names a value's type leaves no doubt.
        tick: Called for each step of the work. It may raise to stop it.
        quoted: The relative keys whose values were written in quotes.
        has_hint_lines: Whether the values come from a folder or an export, which the fix edits.
    """
    suspects = {}
    for key, value in after.values.items():
        tick()
        old = before.values.get(key, b"")
        if value == old or key in quoted or after.hints.get(key, NO_HINT).kind:
            continue
        if (kind := apparent_type(value)) and not apparent_type(old):
            suspects[after.prefix + key] = kind
    try:
        settings = ParsedLayers([after], shape, tick).settings("json") if suspects else []
    except ValueError:
        # An unreadable document gets a warning of its own.
        return []
    # The readers of a properties file expect text.
    if all(isinstance(each.value, str) or each.is_dotted for each in settings):
        return []
    keys: dict[str, list[bytes]] = {}
    for setting in settings:
        if (key := setting.keys[0]) in suspects and isinstance(setting.value, str):
            own = reduce(lambda at, name: at.child(name), setting.path, shape)
            if not own.names_type:
                keys.setdefault(suspects[key], []).append(key)
    warnings = []
    for kind, names in keys.items():
        advice = "choose its type in the console or with 'kvstore edit --prefix'"
        if has_hint_lines:
            line = hint_line(names[0].removeprefix(after.prefix), kind)
            advice = (
                "to give it that type, add a line for each key to the folder's .kvstore.yaml, or "
                f"to the exported file: {line}"
            )
        warnings.append(
            f"{some_of(list(map(escape_bytes, names)))}: looks like {_NAMES[kind]}, but documents "
            f"have it as a string, unless it overrides a typed value; {advice}"
        )
    return warnings

"""The rule that every layer of a program's configuration has keys, unless it is optional.

A layer without keys is usually a mistyped prefix or lost data, and the layers below it would then
supply their values unnoticed. The empty key that equals the prefix marks a layer that is empty on
purpose.
"""

from collections.abc import Iterable, Sequence

from kvstore.documents.keys import completed_prefix
from kvstore.documents.type_markers import is_marker
from kvstore.util.quoting import command, escape_bytes


def has_keys(items: Iterable[tuple[bytes, bytes]]) -> bool:
    """Return whether a layer's keys and values are more than leftover type markers."""
    return any(value or not is_marker(key) for key, value in items)


def optional_layers(prefixes: Sequence[bytes], names: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the layers that a reader names as optional, in the order of its prefixes.

    Raises:
        ValueError: A name is not one of the prefixes.
    """
    optional = [completed_prefix(name) for name in names]
    for name in optional:
        if name not in prefixes:
            raise ValueError(
                f"the optional layer {escape_bytes(name)} is not one of the prefixes; "
                "list it as a prefix too"
            )
    return tuple(prefix for prefix in prefixes if prefix in optional)


def describe_missing(missing: Sequence[bytes], option: str, *, is_past: bool = False) -> str:
    """Return the error for required layers without keys.

    ``option`` spells how the reader marks the layer ``{}`` as optional. A command line has
    ``{word}`` instead, which is quoted for a shell.
    """
    names = list(dict.fromkeys(map(escape_bytes, missing)))
    optional = option.format(names[0], word=command(missing[0]))
    if is_past:
        return (
            f"there were no keys under {', '.join(names)} at that time; check the spelling, or "
            f"read a later revision. If a layer may be empty, add {optional}"
        )
    return (
        f"there are no keys under {', '.join(names)}; check the spelling, or store the keys. "
        f"If a layer may be empty, add {optional}, or mark it as empty on purpose: "
        f"kvstore put {command(missing[0])} ''"
    )

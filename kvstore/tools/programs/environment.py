"""The conversion of keys to environment variables."""

import os
from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import replace

from kvstore.client.models import quote_key
from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents.flat_values import flat_values
from kvstore.documents.layers import Layer
from kvstore.documents.values import without_newline
from kvstore.documents.variable_names import (
    SEPARATOR,
    is_protected,
    is_variable_name,
    variable_name,
)
from kvstore.tools.programs.feed import Rejected, merged_keys
from kvstore.util.quoting import command
lazy from kvstore.documents.references import expanded

VARIABLE_BYTES_MAX: Final = 128 * 1024 - 1
"""Linux limits ``NAME=value`` and its terminator to 128 KiB (MAX_ARG_STRLEN, execve(2))."""
TOTAL_BYTES_MAX: Final = 1024 * 1024
"""Half of Linux's usual limit for the arguments and the environment together."""


def flat_keys(view: ConfigView, separator: str = SEPARATOR) -> dict[bytes, bytes]:
    """Merge a view as ``format=env`` does, where a file's null is empty. Raises ``Rejected``."""
    try:
        keys = flat_values([Layer.of(b"", *each) for each in view.contents()], separator)
    except ValueError as error:
        raise Rejected(str(error)) from None
    return merged_keys(replace(view, layers=(keys,)))


def variables_of(
    keys: Mapping[bytes, bytes],
    name_prefix: str = "",
    allowed: Collection[str] = (),
    separator: str = SEPARATOR,
    *,
    keep_case: bool = False,
    expand: bool = False,
    secrets: Collection[bytes] = (),
) -> dict[str, str]:
    """Convert relative keys to variables: ``db/host`` becomes ``DB_HOST``.

    Args:
        keys: The values, by relative key.
        name_prefix: Prepended to each name.
        allowed: Protected variables that a key may set.
        separator: Separates the levels of a name.
        keep_case: Do not convert the names to uppercase.
        expand: Replace each ``${NAME}`` with the value of that key.
        secrets: The values of which an error must not quote any part.

    Raises:
        Rejected: A name is invalid, protected or ambiguous, or a value cannot be passed.
    """

    def name_of(key: bytes | str) -> str:
        name = variable_name(os.fsencode(key), separator, keep_case=keep_case)
        return name_prefix + os.fsdecode(name)

    variables: dict[str, str] = {}
    sources: dict[str, bytes] = {}
    for key, value in keys.items():
        name = name_of(key)
        _check_name(key, name, allowed)
        if sources.setdefault(name, key) != key:
            raise Rejected(
                f"keys {quote_key(sources[name])} and {quote_key(key)} both set {name}; "
                "rename or delete one"
            )
        if b"\0" in value:
            raise Rejected(
                f"key {quote_key(key)} contains a NUL byte, which a variable cannot hold; "
                "encode the value, or use 'kvstore render'"
            )
        variables[name] = without_newline(os.fsdecode(value))
    if expand:
        try:
            variables = expanded(variables, name_of, secrets, TOTAL_BYTES_MAX)
        except ValueError as error:
            raise Rejected(str(error)) from None
    _check_sizes(variables, sources)
    return variables


def _check_sizes(variables: Mapping[str, str], sources: Mapping[str, bytes]) -> None:
    total_bytes = 0
    for name, value in variables.items():
        size_bytes = len(name) + 1 + len(os.fsencode(value))
        total_bytes += size_bytes
        if size_bytes > VARIABLE_BYTES_MAX or total_bytes > TOTAL_BYTES_MAX:
            raise Rejected(
                f"key {quote_key(sources[name])} exceeds the limit of 128 KiB per variable or "
                "1 MiB in total; use a narrower --prefix, or 'kvstore render'"
            )


def _check_name(key: bytes, name: str, allowed: Collection[str]) -> None:
    if not is_variable_name(name):
        raise Rejected(
            f"key {quote_key(key)} gives the invalid variable name {name!r}; names must be ASCII "
            "and cannot start with a digit: rename the key, or use --env-prefix"
        )
    if is_protected(name) and name not in allowed:
        raise Rejected(
            f"key {quote_key(key)} would set the protected variable {name}; rename the key, or "
            f"use --env-prefix or --allow {command(name)}"
        )

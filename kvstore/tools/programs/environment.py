"""The conversion of keys to environment variables."""

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final
lazy import json

from msgspec.structs import replace

from kvstore.client.models import quote_key
from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents.hints import NO_HINT, Hint
from kvstore.documents.keys import is_folder_marker
from kvstore.documents.layers import INHERITED_KINDS, Layer, typed_value, with_inherited_hints
from kvstore.documents.output import variable_values
from kvstore.documents.values import (
    DEPTH_MAX,
    WrittenFloat,
    parse_document,
    parse_json,
    without_marks,
    without_newline,
)
from kvstore.documents.variable_names import (
    SEPARATOR,
    is_protected,
    is_variable_name,
    variable_name,
    with_separator,
)
from kvstore.tools.programs.feed import Rejected, merged_keys
from kvstore.util.quoting import command
lazy from kvstore.documents.merging import Merge, Setting, values_by_path
lazy from kvstore.tools.programs.references import expanded

VARIABLE_BYTES_MAX: Final = 128 * 1024 - 1
"""Linux limits ``NAME=value`` and its terminator to 128 KiB (MAX_ARG_STRLEN, execve(2))."""
TOTAL_BYTES_MAX: Final = 1024 * 1024
"""Half of Linux's usual limit for the arguments and the environment together."""

_KINDS: Final = {**INHERITED_KINDS, type(None): "null"}


def flat_keys(view: ConfigView, separator: str = SEPARATOR) -> dict[bytes, bytes]:
    """Merge a view as ``format=env`` does, where a file's null is empty. Raises ``Rejected``."""
    layers = [_expanded(Layer.of(b"", *each)) for each in view.contents()]
    layers = list(with_inherited_hints(layers))
    if len(layers) == 1:
        _, values, hints = layers[0]
        keys = {key: _text(value, hints.get(key, NO_HINT).kind) for key, value in values.items()}
    else:
        keys = _merged(layers, with_separator("env", separator))
    return merged_keys(replace(view, layers=(keys,)))


def _merged(layers: Sequence[Layer], format_name: str) -> dict[bytes, bytes]:
    """Merge layers. Each value keeps its text, except for a list whose items are overridden."""
    settings: list[list[Setting]] = []
    originals: dict[bytes, tuple[Any, bytes]] = {}
    for _, values, hints in layers:
        # A whole file's empty object has only a hint. It overrides, but sets no variable.
        settings.append([Setting(_path(key), {}) for key in hints if key not in values])
        for key, data in values.items():
            if is_folder_marker(key, data):
                continue
            kind = hints.get(key, NO_HINT).kind
            value: Any = without_newline(data.decode(errors="surrogateescape"))
            with suppress(ValueError):
                value = typed_value(data.decode(), kind) if kind else value
            settings[-1].append(Setting(_path(key), value, (key,), is_untyped=not kind))
            originals[key] = value, _text(data, kind)
    try:
        merged = Merge(settings, format_name).settings(lambda value: value in (None, {}))
    except ValueError as error:
        raise Rejected(f"cannot merge the layers: {error}") from None
    keys = {}
    for setting in (each for each in merged if each.keys):
        original, text = originals[setting.keys[0]]
        if setting.value is not original:
            text = _json_text(setting.value).encode(errors="replace")
        keys["/".join(setting.path).encode(errors="surrogateescape")] = text
    return keys


def _path(key: bytes) -> tuple[str, ...]:
    return tuple(key.decode(errors="surrogateescape").split("/", DEPTH_MAX))


def _expanded(layer: Layer) -> Layer:
    """Replace a file that is stored whole, in the key that equals the prefix, with its values."""
    try:
        whole = layer.values.get(b"")
        document = parse_document(whole.decode()) if whole else None
        if not isinstance(document, dict):
            return layer
        values = {key.encode(): text.encode() for key, text in variable_values(document)}
    except ValueError as error:
        reason = "it is not UTF-8 text" if isinstance(error, UnicodeError) else error
        raise Rejected(f"cannot read the file in the key that equals a prefix: {reason}") from None
    hints = {
        key: Hint(_KINDS[type(value)])
        for path, value in values_by_path(document)
        if type(value) in _KINDS and (key := "/".join(path).encode()) not in layer.values
    }
    values |= {key: value for key, value in layer.values.items() if key}
    return Layer(layer.prefix, values, hints | {key: it for key, it in layer.hints.items() if key})


def _text(value: bytes, kind: str) -> bytes:
    """Return the text of a variable. A list that was written as YAML becomes JSON."""
    if kind == "json":
        try:
            parse_json(value.decode(), lambda: None)
        except ValueError:
            with suppress(ValueError):
                parsed = typed_value(value.decode(), kind)
                return _json_text(parsed).encode()
        else:
            return without_marks(value.decode()).encode()
    return b"" if (kind, value) == ("null", b"null") else value


def _json_text(value: Any) -> str:
    """Encode as ``json.dumps`` does, but keep the digits of numbers."""
    if isinstance(value, list):
        return f"[{', '.join(map(_json_text, value))}]"
    if isinstance(value, dict):
        members = (f"{_json_text(name)}: {_json_text(each)}" for name, each in value.items())
        return f"{{{', '.join(members)}}}"
    return value.text if isinstance(value, WrittenFloat) else json.dumps(value, ensure_ascii=False)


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
        variables = expanded(variables, name_of, secrets, TOTAL_BYTES_MAX)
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

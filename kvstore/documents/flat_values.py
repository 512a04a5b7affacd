"""The merged values of some layers, each as the text that ``run`` passes in a variable."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final
lazy import json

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
from kvstore.documents.variable_names import with_separator
lazy from kvstore.documents.merging import Merge, Setting, values_by_path

_KINDS: Final = {**INHERITED_KINDS, type(None): "null"}


def flat_values(
    layers: Sequence[Layer], separator: str, tick: Callable[[], None] = lambda: None
) -> dict[bytes, bytes]:
    """Merge layers as ``format=env`` does, and return the text of each relative key.

    Raises:
        ValueError: The layers cannot be merged, or a file that is stored whole cannot be read.
    """
    layers = list(with_inherited_hints([_expanded(each) for each in layers]))
    if len(layers) != 1:
        return _merged(layers, with_separator("env", separator), tick)
    _, values, hints = layers[0]
    return {key: _text(value, hints.get(key, NO_HINT).kind) for key, value in values.items()}


def _merged(
    layers: Sequence[Layer], format_name: str, tick: Callable[[], None]
) -> dict[bytes, bytes]:
    """Merge layers. Each value keeps its text, except for a list whose items are overridden."""
    settings: list[list[Setting]] = []
    originals: dict[bytes, tuple[Any, bytes]] = {}
    for _, values, hints in layers:
        # A whole file's empty object has only a hint. It overrides, but sets no variable.
        settings.append([Setting(_path(key), {}) for key in hints if key not in values])
        for key, data in values.items():
            tick()
            if is_folder_marker(key, data):
                continue
            kind = hints.get(key, NO_HINT).kind
            value: Any = without_newline(data.decode(errors="surrogateescape"))
            with suppress(ValueError):
                value = typed_value(data.decode(), kind) if kind else value
            settings[-1].append(Setting(_path(key), value, (key,), is_untyped=not kind))
            originals[key] = value, _text(data, kind)
    try:
        merged = Merge(settings, format_name, tick).settings(lambda value: value in (None, {}))
    except ValueError as error:
        raise ValueError(f"cannot merge the layers: {error}") from None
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
        raise ValueError(
            f"cannot read the file in the key that equals a prefix: {reason}"
        ) from None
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

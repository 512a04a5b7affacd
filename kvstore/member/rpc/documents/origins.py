"""Converts the settings of merged documents to the records of an explanation."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.documents.merging import Setting
from kvstore.documents.output import DOCUMENT_BYTES_MAX
from kvstore.documents.properties import PROPERTY_OF
from kvstore.documents.schema_shape import type_name
from kvstore.documents.values import encode_json, encode_written

EXPLANATION_BYTES_MAX: Final = 2 * DOCUMENT_BYTES_MAX
_ORIGIN_BYTES: Final = 200
"""An estimate of the size of an origin without its strings."""

_canonical: Final = msgspec.json.Encoder(enc_hook=encode_written, order="sorted").encode


class PropertyDescriber:
    """Builds one response. Its methods raise ``ValueError`` if that cannot be done.

    Args:
        origins: Each key's author and time, and whether its value is masked.
        tick: Called for each step of the work. It may raise to stop it.
    """

    def __init__(self, origins: Mapping[bytes, t.ValueOrigin], tick: Callable[[], None]) -> None:
        self._origins = origins
        self._tick = tick
        self._size_bytes = 0

    def property_of(self, setting: Setting, *, masked: bool = False) -> t.ExplainedProperty:
        """Describe a setting. One secret key masks all values of its property."""
        masked = masked or self._is_secret(setting)
        origin, *overrides = (
            self._origin(each, masked=masked) for each in (setting, *setting.overrides)
        )
        return t.ExplainedProperty(list(setting.path), origin, list(setting.keys[1:]), overrides)

    def differences(
        self, first: Sequence[Setting], against: Sequence[Setting], format_name: str
    ) -> Iterator[t.PropertyDifference]:
        """Compare two documents. Only in a flat format are ``a.b`` and ``a: {b}`` the same name."""
        is_flat = format_name in PROPERTY_OF
        left, right = (
            {(each.name,) if is_flat else each.path: each for each in settings}
            for settings in (first, against)
        )
        for path in left | right:
            self._tick()
            pair = left.get(path), right.get(path)
            if difference := _difference(*pair):
                masked = any(self._is_secret(each) for each in pair if each)
                one, other = (
                    self.property_of(each, masked=masked) if each else None for each in pair
                )
                yield t.PropertyDifference(".".join(path), difference, one, other)

    def _is_secret(self, setting: Setting) -> bool:
        keys = (key for each in (setting, *setting.overrides) for key in each.keys)
        return any(self._origins[key].masked for key in keys)

    def _origin(self, setting: Setting, *, masked: bool) -> t.ValueOrigin:
        self._tick()
        origin = self._origins[setting.keys[0]]
        value = _encoded(t.MASK.decode() if masked else setting.value)
        parts = (value, _encoded(setting.path), origin.user, origin.message, *setting.keys)
        self._size_bytes += _ORIGIN_BYTES + sum(map(len, parts))
        if self._size_bytes > EXPLANATION_BYTES_MAX:
            limit = f"{EXPLANATION_BYTES_MAX >> 20} MiB"
            raise ValueError(f"its explanation is larger than {limit}; use longer prefixes")
        return replace(origin, value=value, type=type_name(setting.value), masked=masked)


def _difference(first: Setting | None, against: Setting | None) -> str:
    if first is None or against is None:
        return "only_against" if first is None else "only_first"
    if type_name(first.value) != type_name(against.value):
        return "type"
    # Python's equality would take [true] for [1].
    is_equal = _encoded(first.value, _canonical) == _encoded(against.value, _canonical)
    return "" if is_equal else "value"


def _encoded(value: object, encode: Callable[[object], bytes] = encode_json) -> bytes:
    try:
        return encode(value)
    except UnicodeEncodeError:
        raise ValueError("a JSON or YAML value escapes half of a surrogate pair") from None

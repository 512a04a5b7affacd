"""Recognizes the puts that cannot harm a reader, so that its document need not be built.

Such a put replaces a short scalar with another of the key's type. The document keeps its
names and types, and every format can encode the new value.
"""

import re
from collections.abc import Collection
from typing import Final

from kvstore import types as t
from kvstore.documents.dotnet import DOTNET
from kvstore.documents.keys import CHECKED_PUTS_MAX
from kvstore.documents.layers import EXTENSIONS, is_unquoted, type_warning
from kvstore.documents.lookalikes import apparent_type
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.properties import PROPERTY_OF
from kvstore.documents.variable_names import OPENING
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.stored_files import StoredFiles
from kvstore.member.rpc.prefix_reads import policies_of
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.value_types import current_hint, current_type

_SCALAR_KINDS: Final = ("", "boolean", "number", "string")
_is_plain: Final = re.compile(rb"[^\x00-\x1f\x7f-\xff'\\]{1,256}").fullmatch
"""Matches short ASCII text that a variable can hold in single quotes."""
_is_word: Final = re.compile(rb"\w[^ \[{]*(?<!:)").fullmatch
"""Matches text that cannot be read as a list or an object, whatever type its key inherits."""
may_be_container: Final = re.compile(rb"\A\s*[\[{]|[-:](?:\s|\Z)").search
"""Matches text that may be a list or an object, in JSON or YAML."""


def keeps_type(store: Store, key: bytes, value: bytes, hint: str | None) -> bool:
    """Check whether a put replaces a plain scalar of its key's type with another."""
    record, kind = store.get(key), current_type(store, key)
    if record is None or record.lease or key.endswith(b"/") or kind not in _SCALAR_KINDS:
        return False
    if not kind:
        is_text = _is_word(record.value) and _is_word(value) and not apparent_type(value)
        if not is_text or _has_extension(key):
            return False
    return hint in (None, current_hint(store, key)) and all(
        _is_plain(each) and _fits(kind, each) for each in (record.value, value)
    )


def may_lose_type(stored: bytes, value: bytes) -> bool:
    """Check whether an override's stored value may fit an inherited type that a new one lacks."""
    if stored == value:
        return False
    if may_be_container(stored):
        return True
    return any(_fits(kind, stored) and not _fits(kind, value) for kind in ("boolean", "number"))


def is_plain_update(key: bytes, stored: bytes, value: bytes) -> bool:
    """Check whether a put replaces plain text that every format can hold, and keeps its type.

    A value with a reference is not plain, because a service may expand it.
    """
    is_plain = all(_is_plain(each.removesuffix(b"\n")) for each in (stored, value))
    if not is_plain or is_placeholder(stored) or OPENING in value:
        return False
    return not (may_lose_type(stored, value) or _has_extension(key))


def _has_extension(key: bytes) -> bool:
    return key.decode(errors="replace").lower().endswith(EXTENSIONS)


def _fits(kind: str, value: bytes) -> bool:
    return not (is_unquoted(kind, value) or type_warning(kind, value))


def is_indifferent(backend: Backend, reader: t.ConfigReader, keys: Collection[bytes]) -> bool:
    """Check whether a reader gets the values of some keys, and accepts any of their type."""
    layers = tuple(reader.prefixes)
    earlier = layers[:-1]
    # These accept two spellings of a name only while their values are equal.
    if reader.format == DOTNET or (earlier and reader.format in PROPERTY_OF):
        return False
    if reader.format == "properties":
        files = StoredFiles(backend.machine.store, lambda _: True)
        if len(keys) > CHECKED_PUTS_MAX or not all(map(files.is_sole_source, keys)):
            return False
    if any(key.startswith(earlier) or key in layers for key in keys):
        return False
    # An override without a type must fit that of an earlier layer.
    if earlier and not all(current_type(backend.machine.store, key) for key in keys):
        return False
    return not any(each.schema for each in policies_of(backend, layers, None))

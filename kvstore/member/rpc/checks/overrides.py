"""Finds the written values that a reader overrides, and those that override a secret or a type."""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.layers import INHERITED_KINDS, KIND_DESCRIPTIONS
from kvstore.documents.merging import Setting
from kvstore.documents.placeholders import is_parsed_placeholder
from kvstore.documents.properties import Path
from kvstore.documents.values import without_newline
from kvstore.member.rpc.document_errors import DocumentConflictError
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.visibility import Visibility
from kvstore.schemas.checker import key_text
from kvstore.schemas.time_limit import TimeLimit
from kvstore.util.quoting import some_of


class Overridden(NamedTuple):
    """A value in a written key, and the key whose value the reader gets instead."""

    value: Any
    overriding_key: bytes


type Overrides = dict[tuple[bytes, Path], Overridden]
"""By written key and property. A key that holds a file has several properties."""
type Unmasked = dict[tuple[bytes, Path], bytes]
"""The secret key that each written key and property overrides."""


class OverrideCheck:
    """Checks some written keys, using only the layers that their writer may read."""

    def __init__(
        self, documents: Documents, visibility: Visibility, client: str, written: Collection[bytes]
    ) -> None:
        self._documents = documents
        self._visibility = visibility
        self._client = client
        self._written = written

    async def find(self, layers: Sequence[t.ConfigLayer], format_name: str) -> Overrides:
        """Return the written keys' overridden values, unless the override is written too."""
        visible = self._visible(layers)
        shared = tuple(layer.prefix for layer in visible[:-1])
        if not any(key.startswith(shared) for key in self._written):
            return {}
        return await self._search(visible, format_name, self._select)

    async def find_unmasked(self, layers: Sequence[t.ConfigLayer], format_name: str) -> Unmasked:
        """Return the secrets that written keys override with a real value that is not secret."""
        visible = self._visible(layers)
        if not self._may_override(visible):
            return {}
        unmasked: Unmasked = {}
        # A reader without a format may be ``run``, which merges variables.
        for each in (format_name,) if format_name else ("json", "env"):
            unmasked |= await self._search(visible, each, partial(self._select_unmasked, visible))
        return unmasked

    async def find_mistyped(
        self, layers: Sequence[t.ConfigLayer], format_name: str
    ) -> dict[bytes, str]:
        """Describe each written key without a type that turns an earlier value into a string."""
        visible = self._visible(layers)
        if not self._may_override(visible):
            return {}
        return await self._search(visible, format_name, partial(self._select_mistyped, visible))

    def _may_override(self, layers: Sequence[t.ConfigLayer]) -> bool:
        later = tuple(layer.prefix for layer in layers[1:])
        return any(key.startswith(later) for key in self._written)

    def _visible(self, layers: Sequence[t.ConfigLayer]) -> list[t.ConfigLayer]:
        return [layer for layer in layers if self._visibility.may_read([layer.prefix])]

    async def _search[T](
        self,
        layers: Sequence[t.ConfigLayer],
        format_name: str,
        select: Callable[[Sequence[Setting], TimeLimit], T],
    ) -> T:
        """Select from the merged settings. Layers that form no document have none."""
        documents, format_name = self._documents, format_name or "json"
        settings: list[Setting] = []
        if format_name == t.FILES_FORMAT:

            def select_files(limit: TimeLimit) -> T:
                return select(_files_of(layers, limit), limit)

            return await documents.compute(select_files, format_name, self._client)
        with suppress(DocumentConflictError):
            settings, _ = await documents.explain(
                layers, format_name, self._client, compares_formats=False
            )
        return await documents.compute(partial(select, settings), format_name, self._client)

    def is_partial(self, layers: Sequence[bytes], keys: Collection[bytes]) -> bool:
        """Return whether a layer that could override one of some keys is hidden."""
        may_read = self._visibility.may_read
        shared = tuple(it for at, it in enumerate(layers[:-1]) if not may_read(layers[at:]))
        return bool(shared) and any(key.startswith(shared) for key in keys)

    def _select(self, settings: Sequence[Setting], limit: TimeLimit) -> Overrides:
        overrides: Overrides = {}
        for setting in settings:
            limit.tick()
            if not any(key in self._written for key in setting.keys):
                overrides |= {
                    (key, lost.path): Overridden(lost.value, setting.keys[0])
                    for lost in setting.overrides
                    for key in lost.keys
                    if key in self._written
                }
        return overrides

    def _select_mistyped(
        self, layers: Sequence[t.ConfigLayer], settings: Sequence[Setting], limit: TimeLimit
    ) -> dict[bytes, str]:
        untyped = {
            key: without_newline(item.value.decode(errors="replace"))
            for each in layers
            for item in each.items
            if (key := each.prefix + item.key) in self._written and not Hint.decode(item.hint).kind
        }
        mistyped: dict[bytes, str] = {}
        for setting in settings:
            limit.tick()
            if not setting.overrides or (key := setting.keys[0]) not in untyped:
                continue
            earlier = setting.overrides[0]
            # A file's property differs from its key's text, and may have any type.
            if setting.value == untyped[key] and (kind := INHERITED_KINDS.get(type(earlier.value))):
                mistyped[key] = (
                    f"{key_text(key)}: the value is not {KIND_DESCRIPTIONS[kind]}, unlike "
                    f"{key_text(earlier.keys[0])}, which it overrides, so documents have it as a "
                    "string; correct it, or apply a file with the new type"
                )
        return mistyped

    def _select_unmasked(
        self, layers: Sequence[t.ConfigLayer], settings: Sequence[Setting], limit: TimeLimit
    ) -> Unmasked:
        secrets = {each.prefix + item.key for each in layers for item in each.items if item.secret}
        unmasked: Unmasked = {}
        for setting in settings:
            limit.tick()
            secret: bytes | None = None
            for each in (*reversed(setting.overrides), setting):
                if secret is not None and not is_parsed_placeholder(each.value):
                    plain = (key for key in each.keys if key not in secrets)
                    unmasked |= {(key, each.path): secret for key in plain if key in self._written}
                secret = next((key for key in each.keys if key in secrets), secret)
        return unmasked


def _files_of(layers: Sequence[t.ConfigLayer], limit: TimeLimit) -> list[Setting]:
    """Return one setting for each file, which replaces that file of the earlier layers."""
    files: dict[bytes, Setting] = {}
    for layer in layers:
        for item in layer.items:
            limit.tick()
            file = Setting((key_text(item.key),), item.value, (layer.prefix + item.key,))
            files[item.key] = file.overriding([files[item.key]]) if item.key in files else file
    return list(files.values())


def describe_overrides(before: Overrides, after: Overrides) -> str:
    """Name the keys that override a changed value, or return an empty string."""
    changed = (it for name, it in after.items() if before.get(name, it).value != it.value)
    keys = list(dict.fromkeys(key_text(each.overriding_key) for each in changed))
    if not keys:
        return ""
    return f"a changed value has no effect there, because it is overridden by {some_of(keys)}"

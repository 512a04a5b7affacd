"""Finds what some writes do to the values that override others, in one list of layers."""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.layers import INHERITED_KINDS, is_unquoted, type_warning
from kvstore.documents.merging import Setting
from kvstore.documents.placeholders import is_parsed_placeholder
from kvstore.documents.properties import Path, dotted_prefixes
from kvstore.documents.values import Unquoted, unquoted_kind, without_newline
from kvstore.member.rpc.document_errors import DocumentConflictError
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.schemas.checker import key_text
from kvstore.schemas.time_limit import TimeLimit
from kvstore.util.prefixes import keys_under


class Overridden(NamedTuple):
    """A value in a written key, and the key whose value the reader gets instead."""

    value: Any
    overriding_key: bytes


class Misfit(NamedTuple):
    """The key that a written one overrides, and the type that the written value lacks."""

    overridden_key: bytes
    kind: str


type Overrides = dict[tuple[bytes, Path], Overridden]
"""By written key and property. A key that holds a file has several properties."""
type Unmasked = dict[tuple[bytes, Path], bytes]
"""The secret key that each written key and property overrides."""


class OverrideCheck:
    """Compares some written keys with the other layers. It does not authorize."""

    def __init__(self, documents: Documents, client: str, written: Collection[bytes]) -> None:
        self._documents = documents
        self._client = client
        self._written = written
        self._sorted = sorted(written)

    async def find(self, layers: Sequence[t.ConfigLayer], format_name: str) -> Overrides:
        """Return the written keys' overridden values, unless the override is written too."""
        filled = [layer for layer in layers if layer.items]
        shared = tuple(layer.prefix for layer in filled[:-1])
        if not keys_under(self._sorted, shared):
            return {}
        return await self._search(layers, format_name, self._select)

    async def find_unmasked(self, layers: Sequence[t.ConfigLayer], format_name: str) -> Unmasked:
        """Return the secrets that written keys override with a real value that is not secret."""
        if not self._may_override(layers):
            return {}
        unmasked: Unmasked = {}
        # A reader without a format may be ``run``, which merges variables.
        for each in (format_name,) if format_name else ("json", "env"):
            unmasked |= await self._search(layers, each, partial(self._select_unmasked, layers))
        return unmasked

    async def find_mistyped(self, layers: Sequence[t.ConfigLayer]) -> dict[bytes, Misfit]:
        """Return the written keys without a type that turn an earlier value into a string."""
        if not self._may_override(layers):
            return {}
        return await self._search(layers, "json", partial(self._select_mistyped, layers))

    async def find_inheriting(self, layers: Sequence[t.ConfigLayer]) -> set[bytes]:
        """Return the written keys that override a value other than null."""
        if not self._may_override(layers):
            return set()
        return await self._search(layers, "json", self._select_inheriting)

    async def find_untyped(
        self, before: Sequence[t.ConfigLayer], after: Sequence[t.ConfigLayer]
    ) -> dict[bytes, str]:
        """Return the hints that keep each override's type, once the value below it lacks it."""
        if sum(bool(layer.items) for layer in before) < 2:
            return {}
        old = await self._search(before, "json", lambda settings, _: settings)
        return await self._search(after, "json", partial(self._select_untyped, after, old))

    def _may_override(self, layers: Sequence[t.ConfigLayer]) -> bool:
        later = tuple(layer.prefix for layer in layers if layer.items)[1:]
        return bool(keys_under(self._sorted, later))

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
    ) -> dict[bytes, Misfit]:
        untyped = {
            key: without_newline(item.value.decode(errors="replace"))
            for key, item in _untyped_items(layers)
            if key in self._written
        }
        mistyped: dict[bytes, Misfit] = {}
        for setting in settings:
            limit.tick()
            if not setting.overrides or (key := setting.keys[0]) not in untyped:
                continue
            earlier = setting.overrides[0]
            # A file's property differs from its key's text, and may have any type.
            if setting.value == untyped[key] and (kind := INHERITED_KINDS.get(type(earlier.value))):
                mistyped[key] = Misfit(earlier.keys[0], kind)
        return mistyped

    def _select_inheriting(self, settings: Sequence[Setting], limit: TimeLimit) -> set[bytes]:
        keys: set[bytes] = set()
        for setting in settings:
            limit.tick()
            for later, earlier in pairwise((setting, *setting.overrides)):
                if earlier.value is not None:
                    keys.update(key for key in later.keys if key in self._written)
        return keys

    def _select_untyped(
        self,
        layers: Sequence[t.ConfigLayer],
        before: Sequence[Setting],
        after: Sequence[Setting],
        limit: TimeLimit,
    ) -> dict[bytes, str]:
        items = {key: item for key, item in _untyped_items(layers) if key not in self._written}
        new = {each.keys[0]: each for each in _all_values(after, limit)}
        remaining = {(each.keys[0], each.name): each.value for each in _all_values(after, limit)}
        typed = (each for each in _all_values(before, limit) if each.keys[0] not in items)
        removed = (
            each
            for each in typed
            if (place := (each.keys[0], each.name)) not in remaining
            or _takes_type_away(each.value, remaining[place])
        )
        gone = {*dotted_prefixes(each.name.encode(errors="replace")) for each in removed}
        hints: dict[bytes, str] = {}
        for old in _all_values(before, limit):
            key = old.keys[0]
            if key not in items or key not in new or type(new[key].value) is not str:
                continue
            if new[key].name.encode(errors="replace") not in gone:
                continue
            kind = _kind_of(old.value) if old.name == new[key].name else "json"
            value = items[key].value
            if kind and (is_unquoted(kind, value) or not type_warning(kind, value, limit.tick)):
                hints[key] = Hint.decode(items[key].hint)._replace(kind=kind).encode()
        return hints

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


def _untyped_items(layers: Sequence[t.ConfigLayer]) -> Iterator[tuple[bytes, t.ConfigItem]]:
    for layer in layers:
        for item in layer.items:
            if not Hint.decode(item.hint).kind:
                yield layer.prefix + item.key, item


def _all_values(settings: Sequence[Setting], limit: TimeLimit) -> Iterator[Setting]:
    """Yield each setting, and those that it overrides."""
    for setting in settings:
        limit.tick()
        yield from (setting, *setting.overrides)


def _takes_type_away(old: object, new: object) -> bool:
    """Check for a new type, such as null. Overrides follow a value that becomes a string."""
    return type(new) is not str and _kind_of(new) != _kind_of(old)


def _kind_of(value: object) -> str:
    if isinstance(value, Unquoted):
        return unquoted_kind(value)
    return INHERITED_KINDS.get(type(value), "")


def _files_of(layers: Sequence[t.ConfigLayer], limit: TimeLimit) -> list[Setting]:
    """Return one setting for each file, which replaces that file of the earlier layers."""
    files: dict[bytes, Setting] = {}
    for layer in layers:
        for item in layer.items:
            limit.tick()
            file = Setting((key_text(item.key),), item.value, (layer.prefix + item.key,))
            files[item.key] = file.overriding([files[item.key]]) if item.key in files else file
    return list(files.values())

"""Finds the written values that a reader does not get, because it overrides them."""

from collections.abc import Collection, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeAlias

from kvstore import types as t
from kvstore.documents.merging import Setting
from kvstore.documents.properties import Path
from kvstore.member.rpc.document_errors import DocumentConflictError
from kvstore.member.rpc.rollouts.documents import Documents
from kvstore.member.rpc.rollouts.visibility import Visibility
from kvstore.shared.policy.checker import key_text
from kvstore.shared.policy.time_limit import TimeLimit
from kvstore.util.quoting import some_of


class Overridden(NamedTuple):
    """A value in a written key, and the key whose value the reader gets instead."""

    value: Any
    overriding_key: bytes


Overrides: TypeAlias = dict[tuple[bytes, Path], Overridden]
"""By written key and property. A key that holds a file has several properties."""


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
        visible = [layer for layer in layers if self._visibility.may_read([layer.prefix])]
        shared = tuple(layer.prefix for layer in visible[:-1])
        if not any(key.startswith(shared) for key in self._written):
            return {}
        documents, format_name = self._documents, format_name or "json"
        try:
            explanation = await documents.explain(
                visible, format_name, self._client, compares_formats=False
            )
        except DocumentConflictError:
            return {}
        select = partial(self._select, explanation.settings)
        return await documents.compute(select, format_name, self._client)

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


def describe_overrides(before: Overrides, after: Overrides) -> str:
    """Name the keys that override a changed value, or return an empty string."""
    changed = (it for name, it in after.items() if before.get(name, it).value != it.value)
    keys = list(dict.fromkeys(key_text(each.overriding_key) for each in changed))
    if not keys:
        return ""
    return f"a changed value has no effect there, because it is overridden by {some_of(keys)}"

"""Warnings about plain puts that make a stored file unreadable. Such puts succeed.

Only the CLI, the console and ``doctor`` ask for them, so a put itself costs nothing more. A key
does not say where its document starts, and reading a whole prefix would be slow. So the check
builds a small document from the key and the stored keys that can collide with it.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.keys import CHECKED_PUTS_MAX, is_lock_key
from kvstore.documents.layers import Layer
from kvstore.member.rpc.backend import Backend
from kvstore.shared.policy.checker import PREFIX_SECONDS, Checker, key_text
from kvstore.shared.policy.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store

PARTS_MAX: Final = 32
"""Keys with more names and words are not checked."""
_SPELLINGS_MAX: Final = 8
_NEIGHBORS_MAX: Final = 8
_SEPARATORS: Final = (b"/", b".", b"-", b"_")
_SEPARATOR: Final = re.compile(rb"[/._-]")


class _Excerpt(NamedTuple):
    """A key's part of a document, without the key and with it."""

    key: bytes
    before: Layer
    after: Layer
    policies: list[t.Policy]


class PutCheck:
    """Compares puts with the keys on this member. It does not authorize the puts."""

    def __init__(self, backend: Backend, checker: Checker) -> None:
        self._applier = backend.applier
        self._checker = checker

    async def warnings(
        self, puts: Sequence[t.PutRequest], client: str, may_read: Callable[[bytes], bool]
    ) -> list[str]:
        """Check the first ``CHECKED_PUTS_MAX`` puts. ``ignore_value`` checks the stored value."""
        excerpts = [
            excerpt for put in puts[:CHECKED_PUTS_MAX] if (excerpt := self._excerpt(put, may_read))
        ]
        if not excerpts:
            return []
        try:
            return await self._checker.run(client, partial(self._check, excerpts), PREFIX_SECONDS)
        except TimeLimitExceeded:
            return [f"cannot check within {PREFIX_SECONDS:g} s whether documents stay readable"]

    def _excerpt(self, put: t.PutRequest, may_read: Callable[[bytes], bool]) -> _Excerpt | None:
        store, key = self._applier.machine.store, put.key
        if key.endswith(b"/") or key.startswith(t.SYSTEM_PREFIX):
            return None
        records = {
            record.key: record
            for record in map(store.get, filter(may_read, {key, *_related_keys(store, key)}))
            if record and not is_lock_key(record.key, record.lease)
        }
        wholes = (each for each, record in records.items() if record.value and each[-1:] == b"/")
        prefix = max((each for each in wholes if key.startswith(each)), key=len, default=b"")
        records = {each: records[each] for each in sorted(records) if each.startswith(prefix)}
        start = len(prefix)
        values = {each[start:]: record.value for each, record in records.items()}
        hints = {each[start:]: store.hints.of(record) for each, record in records.items()}
        # Keys that never came from a file may have any names and values.
        if not (prefix or any(hints.values())) or (put.ignore_value and key not in records):
            return None
        stored = values.pop(key[start:], b"")
        written = values | {key[start:]: stored if put.ignore_value else put.value}
        policies = dict.fromkeys(filter(None, map(store.policies.match, (key, *records))))
        before, after = (Layer.of(prefix, each, hints) for each in (values, written))
        return _Excerpt(key, before, after, list(policies))

    def _check(self, excerpts: Sequence[_Excerpt], limit: TimeLimit) -> list[str]:
        # Imported lazily for startup time.
        from kvstore.documents.readability import breakages
        from kvstore.shared.policy.document import document_shape

        validator_of, warnings = partial(self._checker.validator, limit=limit), []
        for key, before, after, policies in excerpts:
            shape = document_shape(after.prefix, policies, validator_of, limit)
            if broken := breakages(before, after, shape, limit.tick):
                warnings.append(f"{key_text(key)}: with this key, {broken[0].describe()}")
        return warnings


def _related_keys(store: Store, key: bytes) -> Iterator[bytes]:
    """Yield keys that may exist above or below a key, beside it, or as another spelling of it."""
    name = key.partition(b"[")[0]
    first, *parts = _SEPARATOR.split(name, PARTS_MAX)
    if len(parts) == PARTS_MAX:
        return
    for end in (match.start() for match in re.finditer(rb"/", name)):
        yield from (key[:end], key[: end + 1])
    spellings = [first]
    for part in parts:
        yield from spellings
        longer = (each + separator + part for each in spellings for separator in _SEPARATORS)
        spellings = [each for each in longer if _keys_under(store, each, 1)][:_SPELLINGS_MAX]
    for each in spellings:
        yield from (each, each + key[len(name) :])
        yield from _keys_under(store, each + b"[", _NEIGHBORS_MAX)
    for folder in (key + b"/", key[: key.rfind(b"/") + 1]):
        yield from _keys_under(store, folder, _NEIGHBORS_MAX) if folder else ()


def _keys_under(store: Store, prefix: bytes, count: int) -> list[bytes]:
    return store.known_keys(prefix, True, prefix_end(prefix), count)

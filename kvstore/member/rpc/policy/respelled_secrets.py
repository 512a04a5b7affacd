"""Finds the puts that would store a secret in a spelling that its policy does not cover."""

from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from typing import Final

from kvstore import types as t
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.properties import loose_name
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.policy.spanning_rules import chunks, range_of
from kvstore.util.prefixes import common_prefix

SECRETS_MAX: Final = 10_000
"""How many of the keys under one policy are compared."""


async def respelled_secrets(
    backend: Backend, puts: Sequence[t.PutRequest], may_read: Callable[[bytes], bool]
) -> dict[bytes, bytes]:
    """Return the secret that each new key spells differently, as ``db.pin`` does ``db/pin``.

    The secret must be in the same top-level folder, and the caller must be allowed to read it.
    """
    store = backend.machine.store
    top, slash, _ = common_prefix([put.key for put in puts]).partition(b"/")
    nearby = store.policies.overlapping(*range_of(top + slash if slash else b"")) if puts else []
    prefixes = [each.prefix for each in nearby if each.secret]
    if not prefixes:
        return {}

    def is_new_and_shown(put: t.PutRequest) -> bool:
        record = store.get(put.key) if may_read(put.key) else None
        if record is not None and not is_placeholder(record.value):
            return False
        is_secret = t.is_secret_value(store.policies, put.key, put.value)
        return not (is_secret or is_placeholder(put.value))

    keys = {loose_name(put.key): put.key for put in puts if is_new_and_shown(put)}
    names, respelled = sorted(keys), {}
    for prefix in prefixes:
        position = bisect_left(names, start := loose_name(prefix))
        if position < len(names) and names[position].startswith(start):
            async for secret in _secrets(backend, prefix):
                if (key := keys.get(loose_name(secret))) and may_read(secret):
                    respelled[key] = secret
    return respelled


async def _secrets(backend: Backend, prefix: bytes) -> AsyncIterator[bytes]:
    """Yield the key that a policy names, even before it is stored, and the keys under it."""
    if not prefix.endswith(b"/"):
        yield prefix
    count = 0
    async with aclosing(chunks(backend, prefix)) as pages:
        async for records in pages:
            for record in records:
                yield record.key
            if (count := count + len(records)) >= SECRETS_MAX:
                return

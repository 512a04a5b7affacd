"""Finds the keys that spell a secret differently, and that its policy therefore does not cover.

Two keys are spellings of each other if they have the same ``loose_name`` in one document. That is
the document that is being written, the merged layers of a reader, or the folder that
directly holds one of the keys. So ``config/shop/db.pin`` spells ``config/shop/db/pin``, but
``config/shop-db/pin`` is another service's key. A layer may have a public default for the secret of
a later one.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing

from kvstore import types as t
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.values import DEPTH_MAX
from kvstore.errors import ErrorKind
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.writes import Writes
from kvstore.member.rpc.prefix_reads import chunks, range_of
from kvstore.member.rpc.visibility import HIDDEN_LAYER
from kvstore.schemas.checker import key_text
from kvstore.util.prefixes import common_prefix, keys_under
lazy from kvstore.changes.unmasked import masking_advice, unmasked_findings
lazy from kvstore.documents.properties import loose_name


class _Spellings:
    """The known documents, in which keys can be spellings of each other.

    Attributes:
        pairs: Each layer with itself, and with each layer that overrides it.
    """

    def __init__(self, readers: Sequence[t.ConfigReader], document: bytes = b"") -> None:
        merged = dict.fromkeys(tuple(it.prefixes) for it in readers if it.format != t.FILES_FORMAT)
        self.pairs = {
            (earlier, later)
            for layers in (*merged, (document,))
            for position, earlier in enumerate(layers)
            for later in layers[position:]
            if earlier
        }

    def is_spelling(self, key: bytes, secret: bytes) -> bool:
        """Check whether a key sets the same property as a secret, in its layer or a later one."""
        folders = (each[: each.rfind(b"/") + 1] for each in (key, secret))
        return any(
            key.startswith(later)
            and secret.startswith(earlier)
            and loose_name(key[len(later) :]) == loose_name(secret[len(earlier) :]) != b""
            for earlier, later in (*((each, each) for each in folders), *self.pairs)
        )


async def find_respelled(backend: Backend, writes: Writes) -> list[t.Notice]:
    """Find the new keys that spell a secret differently, unless they override it too."""
    known = {each.key for each in writes.findings if each.kind == t.NoticeKind.UNMASKS_SECRET}
    respelled = await _respelled(backend, [it for it in writes.puts if it.key not in known], writes)
    shown = {key: writes.shown(secret) for key, secret in respelled.items()}
    return unmasked_findings(shown, "is another spelling of")


async def _respelled(
    backend: Backend, puts: Sequence[t.PutRequest], writes: Writes
) -> dict[bytes, bytes]:
    """Return the secret that each new key spells differently."""
    store = backend.machine.store
    if not (puts and store.policies.secrets):
        return {}

    def secret_prefixes(prefix: bytes) -> list[bytes]:
        nearby = store.policies.with_enclosing(*range_of(prefix))
        return [max(each.prefix, prefix, key=len) for each in nearby if each.secret]

    def is_new_and_shown(put: t.PutRequest) -> bool:
        record = store.get(put.key)
        if record is not None and not is_placeholder(record.value):
            return False
        is_secret = t.is_secret_value(store.policies, put.key, put.value)
        return not (is_secret or is_placeholder(put.value))

    spellings = _Spellings(writes.readers, writes.request.document)
    initial = common_prefix([put.key for put in puts])[:1]
    below = {each: secret_prefixes(each) for each in {earlier for earlier, _ in spellings.pairs}}
    nearby = map(secret_prefixes, {initial.lower(), initial.upper()})
    prefixes = {prefix for each in (*nearby, *below.values()) for prefix in each}
    new = sorted(put.key for put in puts if prefixes and is_new_and_shown(put))
    keys: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for key in new:
        keys[loose_name(key)].append(key)
    for earlier, later in sorted(spellings.pairs):
        for key in keys_under(new, [later]) if earlier != later and below[earlier] else ():
            keys[loose_name(earlier + key[len(later) :])].append(key)
    names, respelled = sorted(keys), {}
    for prefix in sorted(prefixes):
        position = bisect_left(names, start := loose_name(prefix))
        if position < len(names) and names[position].startswith(start):
            async for secret in _secrets(backend, prefix):
                for key in keys.get(loose_name(secret), ()):
                    may_learn = writes.may_write or writes.may_read(secret)
                    if may_learn and spellings.is_spelling(key, secret):
                        respelled[key] = secret
    return respelled


async def check_stored_spellings(
    backend: Backend,
    secret: bytes,
    readers_under: Callable[[bytes], Awaitable[list[t.ConfigReader]]],
    may_read: Callable[[bytes], bool],
) -> None:
    """Check that the key of a new secret policy is not stored only in an unmasked spelling.

    A key that has a value can always be masked, or two spellings would block each other.

    Raises:
        KvError: INVALID_POLICY, which names the stored key.
    """
    store = backend.machine.store
    own = store.get(secret)
    if secret[-1:] in (b"", b"/") or (own is not None and not is_placeholder(own.value)):
        return
    spellings = _Spellings(await readers_under(secret))
    folders = [b"", *(secret[: end + 1] for end, byte in enumerate(secret) if byte == ord("/"))]
    starts = {
        later + spell(secret[len(earlier) :][:1])
        for earlier, later in (*((each, each) for each in folders[-DEPTH_MAX:]), *spellings.pairs)
        for spell in (bytes.lower, bytes.upper)
        if secret.startswith(earlier)
    }
    ending = loose_name(secret.rpartition(b"/")[2])
    for start in sorted(starts):
        async for each in _records(backend, start):
            if (
                loose_name(each.key).endswith(ending)
                and not each.key.startswith(secret)
                and spellings.is_spelling(each.key, secret)
                and not is_placeholder(each.value)
                and not t.is_secret_value(store.policies, each.key, each.value)
            ):
                key = each.key if may_read(each.key) else HIDDEN_LAYER
                raise ErrorKind.INVALID_POLICY.detailed(
                    f"{key_text(key)} sets the same property as {key_text(secret)}, and would "
                    "stay unmasked"
                ).advise(f"; {masking_advice(key)}. If its value is no secret, pass --force")


async def _secrets(backend: Backend, prefix: bytes) -> AsyncIterator[bytes]:
    """Yield the key that a policy names, even before it is stored, and the keys under it."""
    if not prefix.endswith(b"/"):
        yield prefix
    async for record in _records(backend, prefix):
        yield record.key


async def _records(backend: Backend, prefix: bytes) -> AsyncIterator[t.KeyValue]:
    async with aclosing(chunks(backend, prefix)) as pages:
        async for records in pages:
            for record in records:
                yield record

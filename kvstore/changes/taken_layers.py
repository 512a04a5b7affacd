"""Keeps the standard layout from giving a service the layers of another one."""

from collections.abc import AsyncIterator, Collection
from contextlib import suppress
from typing import Final

from kvstore import types as t
from kvstore.changes.send import Send
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.definitions import DEFINITIONS, definition_key, read_definition
from kvstore.types.prefixes import prefix_end
from kvstore.util.quoting import escape_bytes

PAGE_DEFINITIONS: Final = 128


async def check_not_taken(send: Send, name: str, layers: Collection[str]) -> dict[bytes, int]:
    """Check that no definition which the caller may read lists one of a service's new layers.

    Return the revisions of the definitions whose standard layouts overlap this one. The write
    requires them, so that only one of ``shop`` and ``shop-local`` is added in a race.

    Raises:
        KvError: Another definition lists one of the layers.
    """
    versions = {}
    # A team may read these two, but not all definitions.
    for other in sorted({f"{name}-local", name.removesuffix("-local")} - {name}):
        key = definition_key(other)
        if page := await _read(send, t.RangeRequest(key)):
            versions[key] = page.kvs[0].mod_revision if page.kvs else 0
            for record in page.kvs:
                _check(name, layers, record)
    async for record in _definitions(send):
        _check(name, layers, record)
    return versions


async def layers_of_others(send: Send, name: str) -> set[str]:
    """Return the layers of all other services, or none unless the caller may list them."""
    layers: set[str] = set()
    async for record in _definitions(send):
        if record.key != definition_key(name):
            with suppress(ConfigError):
                layers.update(read_definition(record.value).layers)
    return layers


async def _definitions(send: Send) -> AsyncIterator[t.KeyValue]:
    start, end = DEFINITIONS, prefix_end(DEFINITIONS)
    while page := await _read(send, t.RangeRequest(start, end, PAGE_DEFINITIONS)):
        for record in page.kvs:
            yield record
        if not page.more:
            return
        start = page.kvs[-1].key + b"\0"


async def _read(send: Send, request: t.RangeRequest) -> t.RangeResponse | None:
    try:
        return await send(calls.RANGE, request)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            return None
        raise


def _check(name: str, layers: Collection[str], record: t.KeyValue) -> None:
    taken = []
    with suppress(ConfigError):
        taken = [each for each in read_definition(record.value).layers if each in layers]
    if taken and record.key != definition_key(name):
        other = escape_bytes(record.key.removeprefix(DEFINITIONS))
        raise KvError(
            Code.FAILED_PRECONDITION,
            f"the standard layout of {name} includes {taken[0]}, which service {other} already "
            "reads; choose another name, or list the layers yourself",
        ).advise(" with --prefix ('layers' in the API)")

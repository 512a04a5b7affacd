"""Reads the stored keys that a plan is based on, with their secret values."""

from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.host import Host
from kvstore.changes.send import Send
from kvstore.client import prefix_end
from kvstore.client.lowlevel import is_unknown_call
from kvstore.client.prefix_history import read_pages
from kvstore.documents.planning.listing import Listing
from kvstore.errors import KvError
from kvstore.types import calls

LOOKUPS_MAX: Final = 200
"""The maximum number of added keys per plan whose deletion is looked up, with one request each."""
_PAGE_KEYS = 1_000


async def read_state(host: Host, request: t.PrefixStateRequest) -> t.PrefixStateResponse:
    """Return the first page of a prefix's state, with the keys of all pages."""
    return await read_pages(host.send, request, host.check_read)


async def read_listing(host: Host, prefix: bytes, revision: int = 0) -> tuple[Listing, bool]:
    """Return a prefix's keys at one revision, and whether the server stores hints, unlike etcd."""
    request = t.PrefixStateRequest(prefix, revision, reveal=True)
    try:
        return Listing.of(await read_state(host, request)), True
    except KvError as error:
        if not is_unknown_call(error):
            raise
    return await read_range(host.send, prefix, revision), False


async def read_range(send: Send, prefix: bytes, revision: int = 0) -> Listing:
    """Return a prefix's keys through etcd's API, which has no hints or authors."""
    state = t.PrefixStateResponse(revision=revision)
    request = t.RangeRequest(prefix or b"\0", prefix_end(prefix), _PAGE_KEYS, revision)
    while True:
        page = await send(calls.RANGE, request)
        assert page.header is not None, "response has no header"
        state.revision = state.revision or page.header.revision
        state.keys += [t.PastKey(pair.key, version_of(pair)) for pair in page.kvs]
        if not page.more:
            return Listing.of(state)
        request = replace(request, key=page.kvs[-1].key + b"\0", revision=state.revision)


async def read_versions(send: Send, key: bytes, after: int = 0) -> list[t.KeyVersion]:
    """Return the versions of a key that the server still has, oldest first. etcd has none."""
    request = t.HistoryRequest(key, after, reveal=True)
    versions: list[t.KeyVersion] = []
    try:
        while True:
            page = await send(calls.HISTORY, request)
            versions += page.versions
            if not page.more or not page.versions:
                return versions
            request.after = page.versions[-1].revision
    except KvError as error:
        if not is_unknown_call(error):
            raise
    return []


def version_of(pair: t.KeyValue, hint: str = "") -> t.KeyVersion:
    """Return a stored key as a version whose author is unknown."""
    return t.KeyVersion(pair.mod_revision, value=pair.value, lease=pair.lease, hint=hint)

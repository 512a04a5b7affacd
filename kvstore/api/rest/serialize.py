"""Human-readable JSON for keys: UTF-8 as text, and other bytes as base64."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from kvstore.api.json import base64
from kvstore.api.json.encode import SLICE_BYTES, SLICE_RECORDS
from kvstore.api.response import HttpResponse
from kvstore.api.rest.errors import JSON_HEAD
from kvstore.runtime.json_log import timestamp
from kvstore.types import HistoryResponse, KeyValue, KeyVersion, RevisionTime

_json: Final = msgspec.json.Encoder().encode

MASKED: Final = b',"masked":true'
"""The field that marks a secret value."""


def revision_of(response: Any) -> int:
    """Return the revision in a response's header."""
    assert response.header is not None, "the service always sets the header"
    revision: int = response.header.revision
    return revision


def as_of(revision: int) -> bytes:
    """Return the header line that gives the revision of a response."""
    return b"X-Kvstore-Revision: %d\r\n" % revision


def json_response(content: object) -> HttpResponse:
    """Build a small JSON response."""
    return HttpResponse(_json(content) + b"\n", None, 200, JSON_HEAD)


def json_as_of(revision: int, slices: Iterator[bytes]) -> HttpResponse:
    """Build a JSON response at a revision, generated as it is sent."""
    return HttpResponse(b"", slices, 200, JSON_HEAD + as_of(revision))


def page(
    revision: int, count: int, following: bytes, name: bytes, items: Iterable[bytes]
) -> HttpResponse:
    """Build the response for one page of a list.

    Args:
        revision: The revision of the page.
        count: The length of the whole list.
        following: The first name on the next page, or empty on the last page.
        name: The name of the field that holds the items.
        items: The JSON-encoded items.
    """
    more = b"true,%b" % named_bytes("next", following) if following else b"false"
    head = b'{"revision":%d,"count":%d,"more":%b,"%b":[' % (revision, count, more, name)
    return json_as_of(revision, listed(head, items))


def versions(history: HistoryResponse, key: bytes) -> HttpResponse:
    """Build the response for a key's history."""
    revision = revision_of(history)
    more = b"true" if history.more else b"false"
    head = b'{"revision":%d,%b,"more":%b,"versions":[' % (revision, named_bytes("key", key), more)
    return json_as_of(revision, listed(head, map(key_version, history.versions)))


def key_version(item: KeyVersion) -> bytes:
    """Encode one version in a key's history."""
    content = b'"deleted":true' if item.deleted else named_bytes("value", item.value)
    content += MASKED * item.masked
    for name, text in attribution(item).items():
        content += b',"%b":%b' % (name.encode(), _json(text))
    return b'{"revision":%d,"time":%b,%b}' % (item.revision, json_time(item.time), content)


def attribution(item: KeyVersion | RevisionTime) -> dict[str, str]:
    """Return the fields that say who wrote a revision and why, if they were recorded."""
    fields = {"user": item.user, "message": item.message, "commit": item.commit}
    return {name: text for name, text in fields.items() if text}


def json_time(time: int) -> bytes:
    """Encode Unix milliseconds as an RFC 3339 string, or 0 as null."""
    return _json(format_time(time))


def format_time(time: int) -> str | None:
    """Format Unix milliseconds as RFC 3339, or return None for 0."""
    return timestamp(time) if time else None


def listed(head: bytes, items: Iterable[bytes]) -> Iterator[bytes]:
    """Yield, in bounded slices, a JSON object whose final array is opened by ``head``."""
    yield head
    yield from joined(items)
    yield b"]}\n"


def joined(items: Iterable[bytes]) -> Iterator[bytes]:
    """Yield comma-separated items in bounded slices."""
    return slices(b"," + encoded if index else encoded for index, encoded in enumerate(items))


def slices(items: Iterable[bytes]) -> Iterator[bytes]:
    """Concatenate items into non-empty slices of bounded size.

    A slow client keeps one slice in memory, so both bytes and items are limited.
    """
    buffered: list[bytes] = []
    size = 0
    for encoded in items:
        buffered.append(encoded)
        size += len(encoded)
        if len(buffered) >= SLICE_RECORDS or size >= SLICE_BYTES:
            yield b"".join(buffered)
            buffered.clear()
            size = 0
    if buffered:
        yield b"".join(buffered)


def record(item: KeyValue, *, keys_only: bool = False) -> bytes:
    """Encode a key as a single-line JSON object."""
    encoded = b'{%b,"version":%d,"create_revision":%d,"mod_revision":%d' % (
        named_bytes("key", item.key),
        item.version,
        item.create_revision,
        item.mod_revision,
    )
    if keys_only:
        # A keys-only read returns neither values nor leases.
        return encoded + b"}"
    # Lease IDs use all 63 bits, and JavaScript would round them as numbers.
    lease = b',"lease":"%d"' % item.lease if item.lease else b""
    return encoded + b"%b,%b}" % (lease, named_bytes("value", item.value))


def deletion(item: KeyValue) -> bytes:
    """Encode a deleted key as a JSON object."""
    return b'{%b,"mod_revision":%d}' % (named_bytes("key", item.key), item.mod_revision)


def named_bytes(name: str, value: bytes) -> bytes:
    """Encode a JSON field as text, or as base64 under ``<name>_base64`` if it is not UTF-8."""
    try:
        return b'"%b":%b' % (name.encode(), _json(value.decode()))
    except UnicodeDecodeError:
        return b'"%b_base64":"%b"' % (name.encode(), base64.encode(value))

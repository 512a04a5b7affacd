"""Human-readable JSON for keys: UTF-8 as text, and other bytes as base64."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec
from msgspec import UNSET

from kvstore.member.api.json import base64
from kvstore.member.api.json.encode import SLICE_BYTES, SLICE_RECORDS
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.errors import JSON_HEAD
from kvstore.member.api.rest.fields import Base64, Maybe, Timestamp, text_field
from kvstore.shared.runtime.json_log import timestamp
from kvstore.types import KeyValue, KeyVersion, RevisionSummary, RevisionTime

_json: Final = msgspec.json.Encoder().encode


class Key(msgspec.Struct, kw_only=True):
    """A key, with its value and lease unless only keys were requested.

    ``record`` encodes it by hand, for speed.
    """

    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    version: int
    create_revision: int
    mod_revision: int
    lease: Maybe[str] = UNSET
    value: Maybe[str] = UNSET
    value_base64: Maybe[Base64] = UNSET


class Page(msgspec.Struct, kw_only=True):
    """The fields that precede the items of a page. ``next`` is the first name of the next page."""

    revision: int
    count: int
    more: bool
    next: Maybe[str] = UNSET
    next_base64: Maybe[Base64] = UNSET


class Version(msgspec.Struct, kw_only=True):
    """One version in a key's history."""

    revision: int
    time: Timestamp | None
    deleted: Maybe[bool] = UNSET
    value: Maybe[str] = UNSET
    value_base64: Maybe[Base64] = UNSET
    masked: Maybe[bool] = UNSET
    user: Maybe[str] = UNSET
    message: Maybe[str] = UNSET
    commit: Maybe[str] = UNSET
    hint: Maybe[str] = UNSET
    type: Maybe[str] = UNSET
    expired: Maybe[bool] = UNSET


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


def page_fields(revision: int, count: int, following: bytes) -> dict[str, Any]:
    """Return the fields of a ``Page``. ``following`` is empty on the last page."""
    fields = {"revision": revision, "count": count, "more": bool(following)}
    return fields | text_field("next", following) if following else fields


def key_version(item: KeyVersion) -> Version:
    """Convert one version in a key's history to its REST form."""
    return Version(
        revision=item.revision,
        time=format_time(item.time),
        masked=item.masked or UNSET,
        hint=item.hint or UNSET,
        type=item.type or UNSET,
        **({"deleted": True} if item.deleted else text_field("value", item.value)),
        **attribution(item),
    )


def attribution(item: KeyVersion | RevisionSummary | RevisionTime) -> dict[str, Any]:
    """Return the fields that say who wrote a revision and why, if they were recorded."""
    fields = {
        "user": item.user,
        "message": item.message,
        "commit": item.commit,
        "expired": item.expired,
    }
    return {name: value for name, value in fields.items() if value}


def format_time(time: int) -> str | None:
    """Format Unix milliseconds as RFC 3339, or return None for 0."""
    return timestamp(time) if time else None


def sliced(outer: msgspec.Struct, items: Iterable[object]) -> Iterator[bytes]:
    """Like ``listed``, but encode the items."""
    return listed(outer, map(_json, items))


def listed(outer: msgspec.Struct, items: Iterable[bytes]) -> Iterator[bytes]:
    """Encode a struct in bounded slices, with ``items`` in its last field, an empty list."""
    yield opening(outer)
    yield from closing(items)


def opening(outer: msgspec.Struct) -> bytes:
    """Encode a struct up to the items of its last field, an empty list."""
    return _json(outer)[:-2]


def closing(items: Iterable[bytes]) -> Iterator[bytes]:
    """Yield what follows an ``opening``, in bounded slices."""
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
    """Encode a ``Key`` on a single line."""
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

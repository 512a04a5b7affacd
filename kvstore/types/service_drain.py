"""The changes to an instance's value that drain it, or undo that.

A program that registers with curl rewrites its value periodically, which would undo the drain. So a
manual drain also sets a mark in ``metadata``, and re-registration preserves it. An instance that
drains itself before shutdown has no mark, so its successor with the same name receives requests
immediately.

A record of etcd's Go package gets the mark beside ``Metadata``, unless that already has entries.
Its resolver may pass that field to gRPC, which panics when it compares two maps (etcd#19700).

All other fields are preserved byte for byte, because programs store numbers there that would not
survive a decode and re-encode. If undoing a manual drain would still not give the same bytes, the
drained value also carries the original.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.types import (
    Compare,
    CompareTarget,
    ExpiredInstance,
    ExpiriesResponse,
    KeyValue,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.types.service_health import KEEP_SECONDS, UNCHECKED, registered_status
from kvstore.types.service_instance import AGENT_STATE, MANUAL, MARK, ORIGINAL
from kvstore.util.text_encoding import decode_stored

OUTAGE_SECONDS_MAX: Final = 3600
"""The longest outage that a heartbeat's drain, or a pending deregistration, outlasts."""
END_DRAIN_TTL_SECONDS: Final = 10
"""The TTL of the lease for ``end_drain``. It completes a deregistration that was interrupted."""

_MARK_BYTES: Final = MARK.encode()
_CRITICAL: Final = rb"\"status\":\"critical\""
"""A critical check in the agent's JSON text. Inside a string, the quotes would be escaped twice."""
_TRUE: Final = msgspec.Raw(b"true")
_MANUAL: Final = msgspec.Raw(msgspec.json.encode(MANUAL))
_decode_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_encode: Final = msgspec.json.Encoder().encode


def draining(value: bytes) -> bytes:
    """Return an instance's value, draining until it registers again.

    Raises:
        ValueError: The value is neither an address nor a JSON object.
    """
    others = {name: raw for name, raw in _read(value).items() if name.lower() != "draining"}
    return _encode(others | {"draining": _TRUE})


def mark_draining(value: bytes) -> bytes:
    """Return an instance's value, marked as draining until an operator undoes it.

    Raises:
        ValueError: The value is neither an address nor a JSON object.
    """
    fields = _read(value)
    if _original(value) is not None:
        return value
    value = _utf8(value)
    marked = _marked(fields, {})
    is_draining = bytes(fields.get(_name(fields, "draining"), b"")).strip(b'"').lower() == b"true"
    if is_draining or _encode(_without_mark(_read(marked))) == value:
        return marked
    return _marked(fields, {ORIGINAL: msgspec.Raw(_encode(value.decode()))})


def _marked(fields: dict[str, msgspec.Raw], extra: dict[str, msgspec.Raw]) -> bytes:
    name = _name(fields, "metadata")
    fields = _without_mark(fields)
    metadata = _metadata(fields.get(name))
    mark = {MARK: _MANUAL} | extra
    if metadata is None or (not metadata and _name(fields, "addr") in fields):
        fields |= mark
    else:
        fields[name] = msgspec.Raw(_encode(metadata | mark))
    return _encode(fields | {"draining": _TRUE})


def _original(value: bytes) -> bytes | None:
    """Return the original that a drained value carries, unless it was edited since the drain."""
    fields = _read(value)
    saved = (_metadata(fields.get(_name(fields, "metadata"))) or fields).get(ORIGINAL)
    if saved is None:
        return None
    try:
        original = msgspec.json.decode(saved, type=str).encode()
        return original if _marked(_read(original), {ORIGINAL: saved}) == value else None
    except ValueError:
        return None


def clear_draining(value: bytes) -> bytes:
    """Return an instance's value with draining cleared, unless its agent reports it as critical.

    Raises:
        ValueError: The value is neither an address nor a JSON object.
    """
    fields = _read(value)
    state = (_metadata(fields.get("metadata")) or {}).get(AGENT_STATE, b"")
    kept = {"draining": _TRUE} if _CRITICAL in bytes(state) else {}
    if not kept and (original := _original(value)) is not None:
        return original
    after = _encode(_without_mark(fields) | kept)
    return value if after == _encode(fields) else after


def deregistered(value: bytes) -> bytes:
    """Return the last value of an instance that is deregistered while it is drained or expired.

    History does not tell a deletion from an expiry. A last value that is draining without the mark
    keeps heartbeats from restoring the drain, and gateways from keeping the key.

    Raises:
        ValueError: The value is neither an address nor a JSON object.
    """
    return draining(clear_draining(value))


def has_leased_drain(value: bytes, lease: int) -> bool:
    """Return whether a registrant may restore a manual drain after its key is deleted."""
    return bool(lease) and _MARK_BYTES in value


def end_drain(key: bytes, value: bytes, revision: int, new_lease: int) -> TxnRequest:
    """Return the write that precedes the deletion of such a key, unless it has changed since.

    A registrant restores any drain that has its own lease, such as that of ``service leave``. The
    new lease shows that this version is not its own.

    Raises:
        ValueError: The value is neither an address nor a JSON object.
    """
    same = Compare(target=CompareTarget.MOD, key=key, mod_revision=revision)
    put = PutRequest(key, deregistered(value), new_lease)
    return TxnRequest([same], [RequestOp(request_put=put)])


def merge_registration(before: bytes, after: bytes) -> bytes:
    """Return the value to store on re-registration, preserving a manual drain.

    Args:
        before: The stored value.
        after: The submitted value. An explicit ``draining`` field in it takes precedence.
    """
    # Most values cannot contain the mark, even with escapes, so heartbeats need not parse them.
    if _MARK_BYTES not in before and b"\\" not in before:
        return after
    try:
        fields, new = _read(before), _read(after)
        metadata = _metadata(fields.get(_name(fields, "metadata"))) or {}
        # Version 0.4.0 leaves a mark outside the metadata in place when it undoes a drain.
        is_marked = MARK in metadata or (fields.get(MARK) == _MANUAL and "draining" in fields)
        if not is_marked or _name(new, "draining") in new:
            return after
        return mark_draining(after)
    except ValueError, RecursionError:
        return after


def last_write(
    key: bytes, gone: ExpiriesResponse, drain: Callable[[bytes], bytes]
) -> PutRequest | None:
    """Return the write that drains an instance that may be kept, or None if this one is not.

    The write needs the expired lease, by which the registrant recognizes the drain as its own.
    """
    recent = [each for each in gone.expired if each.age_ms < 1000 * KEEP_SECONDS]
    known: list[KeyValue | ExpiredInstance] = [*gone.kept, *recent]
    for each in known:
        if each.key == key and registered_status(key, each.value) == UNCHECKED:
            return PutRequest(key, drain(each.value), each.lease)
    return None


def _utf8(value: bytes) -> bytes:
    return decode_stored(value, "the value").encode()


def _read(value: bytes) -> dict[str, msgspec.Raw]:
    text = _utf8(value).strip()
    if text.startswith(b"{"):
        return _decode_fields(text)
    if text.startswith(b'"'):
        return {"address": msgspec.Raw(_encode(msgspec.json.decode(text, type=str)))}
    return {"address": msgspec.Raw(_encode(text.decode()))}


def _name(fields: dict[str, msgspec.Raw], name: str) -> str:
    """Return a field name as spelled in the value. etcd's Go package capitalizes names."""
    return next((written for written in fields if written.lower() == name), name)


def _metadata(raw: msgspec.Raw | None) -> dict[str, msgspec.Raw] | None:
    """Return the fields of ``metadata``, or None if it is not an object and must be kept."""
    text = b"null" if raw is None else bytes(raw).strip()
    if text == b"null":
        return {}
    return _decode_fields(text) if text.startswith(b"{") else None


def _without_mark(fields: dict[str, msgspec.Raw]) -> dict[str, msgspec.Raw]:
    remaining = {name: raw for name, raw in fields.items() if name.lower() != "draining"}
    remaining.pop(ORIGINAL, None)
    if remaining.get(MARK) == _MANUAL:
        del remaining[MARK]
    name = _name(remaining, "metadata")
    metadata = _metadata(remaining.get(name))
    if metadata is not None and MARK in metadata:
        del metadata[MARK]
        metadata.pop(ORIGINAL, None)
        if metadata:
            remaining[name] = msgspec.Raw(_encode(metadata))
        else:
            del remaining[name]
    return remaining

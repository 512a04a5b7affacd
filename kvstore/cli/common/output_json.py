"""``--write-out=json``: the same objects that etcdctl prints, so that existing scripts work.

They follow the Go client rather than the API's JSON: integers and enums are numbers, and some
responses use different field names.
"""

import enum
import json
import re
from typing import Any, Final

import msgspec

import kvstore.types as t

_NOT_PLAIN: Final = re.compile(r"[^ -~]")
_MEMBER_RESPONSES: Final = (
    t.MemberAddResponse,
    t.MemberListResponse,
    t.MemberPromoteResponse,
    t.MemberRemoveResponse,
    t.MemberUpdateResponse,
)


def encode(response: t.Record, *, as_hex: bool = False) -> bytes:
    """Encode a response on one line. With ``as_hex``, member IDs are hexadecimal."""
    fields = to_object(response)
    if as_hex and isinstance(response, _MEMBER_RESPONSES):
        _show_ids(fields)
    return msgspec.json.encode(fields)


def encode_printable(fields: dict[str, Any]) -> bytes:
    """Encode an object, escaping the control characters that JSON allows but terminals obey."""
    text = msgspec.json.encode(fields).decode()
    if not text.isprintable():
        text = _NOT_PLAIN.sub(
            lambda m: m[0] if m[0].isprintable() else json.dumps(m[0])[1:-1], text
        )
    return text.encode()


def to_object(response: msgspec.Struct) -> dict[str, Any]:
    """Convert a response to JSON objects. Bytes are left for msgspec to encode as base64."""
    header = _plain(getattr(response, "header", None) or t.ResponseHeader())
    match response:
        case t.WatchResponse():
            return {
                "Header": header,
                "Events": [_plain(event) for event in response.events],
                "CompactRevision": response.compact_revision,
                "Canceled": response.canceled,
                "Created": response.created,
                "CancelReason": response.cancel_reason,
            }
        case t.TxnResponse() if response.responses:
            responses = [{"Response": _response(operation)} for operation in response.responses]
            return _plain(response) | {"responses": responses}
        # A lease response's fields are printed alongside the header fields.
        case t.LeaseGrantResponse():
            return header | {"ID": response.ID, "TTL": response.TTL, "Error": response.error}
        case t.LeaseKeepAliveResponse():
            return header | {"ID": response.ID, "TTL": response.TTL}
        case t.LeaseTimeToLiveResponse():
            return header | {
                "id": response.ID,
                "ttl": response.TTL,
                "granted-ttl": response.grantedTTL,
                "keys": list(response.keys) or None,
            }
        case t.LeaseLeasesResponse():
            return header | {"leases": [{"id": lease.ID} for lease in response.leases]}
    return _plain(response)


def named(name: str, data: bytes) -> dict[str, Any]:
    """Return a field as in the REST API: text, or else base64 with ``_base64`` added to the
    name.
    """
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": data}


def _response(operation: t.ResponseOp) -> dict[str, Any]:
    if operation.response_txn is not None:
        return {"response_txn": to_object(operation.response_txn)}
    return _plain(operation)


def _plain(message: msgspec.Struct) -> dict[str, Any]:
    """Return the fields that have non-zero values."""
    return {
        name: _value(value)
        for name in message.__struct_fields__
        if (value := getattr(message, name)) or isinstance(value, msgspec.Struct)
    }


def _value(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        return _plain(value)
    if isinstance(value, list | tuple):
        return [_value(item) for item in value]
    return int(value) if isinstance(value, enum.IntEnum) else value


def _show_ids(fields: dict[str, Any]) -> None:
    header = fields.get("header", {})
    for name in ("cluster_id", "member_id"):
        header[name] = f"{header.get(name, 0):x}"
    for member in [*fields.get("members", []), *([fields["member"]] if "member" in fields else [])]:
        member["ID"] = f"{member.get('ID', 0):x}"

"""Base classes, integer wire types and records shared by all messages."""

import enum
from typing import Annotated, ClassVar, Final, NewType

import msgspec

Revision = NewType("Revision", int)
LeaseId = NewType("LeaseId", int)
MemberId = NewType("MemberId", int)

Int64 = Annotated[int, msgspec.Meta(extra={"wire": "int64"})]
Uint64 = Annotated[int, msgspec.Meta(extra={"wire": "uint64"})]
Uint32 = Annotated[int, msgspec.Meta(extra={"wire": "uint32"})]

OPEN_END: Final = b"\0"
"""The ``range_end`` that selects every key from ``key`` onward."""

SKIPPED_FORBIDDEN: Final = "forbidden"
"""In a response's ``skipped``: the caller has access to only part of the prefix. This follows from
its permissions alone, so it does not reveal whether other keys exist."""
SKIPPED_SECRET: Final = "secret"  # noqa: S105 - not a password
"""In a response's ``skipped``: secret values were not searched."""
SKIPPED_LIMIT: Final = "limit"
"""In a response's ``skipped``: the list has reached its maximum length."""


def numbered(number: int) -> msgspec.Meta:
    """Assign an explicit protobuf field number instead of the next one in sequence."""
    return msgspec.Meta(extra={"number": number})


def since(state_format: int) -> msgspec.Meta:
    """Tie a field that is appended to a replicated record to the state format that adds it."""
    return msgspec.Meta(extra={"since": state_format})


class ResponseEnum(enum.IntEnum):
    """An enum used in responses. Members equal both their number and name: ``type == "DELETE"``.

    Members hash as their number, so use ``type.name`` to look them up by string. Equality is slower
    than for ``IntEnum``, so the server compares with ``is``.
    """

    def __eq__(self, other: object) -> bool:
        return self._name_ == other if isinstance(other, str) else int.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = int.__hash__


class Record(msgspec.Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """Base class for all messages.

    Records are encoded as arrays. They never form cycles, so the garbage collector skips them.
    Decoding an array with extra fields fails, because a member that dropped part of a command would
    diverge. The JSON and gRPC codecs of the client API ignore unknown fields.
    """

    oneof: ClassVar[str | None] = None
    """The name of the oneof that contains all optional fields, of which at most one is set."""


def masked(record: msgspec.Struct, *secrets: str) -> str:
    """Return a record's ``repr`` with the given fields masked.

    This keeps secrets out of logs, tracebacks and error messages.
    """
    fields: list[str] = []
    for name in record.__struct_fields__:
        value = getattr(record, name)
        fields.append(f"{name}=***" if value and name in secrets else f"{name}={value!r}")
    return f"{type(record).__name__}({', '.join(fields)})"


class FrozenRecord(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True
):
    """Base class for shared, immutable records."""


class KeyValue(FrozenRecord, frozen=True):
    """One version of a key.

    A tombstone, as seen in DELETE events, has version 0 and sets only ``key`` and ``mod_revision``.
    """

    key: bytes = b""
    create_revision: Int64 = 0
    mod_revision: Int64 = 0
    version: Int64 = 0
    value: bytes = b""
    lease: Int64 = 0


class ResponseHeader(Record):
    """The responding member, the store revision and the Raft term."""

    cluster_id: Uint64 = 0
    member_id: Uint64 = 0
    revision: Int64 = 0
    raft_term: Uint64 = 0

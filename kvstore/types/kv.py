"""Messages of the KV service: ranges, puts, deletes, transactions and compaction."""

import enum
from typing import Annotated, ClassVar

import msgspec

from kvstore.types.base import Int64, KeyValue, Record, ResponseHeader, numbered


class SortOrder(enum.IntEnum):
    """The sort direction of a range."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(enum.IntEnum):
    """The field by which a range is sorted."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(enum.IntEnum):
    """The operator of a comparison."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(enum.IntEnum):
    """The field that a comparison tests."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


# proto3 enums are open, so request fields accept any number and are interpreted where used.
AnySortOrder = Annotated[int, msgspec.Meta(extra={"wire": SortOrder})]
AnySortTarget = Annotated[int, msgspec.Meta(extra={"wire": SortTarget})]
AnyCompareResult = Annotated[int, msgspec.Meta(extra={"wire": CompareResult})]
AnyCompareTarget = Annotated[int, msgspec.Meta(extra={"wire": CompareTarget})]


class RangeRequest(Record):
    """Get a key or a range of keys."""

    key: bytes = b""
    range_end: bytes = b""
    limit: Int64 = 0
    revision: Int64 = 0
    sort_order: AnySortOrder = SortOrder.NONE
    sort_target: AnySortTarget = SortTarget.KEY
    serializable: bool = False
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: Int64 = 0
    max_mod_revision: Int64 = 0
    min_create_revision: Int64 = 0
    max_create_revision: Int64 = 0


class RangeResponse(Record):
    """The matching keys. ``count`` ignores the limit and revision filters."""

    header: ResponseHeader | None = None
    kvs: list[KeyValue] = []
    more: bool = False
    count: Int64 = 0


class RangeStreamResponse(Record):
    """One chunk of a range. Only the last chunk has ``header``, ``more`` and ``count``."""

    range_response: RangeResponse | None = None


class PutRequest(Record):
    """Set the value of a key."""

    key: bytes = b""
    value: bytes = b""
    lease: Int64 = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class PutResponse(Record):
    """The result of a put, with the previous key-value pair if requested and present."""

    header: ResponseHeader | None = None
    prev_kv: KeyValue | None = None


class DeleteRangeRequest(Record):
    """Delete a key or a range of keys."""

    key: bytes = b""
    range_end: bytes = b""
    prev_kv: bool = False


class DeleteRangeResponse(Record):
    """The number of deleted keys and, if requested, their last key-value pairs."""

    header: ResponseHeader | None = None
    deleted: Int64 = 0
    prev_kvs: list[KeyValue] = []


class Compare(Record):
    """A transaction condition. At most one of the five operands is set."""

    oneof: ClassVar = "target_union"

    result: AnyCompareResult = CompareResult.EQUAL
    target: AnyCompareTarget = CompareTarget.VERSION
    key: bytes = b""
    version: Int64 | None = None
    create_revision: Int64 | None = None
    mod_revision: Int64 | None = None
    value: bytes | None = None
    lease: Int64 | None = None
    range_end: Annotated[bytes, numbered(64)] = b""


class RequestOp(Record):
    """One operation of a transaction: at most one field is set."""

    oneof: ClassVar = "request"

    request_range: RangeRequest | None = None
    request_put: PutRequest | None = None
    request_delete_range: DeleteRangeRequest | None = None
    request_txn: TxnRequest | None = None


class TxnRequest(Record):
    """Run ``success`` if every ``compare`` holds, and ``failure`` otherwise."""

    compare: list[Compare] = []
    success: list[RequestOp] = []
    failure: list[RequestOp] = []


class ResponseOp(Record):
    """The response to one operation of a transaction."""

    oneof: ClassVar = "response"

    response_range: RangeResponse | None = None
    response_put: PutResponse | None = None
    response_delete_range: DeleteRangeResponse | None = None
    response_txn: TxnResponse | None = None


class TxnResponse(Record):
    """Whether the comparisons succeeded, and the responses of the executed branch."""

    header: ResponseHeader | None = None
    succeeded: bool = False
    responses: list[ResponseOp] = []


class CompactionRequest(Record):
    """Discard history before a revision."""

    revision: Int64 = 0
    physical: bool = False


class CompactionResponse(Record):
    """Confirms the compaction."""

    header: ResponseHeader | None = None

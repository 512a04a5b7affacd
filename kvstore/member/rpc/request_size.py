"""Request size limits. As in etcd, size means the protobuf encoding of the replicated request."""

from kvstore.errors import ErrorKind, KvError
from kvstore.types import DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest

ENVELOPE_BYTES = 17
"""The overhead of etcd's Raft envelope: an ID, and the field that wraps the request."""

RECEIVE_MARGIN_BYTES = 512 * 1024
"""How far etcd's gRPC receive limit exceeds the maximum request size."""

SIZE_FLAG = "--max-request-bytes"
RECEIVE_HINT = f"{SIZE_FLAG} also applies here; send less at a time, or raise it on all members"


def is_too_large(error: KvError) -> bool:
    """Return whether an error rejects a request for its size."""
    return ErrorKind.REQUEST_TOO_LARGE.matches(error) or ErrorKind.MESSAGE_TOO_LARGE.matches(error)


def too_large(size_bytes: int, request_bytes_max: int) -> KvError:
    """Create the error for an oversized request: etcd's, or gRPC's beyond the receive limit."""
    receive_bytes_max = request_bytes_max + RECEIVE_MARGIN_BYTES
    if size_bytes <= receive_bytes_max:
        error = ErrorKind.REQUEST_TOO_LARGE.error()
    else:
        error = not_received(size_bytes, receive_bytes_max)
    error.hint = (
        f"the request is {size_bytes + ENVELOPE_BYTES} bytes, and --max-request-bytes allows "
        f"{request_bytes_max}"
    )
    return error


def not_received(size_bytes: int, bytes_max: int) -> KvError:
    """Create gRPC's error for a message that exceeds the receive limit."""
    message = f"grpc: received message larger than max ({size_bytes} vs. {bytes_max})"
    return ErrorKind.MESSAGE_TOO_LARGE.detailed(message, hint=RECEIVE_HINT)


def message_exceeds(bytes_max: int) -> KvError:
    """Create the error for a streamed message that exceeds the limit by an unknown amount."""
    message = f"grpc: received message larger than max {bytes_max}"
    return ErrorKind.MESSAGE_TOO_LARGE.detailed(message, hint=RECEIVE_HINT)


def _field(length: int) -> int:
    """Return the encoded size of a length-delimited field, which is 0 if it is empty."""
    if not length:
        return 0
    return 1 + (length.bit_length() + 6) // 7 + length


def put_bytes(request: PutRequest) -> int:
    """Return the encoded size of a put."""
    flags = 2 * (request.prev_kv + request.ignore_value + request.ignore_lease)
    lease = 10 if request.lease else 0
    return _field(len(request.key)) + _field(len(request.value)) + lease + flags


def _range_bytes(request: RangeRequest | DeleteRangeRequest) -> int:
    return _field(len(request.key)) + _field(len(request.range_end)) + 4


def _op_bytes(op: RequestOp) -> int:
    size = 0
    if op.request_put is not None:
        size += _field(put_bytes(op.request_put))
    if op.request_range is not None:
        size += _field(_range_bytes(op.request_range))
    if op.request_delete_range is not None:
        size += _field(_range_bytes(op.request_delete_range))
    if op.request_txn is not None:
        size += _field(txn_bytes(op.request_txn))
    return size


def txn_bytes(request: TxnRequest) -> int:
    """Return the encoded size of a transaction, including both branches and nested ones."""
    size = 0
    for compare in request.compare:
        value = len(compare.value) if compare.value is not None else 8
        size += _field(
            _field(len(compare.key)) + _field(len(compare.range_end)) + _field(value) + 4
        )
    for op in (*request.success, *request.failure):
        size += _field(_op_bytes(op))
    return size

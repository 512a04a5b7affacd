"""The frames of gRPC responses (headers, messages and trailers), mostly precomputed.

These header blocks use no dynamic table (RFC 7541 §2.3.2), so all connections share them.
"""

from functools import lru_cache
from struct import Struct
from typing import Final

from kvstore.errors import Code, KvError
from kvstore.shared.http.h2.frames import DATA, END_HEADERS, END_STREAM, HEADER, HEADERS, frame
from kvstore.shared.http.h2.hpack_encode import field, indexed_name

PREFIX: Final = Struct(">BI")
"""The message prefix: a compression flag and the length."""
PREFIX_BYTES: Final = 5
_MESSAGE_BYTES_MAX: Final = 4096
"""Maximum size of an encoded error message, which keeps a header block within one frame."""
_CACHED_CHARACTERS_MAX: Final = 64
_STATUS_NAME: Final = 8
_CONTENT_TYPE_NAME: Final = 31
_PLAIN: Final = frozenset(range(0x20, 0x7F)) - {ord("%")}


_CONTENT_TYPE: Final = indexed_name(_CONTENT_TYPE_NAME, b"application/grpc")
_HEAD: Final = b"\x88" + _CONTENT_TYPE
_OK: Final = field(b"grpc-status", b"0")

_HEAD_WORD: Final = len(_HEAD) << 8 | HEADERS
_OK_WORD: Final = len(_OK) << 8 | HEADERS
_pack_preamble: Final = Struct(f">IBI{len(_HEAD)}sIBIBI").pack
_end: Final = Struct(f">IBI{len(_OK)}s").pack
_ENDS: Final = END_STREAM | END_HEADERS

ACCEPTED_ENCODINGS: Final = field(b"grpc-accept-encoding", b"gzip")


def whole(stream_id: int, message: bytes) -> bytes:
    """Encode a complete unary response: headers, one message and OK trailers."""
    length = len(message)
    word = (length + PREFIX_BYTES) << 8 | DATA
    return b"%b%b%b" % (
        _pack_preamble(_HEAD_WORD, END_HEADERS, stream_id, _HEAD, word, 0, stream_id, 0, length),
        message,
        _end(_OK_WORD, _ENDS, stream_id, _OK),
    )


def end(stream_id: int) -> bytes:
    """Encode OK trailers."""
    return _end(_OK_WORD, _ENDS, stream_id, _OK)


def head(stream_id: int) -> bytes:
    """Encode the response headers."""
    return HEADER.pack(_HEAD_WORD, END_HEADERS, stream_id) + _HEAD


def error_end(stream_id: int, error: KvError) -> bytes:
    """Encode error trailers."""
    return frame(HEADERS, _ENDS, stream_id, _status_fields(error))


def error_only(stream_id: int, error: KvError, status: int = 200, more: bytes = b"") -> bytes:
    """Encode a "Trailers-Only" error response.

    Args:
        stream_id: The stream ID.
        error: The error to send.
        status: The HTTP status.
        more: Additional encoded headers.
    """
    status_field = b"\x88" if status == 200 else indexed_name(_STATUS_NAME, b"%d" % status)
    block = status_field + _CONTENT_TYPE + _status_fields(error) + more
    return frame(HEADERS, _ENDS, stream_id, block)


def _status_fields(error: KvError) -> bytes:
    code = error.code if error.code is not Code.OK else Code.UNKNOWN
    fields = field(b"grpc-status", b"%d" % code)
    encode = _encoded_short if len(error.message) <= _CACHED_CHARACTERS_MAX else encoded_message
    return fields + field(b"grpc-message", encode(error.message))


@lru_cache(maxsize=64)
def _encoded_short(text: str) -> bytes:
    """Remember the usual messages, which an overloaded member sends thousands of times."""
    return encoded_message(text)


def encoded_message(text: str) -> bytes:
    """Percent-encode an error message for ``grpc-message``, truncating it if necessary."""
    raw = text.encode("utf-8", "replace")
    parts: list[bytes] = []
    size = 0
    for byte in raw:
        part = bytes((byte,)) if byte in _PLAIN else b"%%%02X" % byte
        size += len(part)
        if size > _MESSAGE_BYTES_MAX:
            break
        parts.append(part)
    return b"".join(parts)

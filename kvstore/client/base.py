"""Helpers shared by the low-level client's method groups."""

from typing import Any

import msgspec

from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.retry import error_for
from kvstore.client.transport.sync import Endpoint, Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.errors import Code, KvError
from kvstore.types import OPEN_END
from kvstore.types.base import Record
from kvstore.types.rows import Rpc


def prefix_end(prefix: Data) -> bytes:
    """Return the ``range_end`` that selects all keys under ``prefix``, or all keys if empty."""
    stripped = as_bytes("prefix", prefix).rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else OPEN_END


def record[S: msgspec.Struct](kind: type[S], **fields: Any) -> S:
    """Build a message whose bytes fields may hold strings, which the codec encodes."""
    return kind(**fields)


class ClientMethods:
    """The base class of the low-level client's method groups."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport

    def call[RequestT: Record, ResponseT: Record](
        self, row: Rpc[RequestT, ResponseT], request: RequestT, endpoint: Endpoint | None = None
    ) -> ResponseT:
        """Make any unary call in ``kvstore.types.calls``, and retry it as its row allows.

        Args:
            row: The RPC, such as ``calls.RANGE``.
            request: Its request message.
            endpoint: One of ``transport.endpoints``, to use without failover.

        Raises:
            ValueError: The RPC is a stream.
        """
        if row.shape.is_stream:
            raise ValueError(f"{row.rpc} is a stream; use the client's method for it")
        return run(self.transport.invoke(row, request, only=endpoint))


def parse_stream_line(line: bytes) -> Any:
    """Return the result in one line of a streaming response.

    Raises:
        KvError: The line is an error or is malformed.
    """
    try:
        content = msgspec.json.decode(line)
        if "error" in content:
            error = content["error"]
            code = Code(int(error.get("code", error.get("grpc_code", Code.UNKNOWN))))
            raise error_for(code, str(error.get("message", "")), safe=True)
        return content["result"]
    except (msgspec.DecodeError, ValueError, TypeError, KeyError, AttributeError) as error:
        raise KvError(Code.INTERNAL, f"malformed stream response: {error}") from error

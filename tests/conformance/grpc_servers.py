"""Servers that are called over gRPC whenever a call's JSON can be expressed as a message.

Other calls (invalid JSON, unknown paths) go over HTTP to both servers.
"""

import json
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import grpc
from google.protobuf import json_format

from kvstore.errors import Code
from kvstore.member.api.error_map import HTTP_STATUS
from kvstore.types.calls import CALLS
from kvstore.types.rows import Row, Shape
from tests.conformance.calls import WATCH, Call
from tests.conformance.responses import Response
from tests.conformance.servers import CALL_SECONDS, OK, Reply, Server
from tests.e2e.cluster import HOST
from tests.kvstore.member.api.grpc.oracle import class_of

_ROWS: Final = {row.path: row for row in CALLS if row.path}


class GrpcReply:
    """The reply to a gRPC call, converted to the equivalent JSON."""

    def __init__(self, channel: Any, row: Row, requests: list[bytes], token: str) -> None:
        self._row = row
        self._closed = threading.Event()
        endless = row.path == WATCH
        # On the wire, a unary call looks the same as a stream.
        self._call = channel.stream_stream(row.rpc)(
            self._send(requests, endless=endless),
            metadata=(("token", token),) if token else (),
            timeout=None if endless else CALL_SECONDS,
        )

    def _send(self, requests: list[bytes], *, endless: bool) -> Iterator[bytes]:
        yield from requests
        if endless:
            # Keep the request stream open, like an unfinished HTTP body.
            self._closed.wait()

    def _trees(self) -> Iterator[Any]:
        for data in self._call:
            message = class_of(self._row.response).FromString(data)
            yield json_format.MessageToDict(message, preserving_proto_field_name=True)

    def read(self) -> Response:
        """Read the complete response."""
        if self._row.shape.is_stream:
            trees = list(self.lines())
            if len(trees) != 1 or "result" in trees[0]:
                return Response(OK, trees[0] if len(trees) == 1 else trees, "application/json")
            error = trees[0]["error"]
        else:
            try:
                return Response(OK, next(self._trees()), "application/json")
            except grpc.RpcError as rejected:
                error = _error_body(rejected)
        code, words = error["grpc_code"], error["message"]
        body = {"error": words, "message": words, "code": code}
        return Response(HTTP_STATUS[Code(code)], body, "application/json")

    def lines(self) -> Iterator[Any]:
        """Yield stream messages as they arrive."""
        try:
            for tree in self._trees():
                yield {"result": tree}
        except grpc.RpcError as error:
            if not self._closed.is_set():
                yield {"error": _error_body(error)}

    def close(self) -> None:
        """Cancel the call, even while another thread is reading."""
        self._closed.set()
        self._call.cancel()


def _error_body(error: grpc.RpcError) -> dict[str, Any]:
    return {"grpc_code": error.code().value[0], "message": error.details() or ""}


class GrpcServer(Server):
    """A server that is called over gRPC on its client port."""

    def __init__(self, directory: Path, *, etcd: bool) -> None:
        super().__init__(directory, etcd=etcd)
        self._channel = grpc.insecure_channel(f"{HOST}:{self.port}")

    def reply(self, call: Call, body: bytes, token: str) -> Reply:
        """Send the call over gRPC, or over HTTP if it is not a valid message."""
        row = _ROWS.get(call.path)
        if row is None or call.raw or not body:
            return super().reply(call, body, token)
        made = class_of(row.request)
        lines = body.split(b"\n") if row.shape is Shape.BIDI_STREAM else [body]
        try:
            messages = [json_format.ParseDict(json.loads(line), made()) for line in lines]
        except ValueError, TypeError, AttributeError, json_format.ParseError:
            return super().reply(call, body, token)
        requests = [message.SerializeToString() for message in messages]
        return GrpcReply(self._channel, row, requests, token)

    def close(self) -> None:
        """Stop the server."""
        super().close()
        self._channel.close()

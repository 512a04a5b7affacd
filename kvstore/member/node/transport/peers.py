"""The peer protocol: Raft messages and calls between members.

The first byte of a frame gives its type::

    1 | raft message (raft/codec.py)
    2 | MessagePack [id, method, body]      a call
    3 | MessagePack [id, ok, body]          its response

Together with ``framing.py``, this defines kvstore-raft/1, which is negotiated in the upgrade.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Container
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.transport.interfaces import FrameError, Network
from raft.codec import decode_message, encode_message
from raft.errors import CodecError
from raft.messages import AppendEntries, Message

log = logging.getLogger("kvstore.peers")

_RAFT: Final = 1
_CALL: Final = 2
_RESPONSE: Final = 3
_RAFT_PREFIX: Final = bytes([_RAFT])
_CALL_PREFIX: Final = bytes([_CALL])
_RESPONSE_PREFIX: Final = bytes([_RESPONSE])

CALLS_MAX: Final = 20_000
"""The limit on peer calls in flight; further calls get a retryable error."""

CALL_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size limit for a call or response; large frames delay heartbeats on the same link."""

CallReply = Callable[["bytes | KvError"], None]
CallHandler = Callable[[bytes, CallReply], None]
PeerResponses = dict[int, "bytes | KvError"]
"""Responses by member ID."""

_encode = msgspec.msgpack.Encoder().encode
_decode_call = msgspec.msgpack.Decoder(tuple[int, str, bytes]).decode
_decode_response = msgspec.msgpack.Decoder(tuple[int, bool, bytes]).decode
_decode_error = msgspec.msgpack.Decoder(tuple[int, str, bool]).decode

PING_FRAME: Final = _CALL_PREFIX + _encode((0, "peer.ping", b""))
"""A call that only provokes traffic. Every version responds that the method is unknown."""


class Peers:
    """Encodes, decodes and dispatches frames over a ``Network``.

    Args:
        on_message: Receives every decoded Raft message.
        on_unreachable: Called with a member's ID when frames to it may have been lost.
        first_call: A random 62-bit ID for the first call, so that late responses to an earlier
            process's calls do not match.
    """

    def __init__(
        self,
        network: Network,
        loop: asyncio.AbstractEventLoop,
        member_id: int,
        on_message: Callable[[Message], None],
        on_unreachable: Callable[[int], None],
        first_call: int,
    ) -> None:
        self._network = network
        self._loop = loop
        self._member_id = member_id
        self._on_message = on_message
        self._on_unreachable = on_unreachable
        self._handlers: dict[str, CallHandler] = {}
        self._calls: dict[int, tuple[int, str, CallReply, asyncio.TimerHandle]] = {}
        self._next_call = first_call
        self.sent_bytes_total: dict[int, int] = {}
        self.received_bytes_total: dict[int, int] = {}
        self.send_failures_total: dict[int, int] = {}
        self.faults_total: Counter[int] = Counter()
        """The number of malformed frames from each member."""
        self.broken_links_total: Counter[int] = Counter()

    # --- raft -------------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Send a Raft message on a best-effort basis."""
        receiver = message.receiver
        frame = _RAFT_PREFIX + encode_message(message)
        if self._network.send(receiver, frame):
            self.sent_bytes_total[receiver] = self.sent_bytes_total.get(receiver, 0) + len(frame)
            return
        self.send_failures_total[receiver] = self.send_failures_total.get(receiver, 0) + 1
        if type(message) is AppendEntries:
            # Raft counts appends as in flight, and would wait for responses that never come.
            self._on_unreachable(receiver)

    def on_frame(self, member: int, frame: bytes) -> None:
        """Dispatch a frame from a member.

        Raises:
            FrameError: The frame is malformed, or names the wrong sender or receiver.
        """
        self.received_bytes_total[member] = self.received_bytes_total.get(member, 0) + len(frame)
        kind = frame[0]
        if kind == _RAFT:
            try:
                message = decode_message(memoryview(frame)[1:])
            except CodecError as error:
                raise self._fault(member, str(error)) from error
            if message.sender != member or message.receiver != self._member_id:
                error_text = "the message's sender or receiver does not match the connection"
                raise self._fault(member, error_text)
            self._on_message(message)
        elif kind == _CALL:
            self._on_call(member, frame[1:])
        elif kind == _RESPONSE:
            self._on_response(member, frame[1:])
        else:
            raise self._fault(member, f"unknown frame type {kind}")

    def _fault(self, member: int, message: str) -> FrameError:
        self.faults_total[member] += 1
        return FrameError(message)

    def on_link(self, member: int, *, up: bool) -> None:
        """Fail the calls in flight to a member whose link went down."""
        if not up:
            self.broken_links_total[member] += 1
            self._on_unreachable(member)
            broken = [call for call, (callee, *_) in self._calls.items() if callee == member]
            for call in broken:
                self._settle(call, ErrorKind.TIMEOUT_CONNECTION_LOST.error())

    # --- calls ------------------------------------------------------------------------------------

    def serve(self, method: str, handler: CallHandler) -> None:
        """Register the handler for a method."""
        self._handlers[method] = handler

    def call(
        self, member: int, method: str, body: bytes, timeout_seconds: float, reply: CallReply
    ) -> None:
        """Call a peer, and call ``reply`` once with the response or an error."""
        if len(self._calls) >= CALLS_MAX:
            reply(ErrorKind.TOO_MANY_REQUESTS.error())
            return
        if len(body) > CALL_BYTES_MAX:
            reply(ErrorKind.REQUEST_TOO_LARGE.error())
            return
        call = self._next_call
        self._next_call = call + 1
        frame = _CALL_PREFIX + _encode((call, method, body))
        if not self._network.send(member, frame, is_batched=True):
            reply(ErrorKind.NO_LEADER.error())
            return
        timer = self._loop.call_later(timeout_seconds, self._time_out, call)
        self._calls[call] = (member, method, reply, timer)

    def call_each(
        self,
        members: list[int],
        method: str,
        body: bytes,
        timeout_seconds: float,
        reply: Callable[[PeerResponses], None],
    ) -> None:
        """Call several peers, and call ``reply`` once all of them have responded or failed."""
        responses: PeerResponses = {}

        def on_response(member: int, response: bytes | KvError) -> None:
            responses[member] = response
            if len(responses) == len(members):
                reply(responses)

        for member in members:
            self.call(member, method, body, timeout_seconds, partial(on_response, member))
        if not members:
            reply(responses)

    def abandon(self, methods: Container[str], *, except_to: int) -> None:
        """Fail the calls of these methods as if their links had broken, except to one peer."""
        for call, (callee, method, _, _) in list(self._calls.items()):
            if method in methods and callee != except_to:
                self._settle(call, ErrorKind.TIMEOUT_CONNECTION_LOST.error())

    def _time_out(self, call: int) -> None:
        self._settle(call, ErrorKind.TIMEOUT.error())

    def _settle(self, call: int, response: bytes | KvError) -> None:
        waiting = self._calls.pop(call, None)
        if waiting is not None:
            _, _, reply, timer = waiting
            timer.cancel()
            reply(response)

    def _on_call(self, member: int, frame: bytes) -> None:
        try:
            call, method, body = _decode_call(frame)
        except msgspec.DecodeError as error:
            raise self._fault(member, f"malformed call: {error}") from error

        def respond(result: bytes | KvError) -> None:
            if not isinstance(result, KvError) and len(result) > CALL_BYTES_MAX:
                result = ErrorKind.RESPONSE_TOO_LARGE.error()
            if isinstance(result, KvError):
                error = _encode((int(result.code), result.message, result.retryable))
                response = _encode((call, False, error))
            else:
                response = _encode((call, True, result))
            self._network.send(member, _RESPONSE_PREFIX + response, is_batched=True)

        handler = self._handlers.get(method)
        if handler is None:
            respond(
                KvError(
                    Code.UNIMPLEMENTED,
                    f"kvstore: unknown peer call {method!r}; upgrade this member",
                )
            )
            return
        try:
            handler(body, respond)
        except msgspec.DecodeError as error:
            message = f"malformed body in call {method!r}: {error}"
            raise self._fault(member, message) from error

    def _on_response(self, member: int, frame: bytes) -> None:
        response: bytes | KvError
        try:
            call, ok, response = _decode_response(frame)
            if not ok:
                code, message, retryable = _decode_error(response)
                response = KvError(Code(code), message, retryable=retryable)
        except (msgspec.DecodeError, ValueError) as error:
            raise self._fault(member, f"malformed call response: {error}") from error
        waiting = self._calls.get(call)
        # Accept a response only from the member that was called.
        if waiting is not None and waiting[0] == member:
            self._settle(call, response)

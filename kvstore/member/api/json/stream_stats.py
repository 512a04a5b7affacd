"""Metrics for JSON streams, counted under their gRPC method."""

import asyncio
from collections.abc import Mapping
from functools import partial

from kvstore.errors import Code, KvError
from kvstore.member.api.json.bidi_stream import JsonConversation
from kvstore.member.api.json.streams import Stream
from kvstore.member.api.rpc_stats import CallCounts, CountedCalls
from kvstore.member.rpc.context import CallContext
from kvstore.types.calls import CALLS, PREFIXES


def counted(streams: Mapping[str, Stream], calls: CountedCalls) -> dict[str, Stream]:
    """Wrap stream handlers so that their messages and outcomes are counted.

    Args:
        streams: The handlers, keyed by path.
        calls: The counters.
    """
    counts = {prefix + row.path: calls[row.rpc] for prefix in PREFIXES for row in CALLS}
    return {path: partial(_converse, stream, counts[path]) for path, stream in streams.items()}


async def _converse(
    stream: Stream, counts: CallCounts, conversation: JsonConversation, caller: CallContext
) -> None:
    now = asyncio.get_running_loop().time
    began = now()
    counts.in_flight += 1
    # The default covers a client disconnect and a server shutdown.
    code = Code.CANCELED
    try:
        await stream(_CountedConversation(conversation, counts), caller)
        code = Code.OK
    except KvError as error:
        code = error.code
        counts.note_error(error)
        raise
    finally:
        counts.in_flight -= 1
        counts.end(code, now() - began)


class _CountedConversation:
    """A stream that counts each chunk as a message, since clients usually send one per request."""

    def __init__(self, conversation: JsonConversation, counts: CallCounts) -> None:
        self._exchange = conversation
        self._counts = counts

    async def receive(self) -> bytes:
        chunk = await self._exchange.receive()
        if chunk:
            self._counts.received += 1
            self._counts.received_bytes += len(chunk)
        return chunk

    async def send(self, lines: list[bytes]) -> None:
        self._counts.sent += len(lines)
        self._counts.sent_bytes += sum(map(len, lines))
        await self._exchange.send(lines)

    def begin_parts(self, size_bytes: int) -> None:
        self._exchange.begin_parts(size_bytes)

    async def send_part(self, part: bytes, *, last: bool) -> None:
        self._counts.sent += last
        self._counts.sent_bytes += len(part)
        await self._exchange.send_part(part, last=last)

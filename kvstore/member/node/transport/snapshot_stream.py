"""Streams a snapshot file from the leader to a follower on a dedicated connection.

The request headers carry the offer, and the 101 response gives the offset at which to resume an
earlier attempt. After the file's bytes, the receiver sends 1 if it verified and installed the file,
or 0 and an error message::

    GET /raft/snapshot HTTP/1.1                   HTTP/1.1 101 Switching Protocols
    Upgrade: kvstore-snapshot/1                   Kvstore-Offset: <decimal>
    Kvstore-Offer: <hex of the MessagePack offer>
    ... bytes offset..size of the file ...        1 | 0 text
"""

import asyncio
import binascii
import contextlib
import logging
from collections.abc import Awaitable, Callable

import msgspec

from kvstore.member.node.transport.handshake import (
    SNAPSHOT_PROTOCOL,
    Handshake,
    introduction_headers,
)
from kvstore.member.node.transport.interfaces import (
    NetworkError,
    NetworkReceiver,
    SnapshotOffer,
    SnapshotSink,
)
from kvstore.util.cycles import drop_frames

log = logging.getLogger("kvstore.peers")

CHUNK_BYTES = 256 * 1024
CHUNK_SECONDS_MAX = 10.0
"""The timeout for sending or receiving one chunk."""
INSTALL_SECONDS_MAX = 300.0
"""The timeout for the receiver to verify and load the file."""


def _streams(handshake: Handshake) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=CHUNK_BYTES)
    protocol = asyncio.StreamReaderProtocol(reader)
    handshake.take_over(protocol)
    return reader, asyncio.StreamWriter(handshake.transport, protocol, reader, loop)


async def send_snapshot(
    dial: Callable[[tuple[str, ...]], Awaitable[Handshake]],
    offer: SnapshotOffer,
    read: Callable[[int, int], Awaitable[bytes]],
) -> None:
    """Offer a snapshot, and stream the bytes that the receiver lacks.

    Raises:
        NetworkError: The transfer was rejected or interrupted, or verification failed.
    """
    handshake = await dial((f"Kvstore-Offer: {msgspec.msgpack.encode(offer).hex()}",))
    reader, writer = _streams(handshake)
    try:
        offset = int(handshake.headers.get("kvstore-offset", "0"))
        while offset < offer.size_bytes:
            chunk = await read(offset, min(CHUNK_BYTES, offer.size_bytes - offset))
            if writer.is_closing():
                # A write to a closed transport raises RuntimeError on uvloop.
                raise ConnectionResetError("the receiver disconnected")
            writer.write(chunk)
            async with asyncio.timeout(CHUNK_SECONDS_MAX):
                await writer.drain()
            offset += len(chunk)
        async with asyncio.timeout(INSTALL_SECONDS_MAX):
            verdict = await reader.read(4096)
    except (OSError, TimeoutError, ValueError) as error:
        raise NetworkError(f"transfer interrupted: {str(error) or 'timed out'}") from error
    finally:
        writer.close()
        drop_frames(reader.exception())
    if verdict[:1] != b"1":
        raise NetworkError(
            f"the receiver reported: {verdict[1:].decode('utf-8', 'replace') or 'nothing'}"
        )


def _offer(handshake: Handshake, member: int) -> SnapshotOffer:
    try:
        raw = bytes.fromhex(handshake.headers.get("kvstore-offer", ""))
        offer = msgspec.msgpack.decode(raw, type=SnapshotOffer)
    except (binascii.Error, ValueError, msgspec.DecodeError) as error:
        raise NetworkError(f"invalid snapshot offer: {error}") from error
    if offer.sender != member:
        raise NetworkError("the offer's sender does not match the connection")
    return offer


async def receive_snapshot(handshake: Handshake, member: int, receiver: NetworkReceiver) -> None:
    """Receive or reject an offered snapshot. Errors caused by the peer are not raised."""
    try:
        offer = _offer(handshake, member)
    except NetworkError as error:
        handshake.respond("400 Bad Request", str(error).encode())
        return
    sink = await receiver.on_snapshot(offer)
    if isinstance(sink, str):
        handshake.respond("409 Conflict", sink.encode())
        return
    own = introduction_headers(receiver.introduction())
    handshake.switch(SNAPSHOT_PROTOCOL, (f"Kvstore-Offset: {sink.offset}", *own))
    reader, writer = _streams(handshake)
    try:
        verdict = await _read_into(reader, sink, offer.size_bytes)
        if not writer.is_closing():
            writer.write(b"0" + verdict.encode() if verdict else b"1")
            with contextlib.suppress(OSError):
                await writer.drain()
    except (OSError, TimeoutError, NetworkError) as error:
        reason = str(error) or "timed out"
        log.warning(
            "snapshot transfer from %s was interrupted: %s", receiver.name_of(member), reason
        )
        await sink.abandon()
    except asyncio.CancelledError:
        await sink.abandon()
        raise
    finally:
        writer.close()
        drop_frames(reader.exception())


async def _read_into(reader: asyncio.StreamReader, sink: SnapshotSink, size_bytes: int) -> str:
    missing = size_bytes - sink.offset
    while missing > 0:
        async with asyncio.timeout(CHUNK_SECONDS_MAX):
            chunk = await reader.read(min(CHUNK_BYTES, missing))
        if not chunk:
            raise ConnectionResetError("the sender disconnected")
        await sink.write(chunk)
        missing -= len(chunk)
    return await sink.finish()

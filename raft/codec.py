"""Binary encoding of entries, configurations and messages. Integers are little-endian.

An entry has the same encoding on disk and on the wire: a 24-byte header, then the data::

      0        4      5          8               16              24
      +--------+------+----------+---------------+---------------+----------~
      | crc32c | kind | 0   0  0 | term          | index         | data
      | u32    | u8   |          | u64           | u64           |
      +--------+------+----------+---------------+---------------+----------~

The CRC32C covers the rest of the entry, including its index and term. It is computed once, when the
entry is created, and verified whenever the entry is read from a disk or peer.

A message is a MessagePack array of its tag and its fields, in the order of ``raft/messages.py``::

      [tag, sender, receiver, term, ...]

``AppendEntries`` carries entries in the encoding above. A ``SnapshotMeta`` is ``[index, term,
configuration]``, and a ``Configuration`` is four arrays of node IDs.
"""

import struct
from collections.abc import Callable
from typing import Any, Final

import google_crc32c
import msgspec

from raft.errors import CodecError
from raft.messages import (
    INTEGER_MAX,
    AppendEntries,
    AppendEntriesReply,
    Envelope,
    ForwardProposals,
    ForwardRejected,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    ReadIndexReply,
    ReadIndexRequest,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
    WireIndex,
    WireTerm,
)
from raft.types import (
    ENTRY_HEADER_BYTES,
    Configuration,
    Entry,
    EntryKind,
    Index,
    NodeId,
    Proposal,
    SnapshotMeta,
    Term,
)

NODE_ID_MAX: Final = 2**64 - 1
"""Node IDs are etcd member IDs, which use the full unsigned 64-bit range."""

_AFTER_CRC: Final = struct.Struct("<B3xQQ")
_CRC: Final = struct.Struct("<I")
_HEADER: Final = struct.Struct("<IB3sQQ")
_PADDING: Final = b"\0\0\0"
# Indexing by the header byte is five times faster than calling the enum.
_KINDS: Final = tuple(EntryKind)
_pack_after_crc = _AFTER_CRC.pack
_pack_crc = _CRC.pack
_unpack_header = _HEADER.unpack_from
_crc32c: Callable[[bytes], int] = google_crc32c.value
_extend: Callable[[int, bytes], int] = google_crc32c.extend
_SKIP_FOUR_BYTES: Final = 0x9BE09BAB
"""The CRC that four zero bytes extend to 0, the initial value.

XORed with the first four bytes of any data, it makes the CRC skip them. The C implementation
accepts only bytes, so slicing them off would copy the entry.
"""


class _AppendEntriesFrame(Envelope, frozen=True, array_like=True, tag=3):
    prev_index: WireIndex
    prev_term: WireTerm
    commit_index: WireIndex
    entries: list[bytes]


class _InstallSnapshotFrame(Envelope, frozen=True, array_like=True, tag=7):
    meta: tuple[Index, Term, Configuration] | None = None


class _ForwardProposalsFrame(Envelope, frozen=True, array_like=True, tag=9):
    # The kind is not sent, so a peer cannot forward a configuration and bypass the checks of
    # ProposeMembership.
    proposals: list[tuple[int, bytes]]


_Frame = (
    RequestVote
    | RequestVoteReply
    | _AppendEntriesFrame
    | AppendEntriesReply
    | Heartbeat
    | HeartbeatReply
    | _InstallSnapshotFrame
    | TimeoutNow
    | _ForwardProposalsFrame
    | ForwardRejected
    | ReadIndexRequest
    | ReadIndexReply
)

_encode = msgspec.msgpack.Encoder().encode
_decode_frame = msgspec.msgpack.Decoder(_Frame).decode
_decode_configuration = msgspec.msgpack.Decoder(Configuration).decode


def encode_entry(index: Index, term: Term, kind: EntryKind, data: bytes) -> Entry:
    """Create an entry with its encoding and checksum. Indexes start at 1."""
    head = _pack_after_crc(kind, term, index)
    return Entry(index, term, kind, _pack_crc(_extend(_crc32c(head), data)) + head + data)


def decode_entry(encoded: bytes) -> Entry:
    """Decode and verify an entry.

    Raises:
        CodecError: The entry is truncated, has an invalid field or fails its checksum.
    """
    if len(encoded) < ENTRY_HEADER_BYTES:
        raise CodecError(f"entry too short: {len(encoded)} of at least {ENTRY_HEADER_BYTES} bytes")
    crc, kind, padding, term, index = _unpack_header(encoded)
    if _extend(crc ^ _SKIP_FOUR_BYTES, encoded) != crc:
        raise CodecError(f"checksum mismatch in the entry with index {index}")
    if kind >= len(_KINDS) or padding != _PADDING:
        raise CodecError(f"entry {index} has unknown kind {kind} or padding {padding!r}")
    if not 0 < index <= INTEGER_MAX or not 0 < term <= INTEGER_MAX:
        raise CodecError(f"an entry's index and term must be positive, not {index} and {term}")
    return Entry(index, term, _KINDS[kind], encoded)


def encode_configuration(configuration: Configuration) -> bytes:
    """Encode the data of a CONFIGURATION entry."""
    return _encode(configuration)


def decode_configuration(data: bytes) -> Configuration:
    """Decode a configuration.

    Raises:
        CodecError: It is malformed or unsorted, has no voters, or has an invalid ID.
    """
    try:
        configuration = _decode_configuration(data)
    except msgspec.MsgspecError as error:
        raise CodecError(f"malformed configuration: {error}") from error
    _check_configuration(configuration)
    return configuration


def encode_message(message: Message) -> bytes:
    """Encode a message. Framing is left to the transport."""
    if type(message) is AppendEntries:
        return _encode(
            _AppendEntriesFrame(
                message.sender,
                message.receiver,
                message.term,
                message.prev_index,
                message.prev_term,
                message.commit_index,
                [entry.encoded for entry in message.entries],
            )
        )
    if type(message) is ForwardProposals:
        pairs = [(proposal.token, proposal.data) for proposal in message.proposals]
        return _encode(
            _ForwardProposalsFrame(message.sender, message.receiver, message.term, pairs)
        )
    if type(message) is InstallSnapshot:
        meta = message.meta
        row = None if meta is None else (meta.index, meta.term, meta.configuration)
        return _encode(_InstallSnapshotFrame(message.sender, message.receiver, message.term, row))
    return _encode(message)


def decode_message(data: bytes | memoryview) -> Message:
    """Decode a peer's message and perform all stateless validation.

    Handlers rely on the entries of an ``AppendEntries`` being contiguous after ``prev_index``, with
    valid configurations and non-decreasing terms no higher than the sender's.

    Raises:
        CodecError: The message is malformed, and its connection should be closed.
    """
    try:
        frame: _Frame = _decode_frame(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise CodecError(f"malformed message: {error}") from error
    convert = _FROM_FRAME.get(type(frame))
    return frame if convert is None else convert(frame)  # type: ignore[return-value]  # by the table


def _forward_proposals(frame: _ForwardProposalsFrame) -> ForwardProposals:
    proposals = tuple([Proposal(token, payload) for token, payload in frame.proposals])
    return ForwardProposals(frame.sender, frame.receiver, frame.term, proposals)


def _append_entries(frame: _AppendEntriesFrame) -> AppendEntries:
    expected = frame.prev_index
    term = frame.prev_term
    entries = [decode_entry(encoded) for encoded in frame.entries]
    for entry in entries:
        expected += 1  # type: ignore[assignment]  # a NewType's sum is a plain int
        if entry.index != expected or entry.term < term:
            raise CodecError(
                f"entry ({entry.index}, term {entry.term}) cannot follow"
                f" ({expected - 1}, term {term})"
            )
        if entry.kind is EntryKind.CONFIGURATION:
            # Validate now, so that appending cannot fail halfway.
            decode_configuration(entry.data)
        term = entry.term
    if term > frame.term:
        raise CodecError(f"entry term {term} exceeds message term {frame.term}")
    return AppendEntries(
        frame.sender,
        frame.receiver,
        frame.term,
        frame.prev_index,
        frame.prev_term,
        frame.commit_index,
        tuple(entries),
    )


def _install_snapshot(frame: _InstallSnapshotFrame) -> InstallSnapshot:
    if frame.meta is None:
        return InstallSnapshot(frame.sender, frame.receiver, frame.term)
    index, term, configuration = frame.meta
    if not 0 <= index <= INTEGER_MAX or not 0 <= term <= frame.term:
        raise CodecError(f"invalid snapshot (index {index}, term {term}) in term {frame.term}")
    _check_configuration(configuration)
    meta = SnapshotMeta(index, term, configuration)
    return InstallSnapshot(frame.sender, frame.receiver, frame.term, meta)


# Converters for messages whose wire form differs from their in-memory form.
_FROM_FRAME: Final[dict[type[Any], Callable[[Any], Message]]] = {
    _AppendEntriesFrame: _append_entries,
    _ForwardProposalsFrame: _forward_proposals,
    _InstallSnapshotFrame: _install_snapshot,
}


def _check_configuration(configuration: Configuration) -> None:
    if not configuration.voters:
        raise CodecError("a configuration needs a voter")
    for ids in (
        configuration.voters,
        configuration.voters_outgoing,
        configuration.learners,
        configuration.learners_next,
    ):
        _check_ids(ids)


def _check_ids(ids: tuple[NodeId, ...]) -> None:
    previous = 0
    for node_id in ids:
        if not previous < node_id <= NODE_ID_MAX:
            raise CodecError(f"node IDs must be positive, ascending and unique, not {ids}")
        previous = node_id

"""One side of a peer handshake."""

from itertools import pairwise
from typing import Any

from kvstore.member.node.transport.handshake import Handshake


class Side:
    """A handshake on a transport stub."""

    def __init__(self, *, client: bool) -> None:
        self.heads: list[Handshake] = []
        self.lost: list[str] = []
        self.written = bytearray()
        self.closed = False
        self.reading = True
        self.protocol: Any = None
        self.handshake = Handshake(
            client=client, on_head=self.heads.append, on_lost=lambda _, why: self.lost.append(why)
        )
        self.handshake.connection_made(self)

    def feed(self, stream: bytes, cuts: list[int]) -> None:
        for start, end in pairwise([0, *sorted(cuts), len(stream)]):
            if start < end and not self.closed:
                self.handshake.data_received(stream[start:end])

    def write(self, data: bytes) -> None:
        self.written += data

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = True

    def is_closing(self) -> bool:
        return self.closed

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

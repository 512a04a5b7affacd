"""HTTP/2 limits and counters.

Each server sets its own ``Http2Limits``; the constants apply to all. They are listed for operators
in ``docs/reference/limits.md``, and the buffer sizes in ``docs/internals/buffers.md``.
"""

from typing import Final

import msgspec

_MIB: Final = 1024 * 1024

# --- Headers --------------------------------------------------------------------------------------

HEADER_LIST_BYTES_MAX: Final = 64 * 1024
"""The maximum size of a header list, counting 32 bytes per field (RFC 9113 §6.5.2), and of an
encoded header block.
"""
CONTINUATIONS_MAX: Final = 16
"""The maximum number of frames per header block (CVE-2024-27316)."""

# --- Rates ----------------------------------------------------------------------------------------

RESET_BURST: Final = 4096
RESETS_PER_SECOND: Final = 200
"""Streams that a client resets prematurely, or that fail with a stream error.

Each wastes a call (CVE-2023-44487). Every served call excuses one more of these or of the frames
below, so the limits grow with a connection's useful traffic.
"""
PREMATURE_SECONDS: Final = 1.0
"""A reset is premature if its stream is younger than this and has had no response.

Any other reset is an ordinary cancellation, such as a timeout or the end of a watch.
"""
IDLE_BURST: Final = 1000
IDLE_PER_SECOND: Final = 100
"""Frames without useful content: empty DATA, PRIORITY, SETTINGS, and late or unknown frames."""
UPDATES_PER_FRAME: Final = 4
"""WINDOW_UPDATEs allowed per DATA frame that we sent. An eager client sends two."""
BYTES_PER_UPDATE: Final = 16
"""One more WINDOW_UPDATE is allowed per this many bytes that we sent. The official gRPC client
sends one per message, and a frame can hold hundreds of messages.
"""
UPDATE_BURST: Final = 10_000
UPDATES_PER_SECOND: Final = 2_000
"""Additional WINDOW_UPDATEs, beyond one per open stream."""
STREAMS_PER_IDLE_FRAME: Final = 1024
"""A SETTINGS frame that changes every stream's window counts once more per this many streams."""
STRIKES_MAX: Final = 2
"""The number of early pings tolerated between responses."""
WITHOUT_STREAMS_SECONDS: Final = 7200.0
"""The minimum interval between pings of a client without streams."""

# --- Buffers --------------------------------------------------------------------------------------

WINDOW_IN_BYTES: Final = 1024 * 1024
"""The connection's receive window."""
GRANT_BYTES: Final = 16 * 1024 * 1024
"""Bytes of large messages that a connection may have in flight beyond its stream windows."""
LATE_STREAMS_MAX: Final = 16_384
"""The number of closed streams remembered, because frames for them may still be in flight."""
LATE_BYTES_MIN: Final = 1024
"""Late DATA of at least this size is the rest of a rejected request; smaller frames may be
a flood.
"""


class Http2Limits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of one connection. Each has a test at its boundary."""

    head_seconds: float = 10.0
    """The timeout for a connection's first request head, and for each HTTP/2 frame."""
    body_seconds: float = 30.0
    """The timeout for a request body."""
    stall_seconds: float = 60.0
    """How long a client may read nothing of its response."""
    linger_seconds: float = 2.0
    """How long a rejected body is still read, so that the client receives the response."""
    max_streams: int = 4096
    """The maximum number of concurrent streams. Further ones are rejected as safe to retry."""
    keepalive_min_seconds: float = 5.0
    """The minimum interval between pings of a gRPC client with a call in flight."""
    keepalive_interval_seconds: float = 7200.0
    """The idle time after which a gRPC client is pinged."""
    keepalive_timeout_seconds: float = 20.0
    """How long the client has to respond to that ping."""
    idle_connection_seconds: float = 1800.0
    """How long a connection may have no streams."""
    stream_unsent_bytes_max: int = 32 * _MIB
    """Unsent bytes on a connection above which its streaming calls pause."""
    stream_held_bytes_max: int = 16 * _MIB
    """Bytes of incomplete or unconsumed messages on a connection above which the client's window is
    no longer refilled.
    """


class StreamCounters:
    """Counters of stream and connection failures."""

    def __init__(self) -> None:
        self.broken_connections = 0
        """Connections closed for a protocol violation."""
        self.client_resets = 0
        """Calls that the client canceled."""
        self.floods = 0
        """Connections closed for exceeding a rate limit."""
        self.refused_streams = 0
        """Calls rejected for exceeding the stream limit."""
        self.stream_faults = 0
        """Calls reset for a protocol violation."""
        self.untaken = 0
        """Responses that the client did not read in time, or before it requested more."""

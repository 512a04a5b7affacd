"""Limits on watch streams, watchers and their buffers."""

import msgspec


class WatchLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Bounds on the memory used by watches.

    Attributes:
        streams_max: Concurrent streams. Further ones are rejected with TOO_MANY_REQUESTS.
        watchers_max: Watchers across all streams. Further ones are canceled with a reason.
        watchers_per_stream_max: Watchers per stream. Those canceled by compaction keep their IDs,
            and count until the client cancels them.
        control_responses_max: Unread control responses per stream, beyond which the stream fails.
        pending_events_max: Events buffered per watcher, beyond which it reads from the log.
        pending_bytes_max: The same limit in bytes. One event may exceed it.
        response_bytes_max: The size at which a response is split: between revisions, or within one
            if the watcher accepts fragments.
        block_records: Records read per visit by a lagging watcher. This also bounds the revisions
            per response, of which etcd clients expect at most 1,000.
        blocks_max: Log blocks cached for lagging watchers.
    """

    streams_max: int = 11_000
    watchers_max: int = 1_000_000
    watchers_per_stream_max: int = 100_000
    control_responses_max: int = 100_000
    pending_events_max: int = 64
    pending_bytes_max: int = 256 * 1024
    response_bytes_max: int = 2 * 1024 * 1024
    block_records: int = 256
    blocks_max: int = 64

"""docs/reference/limits.md and docs/internals/buffers.md match the limits defined in code."""

import re
from pathlib import Path

from kvstore.documents.editing.body import KEYS_BYTES_MAX, SEPARATORS_MAX
from kvstore.member.api.grpc import decode, keep_alive, stream_calls
from kvstore.member.api.json import encode, report_decoder, streams
from kvstore.member.api.limits import DOCUMENT_VALUES_MAX, ApiLimits
from kvstore.member.api.rest.query import WAIT_SECONDS_MAX
from kvstore.member.config.server import QUOTA_DEFAULT_BYTES, ServerConfig, settings
from kvstore.member.node import layers, lease_manager, login_queue, node
from kvstore.member.node.snapshots.snapshot_export import EXPORTS_MAX
from kvstore.member.rpc import lock_waiters, maintenance, renewal_batches
from kvstore.member.rpc.credentials import failed_logins
from kvstore.member.rpc.documents import editor
from kvstore.member.rpc.fairness.fair_queue import JOBS_MAX
from kvstore.member.rpc.rollouts import pace, report_writer
from kvstore.member.server import inflight, routes
from kvstore.member.server.grpc import framing
from kvstore.schemas import layer_cache
from kvstore.shared.http import head_parser, intake
from kvstore.shared.http.h2 import frames, send_queue
from kvstore.shared.http.h2 import limits as h2
from kvstore.shared.http.h2.stream_slots import StreamSlots
from kvstore.shared.http.tls.transport import HANDSHAKE_SECONDS_MAX
from kvstore.shared.runtime.throttled_log import INTERVAL_SECONDS
from kvstore.store.auth.service_accounts import RETIRED_MAX
from kvstore.store.lease import lessor
from kvstore.store.watch.limits import WatchLimits
from kvstore.types import BATCH_CHANGES_MAX, DOCUMENT_LEAVES_MAX
from kvstore.types.teams import DEFAULT_LIMITS

DOCS = Path(__file__).parents[2] / "docs"
PAGE = (DOCS / "reference/limits.md").read_text() + (DOCS / "internals/buffers.md").read_text()
API, WATCH, CONFIG = ApiLimits(), WatchLimits(), ServerConfig()


def size(size_bytes: int) -> str:
    for unit, name in ((2**30, "GiB"), (2**20, "MiB")):
        if size_bytes % unit == 0:
            return f"{size_bytes // unit} {name}"
    return f"{size_bytes // 1024} KiB"


def seconds(value: float) -> str:
    return f"{value:g} s"


def rate(burst: int, per_second: int) -> str:
    return f"{burst:,}, then {per_second:,} per second"


DEFAULTS: dict[str, int | str] = {
    "Size of one write, with all of its keys and values": size(CONFIG.max_request_bytes),
    "Size of a gRPC message, compressed or not, or of a REST value": size(API.raw_body_bytes_max),
    "Size of a JSON body, or of one message in a JSON stream": size(API.json_body_bytes_max),
    "Operations per transaction": CONFIG.max_txn_ops,
    "Keys in a batch, rollout or revert": BATCH_CHANGES_MAX,
    "gRPC fields or JSON values in a batch, rollout or validation": DOCUMENT_VALUES_MAX,
    "gRPC fields or JSON values per request": API.fields_max,
    "Fields in a gRPC message without repeated fields": decode.FLAT_FIELDS_MAX,
    "Levels of nested messages": decode.DEPTH_MAX,
    "Leaves in a document": DOCUMENT_LEAVES_MAX,
    "Lines, commas and brackets in a document": SEPARATORS_MAX,
    "Total size of a document's key names": size(KEYS_BYTES_MAX),
    "Keys already stored under a document's prefix": BATCH_CHANGES_MAX,
    "Pending document writes, reverts, copies and reads of stored text": editor.PENDING_MAX,
    "Size of the response to a read": size(CONFIG.response_bytes_max),
    "Size of the store": size(QUOTA_DEFAULT_BYTES),
    "Size of the URL and headers together": size(head_parser.HEAD_BYTES_MAX),
    "Number of headers in a JSON or REST request": head_parser.HEADERS_MAX,
    "Connections": CONFIG.max_connections,
    "Calls per HTTP/2 connection": CONFIG.max_concurrent_streams,
    "Long-lived gRPC calls per connection": StreamSlots(CONFIG.max_concurrent_streams).calls_max,
    "Watch streams, including event streams, long polls and lock waiters": CONFIG.max_watch_streams,
    "Watchers per stream": CONFIG.max_watchers_per_stream,
    "Watchers on all streams": WATCH.watchers_max,
    "Unread responses to watch requests, per stream": WATCH.control_responses_max,
    "Lock waiters and election observers": lock_waiters.WAITING_MAX,
    "Pending writes": CONFIG.max_inflight_proposals,
    "Total size of pending writes": size(CONFIG.max_inflight_bytes),
    "Calls in a [fair scheduling](members.md#fair-scheduling) queue": JOBS_MAX,
    "Pending linearizable reads": layers.READS_MAX,
    "Pending lease renewals and lookups": lease_manager.PENDING_MAX,
    "Addresses and names with recent failed logins": failed_logins.TRACKED_MAX,
    "Rejections of logins that are being delayed": failed_logins.DELAYED_MAX,
    "Earlier secrets of a rotated token that still work": RETIRED_MAX,
    "Logins that wait for a password check": login_queue.LOGINS_MAX,
    "Concurrent backups": EXPORTS_MAX,
    "Time for a TLS handshake": seconds(HANDSHAKE_SECONDS_MAX),
    "Time to send a request's headers, or one HTTP/2 frame": seconds(API.head_seconds),
    "Time to send a request's body, or one gRPC message": seconds(API.body_seconds),
    "Time in which a client reads nothing of a response": seconds(API.stall_seconds),
    "Time without a request on an HTTP/1 connection": seconds(API.idle_seconds),
    "Time without a call on an HTTP/2 connection": seconds(API.idle_connection_seconds),
    "Time without any data on an HTTP/2 connection": seconds(
        CONFIG.grpc_keepalive_interval_ms / 1000
    ),
    "Time to respond to the member's ping": seconds(CONFIG.grpc_keepalive_timeout_ms / 1000),
    "`wait` of a REST long poll": seconds(WAIT_SECONDS_MAX),
    "Premature resets": rate(h2.RESET_BURST, h2.RESETS_PER_SECOND),
    "Frames without content": rate(h2.IDLE_BURST, h2.IDLE_PER_SECOND),
    "Window updates": rate(h2.UPDATE_BURST, h2.UPDATES_PER_SECOND),
    "Shortest interval between a gRPC client's pings": seconds(
        CONFIG.grpc_keepalive_min_time_ms / 1000
    ),
    "Frames per header block": h2.CONTINUATIONS_MAX,
    "Body of a lease keep-alive on the fast path": size(routes.SINGLE_BYTES_MAX),
    "Records per slice of a JSON response": encode.SLICE_RECORDS,
    "Events per slice of a watch response": streams.EVENTS_PER_SLICE,
    "Buffered JSON watch response": size(streams.BUFFERED_BYTES_MAX),
    "Events encoded at a time per stream": size(CONFIG.watch_bytes_max),
    "Events buffered per watcher": WATCH.pending_events_max,
    "Watch response": size(CONFIG.max_request_bytes + node.RESPONSE_MARGIN_BYTES),
    "Silence on an event stream": seconds(inflight.IDLE_SECONDS),
    "Keep-alives in flight per gRPC stream": keep_alive.KEEP_ALIVES_MAX,
    "Waiting input per connection during [overload](../reference/members.md#overload)": size(
        intake.WAITING_BYTES_MAX
    ),
    "Wait of a background request for others": seconds(renewal_batches.BATCH_SECONDS),
    "Changed reports per transaction": (
        f"{report_writer.BATCH_REPORTS_MAX} or {size(report_writer.BATCH_BYTES)}"
    ),
    "Queue of routine reports, and of other changed ones": size(report_writer.QUEUE_BYTES_MAX),
    "Report requests that stay decoded": (
        f"{size(2 * report_decoder.GENERATION_BYTES_MAX)} of bodies, "
        f"each up to {size(report_decoder.BODY_BYTES_MAX)}"
    ),
    "Restart turns that a member grants at a time": (
        f"{pace.GRANTS_MAX}, and {pace.GRANTS_MAX} urgent ones"
    ),
    "Parsed layers, by a generous estimate": size(layer_cache.BYTES_MAX),
    **{f"`{name}`": getattr(DEFAULT_LIMITS, name) for name in DEFAULT_LIMITS.__struct_fields__},
    "Chunk of a backup": size(maintenance.SNAPSHOT_CHUNK_BYTES),
    "HTTP/2 frame": size(frames.FRAME_BYTES_MAX),
    "HTTP/2 receive window": size(h2.WINDOW_IN_BYTES),
    "Large incoming gRPC messages per connection": size(h2.GRANT_BYTES),
    "Unprocessed stream messages per connection": size(API.stream_held_bytes_max),
    "Unread data per gRPC stream, beyond its window": size(send_queue.AHEAD_BYTES),
    "Unread stream data per connection": size(API.stream_unsent_bytes_max),
    "Unread gRPC responses per connection": size(API.unsent_bytes_max),
}


def test_every_row_has_the_default_in_the_code():
    rows = dict(re.findall(r"^\| (?!Limit \|)(.+?) \| (.+?) \|", PAGE, re.MULTILINE))
    assert rows == {
        name: value if isinstance(value, str) else f"{value:,}" for name, value in DEFAULTS.items()
    }


def test_numbers_in_the_text_match_the_code():
    text = " ".join(PAGE.split())
    assert f"every {INTERVAL_SECONDS:g} seconds" in text
    assert f"to {lessor.TTL_SECONDS_MAX:,} seconds" in text
    assert f"minimum is {lease_manager.TTL_ELECTIONS:g} times" in text
    assert f"canceled within {seconds(h2.PREMATURE_SECONDS)} " in text
    assert f"one per {h2.BYTES_PER_UPDATE} bytes sent" in text
    assert f"{framing.FREE_CHUNKS} frames, plus one per {framing.CHUNK_BYTES} bytes" in text


def test_flags_exist_and_every_client_limit_is_listed():
    listed = set(re.findall(r"`--([a-z-]+)`", PAGE))
    assert listed <= set(settings())
    assert {flag for flag in settings() if flag.startswith("max-")} - listed == {"max-learners"}


def test_protocols_share_their_limits():
    assert h2.HEADER_LIST_BYTES_MAX == head_parser.HEAD_BYTES_MAX
    assert stream_calls.EVENTS_PER_SLICE == streams.EVENTS_PER_SLICE
    assert API.max_streams == CONFIG.max_concurrent_streams
    # One gRPC connection can reach the limits of a member.
    calls_max = StreamSlots(API.max_streams).calls_max
    assert calls_max > max(CONFIG.max_watch_streams, lock_waiters.WAITING_MAX)

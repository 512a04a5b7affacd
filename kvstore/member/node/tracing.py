"""Builds trace spans for a request on every member, including the followers' disk writes.

Tracing adds no work while a request is in flight. Afterward, the member that served it looks up
when its entry was written, synced, committed and applied (``replication/latency_trace.py``), and
asks its peers to do the same through a call. Neither the log nor Raft
messages carry trace data.
"""

import logging
import random
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.replication.latency_trace import EntryTimes, LogWrite
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import Peers
from kvstore.shared.tracing.context import CallerTrace, Context
from kvstore.shared.tracing.otlp import KIND_INTERNAL, KIND_SERVER
from kvstore.shared.tracing.propagation import continued
from kvstore.shared.tracing.sampling import Sampler
from kvstore.shared.tracing.spans import Span

log = logging.getLogger("kvstore.server")

WAITING_MAX: Final = 256
"""The limit on entries waiting for their timestamps. Beyond it, only the request span is sent."""
WAIT_SECONDS_MAX: Final = 10.0
"""How long to wait for an entry to be synced and applied locally."""
SILENCE_SECONDS: Final = 60.0
"""How long to skip a peer that does not support tracing."""
CALL_SECONDS_MAX: Final = 5.0
"""The timeout of the peer call, whose response shows only whether the peer supports tracing."""

_CALL: Final = "trace"
_encode: Final = msgspec.msgpack.encode
_decode: Final = msgspec.msgpack.Decoder(list[tuple[int, bytes, bytes]]).decode

_FAULTS: Final = frozenset(
    {
        Code.UNKNOWN,
        Code.DEADLINE_EXCEEDED,
        Code.UNIMPLEMENTED,
        Code.INTERNAL,
        Code.UNAVAILABLE,
        Code.DATA_LOSS,
    }
)
"""The status codes that OpenTelemetry classifies as server errors."""


class TracedRequest(msgspec.Struct, frozen=True):
    """A completed traced request, with times on the ``EntryTimes`` clock."""

    context: Context
    call: str
    began: float
    ended: float
    index: int
    code: Code


class _Entry(msgspec.Struct, frozen=True):
    """A log entry created by a traced request.

    Attributes:
        context: The request's span context.
        request: The request, if this member served it.
        until: The deadline for the entry's timestamps.
    """

    index: int
    context: Context
    request: TracedRequest | None
    until: float


class Traces:
    """Builds one member's spans.

    Args:
        name: The member's name.
        sampler: Decides whether to trace requests that carry no sampling decision.
        add: Queues a span for export without blocking.
        rng: The source of trace and span IDs.
    """

    def __init__(
        self,
        view: NodeStatus,
        peers: Peers,
        times: EntryTimes,
        name: str,
        sampler: Sampler,
        add: Callable[[Span], None],
        rng: random.Random,
        wall_clock: Callable[[], float],
    ) -> None:
        self._view = view
        self._peers = peers
        self._times = times
        self._name = name
        self._sampler = sampler
        self._add = add
        self._rng = rng
        self._wall_clock = wall_clock
        self.now = times.clock
        self._epoch = 0.0
        """The Unix time at which ``now`` was 0."""
        self._new_entries: list[_Entry] = []
        self._waiting: deque[_Entry] = deque()
        self._unsent: dict[int, list[_Entry]] = {}
        """Entries that could not be sent to a peer because it was not linked."""
        self._silent_until: dict[int, float] = {}
        view.on_tick(self._on_tick)
        peers.serve(_CALL, self._on_request)

    @property
    def responding_index(self) -> int:
        """The entry whose responses are being sent, or 0."""
        return self._times.responding_index

    def begin(self, caller: CallerTrace | None) -> Context | None:
        """Return the span context for a request, or None if it is not sampled."""
        if caller is None and not self._sampler.below:
            return None
        context = continued(caller, b"%048x" % self._rng.getrandbits(192), self._sampler)
        return context if context.is_sampled else None

    def end(self, request: TracedRequest) -> None:
        """Record a completed request."""
        if request.index and len(self._waiting) + len(self._new_entries) < WAITING_MAX:
            until = self.now() + WAIT_SECONDS_MAX
            self._new_entries.append(_Entry(request.index, request.context, request, until))
        else:
            self._epoch = self._wall_clock() - self.now()
            self._add(self._request_span(request))

    # --- Other members ----------------------------------------------------------------------------

    def _on_tick(self, _: float) -> None:
        if not (self._new_entries or self._unsent or self._waiting):
            return
        try:
            self._epoch = self._wall_clock() - self.now()
            new_entries, self._new_entries = self._new_entries, []
            self._notify_peers(new_entries)
            self._waiting.extend(new_entries)
            self._emit_completed()
        except Exception:
            # A bug in tracing must not stop the member.
            log.exception("dropped spans because of an internal error")
            self._waiting.clear()

    def _notify_peers(self, entries: list[_Entry]) -> None:
        unsent, self._unsent = self._unsent, {}
        now = self.now()
        for member in self._view.others:
            if self._silent_until.get(member, 0.0) > now:
                continue
            known = [each for each in (*unsent.get(member, ()), *entries) if each.until > now]
            known = known[-WAITING_MAX:]
            if known:
                rows = [(it.index, it.context.trace_id, it.context.span_id) for it in known]
                on_response = partial(self._on_response, member, known)
                self._peers.call(member, _CALL, _encode(rows), CALL_SECONDS_MAX, on_response)

    def _on_response(self, member: int, entries: list[_Entry], response: bytes | KvError) -> None:
        if isinstance(response, KvError):
            if response.code == Code.UNIMPLEMENTED:
                # The peer has tracing disabled.
                self._silent_until[member] = self.now() + SILENCE_SECONDS
            elif response == ErrorKind.NO_LEADER.error():
                # The peer was not linked.
                self._unsent[member] = entries

    def _on_request(self, body: bytes, reply: Callable[[bytes | KvError], None]) -> None:
        """Queue the entries of requests that a peer served."""
        until = self.now() + WAIT_SECONDS_MAX
        for index, trace_id, span_id in _decode(body)[:WAITING_MAX]:
            if len(self._waiting) < WAITING_MAX:
                context = Context(trace_id, span_id, is_sampled=True)
                self._waiting.append(_Entry(index, context, None, until))
        reply(b"")

    # --- Spans ------------------------------------------------------------------------------------

    def _emit_completed(self) -> None:
        """Build the spans of the entries whose timestamps are complete."""
        now, applied = self.now(), self._view.machine.applied_index
        for _ in range(len(self._waiting)):
            entry = self._waiting.popleft()
            is_late = now >= entry.until
            write = self._times.written_with(entry.index) if entry.index <= applied else None
            if write is not None and (is_late or self._times.synced_at(write) is not None):
                self._add_spans(entry, write)
            elif not is_late:
                self._waiting.append(entry)
            elif entry.request is not None:
                self._add(self._request_span(entry.request))

    def _add_spans(self, entry: _Entry, write: LogWrite) -> None:
        times, request = self._times, entry.request
        synced = times.synced_at(write)
        committed = times.committed_at(entry.index)
        applied = times.applied_at(entry.index)
        if request is not None:
            parent = entry.context
            self._add(self._request_span(request))
            self._add_part(parent, "batch", request.began, write.at)
            self._add_part(parent, "answer", applied, request.ended)
        else:
            parent = self._child(entry.context, parent_id=b"")
            ended = max(at for at in (write.at, synced, committed, applied) if at is not None)
            role = "leader" if self._view.leads else "follower"
            self._add(
                Span(
                    parent,
                    f"{role}: entry",
                    KIND_INTERNAL,
                    self._wall_ns(write.at),
                    self._wall_ns(ended),
                    {"kvstore.member": self._name, "kvstore.index": entry.index},
                    follows=entry.context.span_id,
                )
            )
        self._add_part(parent, "log sync", write.at, synced)
        self._add_part(parent, "commit", write.at, committed)
        self._add_part(parent, "apply", committed, applied)

    def _request_span(self, request: TracedRequest) -> Span:
        attributes: dict[str, str | int] = {
            "rpc.system.name": "grpc",
            "rpc.method": request.call,
            "rpc.response.status_code": request.code.name,
            "kvstore.member": self._name,
        }
        if request.index:
            attributes["kvstore.index"] = request.index
        return Span(
            request.context,
            request.call,
            KIND_SERVER,
            self._wall_ns(request.began),
            self._wall_ns(request.ended),
            attributes,
            error=request.code.name if request.code in _FAULTS else "",
        )

    def _add_part(
        self, parent: Context, name: str, began: float | None, ended: float | None
    ) -> None:
        """Add a child span if both of its times are known."""
        if began is not None and ended is not None:
            context = self._child(parent, parent_id=parent.span_id)
            self._add(
                Span(
                    context,
                    name,
                    KIND_INTERNAL,
                    self._wall_ns(began),
                    self._wall_ns(max(began, ended)),
                )
            )

    def _child(self, context: Context, parent_id: bytes) -> Context:
        span_id = b"%016x" % self._rng.getrandbits(64)
        return Context(context.trace_id, span_id, is_sampled=True, parent_id=parent_id)

    def _wall_ns(self, at: float) -> int:
        return int((self._epoch + at) * 1e9)

"""The audit log, which records each RPC with its user, client address and outcome."""

from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.rpc.audit_record import AuditLine, line
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.interceptor import GetHandler, Handler
from kvstore.member.rpc.records.rollouts import ENDINGS, logged_reason
from kvstore.member.rpc.watch import ServiceWatch
from kvstore.shared.runtime.json_log import BATCH_SECONDS, JsonLog, timestamp
from kvstore.store.auth.store import ROOT
from kvstore.store.mvcc.txn import is_read_only
from kvstore.types import calls
from kvstore.types.rows import Access, Row, Shape

CLOSE_SECONDS: Final = 2.0
"""How long shutdown waits for the last lines to be written."""

ANONYMOUS_LINES_MAX: Final = 60
"""The rejected anonymous calls that are logged per minute if writes are not.

Otherwise anyone could fill the disk, or make journald's rate limit drop other lines.
"""

_ADMINISTRATIVE: Final = (
    Access.ROOT,
    Access.ROOT_TO_CHANGE,
    Access.BACKUP,
    Access.ROLLOUT,
    Access.ADMIN_KEY,
    Access.POLICY_ADMIN,
    Access.NEW_TOKEN,
    Access.OWN_TOKEN,
)
_CREDENTIAL_CALLS: Final = (calls.AUTHENTICATE, calls.CHANGE_OWN_PASSWORD, calls.TOKEN_LIST)
_KEY_WRITES: Final = (calls.PUT, calls.DELETE_RANGE, calls.TXN, calls.BATCH)
_ENDING_ACTIONS: Final = {state: action.name for action, state in ENDINGS.items()}


class Lost(msgspec.Struct, frozen=True):
    """A log record that gives the number of lines dropped just before it."""

    time: str
    lost: int


class AuditLog(JsonLog[AuditLine]):
    """The audit log writer. It runs in a thread, so no call waits for the disk.

    If writing fails, calls continue and their lines are dropped: a full audit log must not stop the
    programs that depend on the store. The log then records how many lines were lost.

    Args:
        target: A path, or ``-`` for standard output.
        wall_clock: Returns the Unix time in seconds.
        batch_seconds: How long the first line of a batch waits for others.

    Raises:
        ConfigError: The file is not writable.
    """

    def __init__(
        self, target: str, wall_clock: Callable[[], float], batch_seconds: float = BATCH_SECONDS
    ) -> None:
        self._wall_clock = wall_clock
        self._reported = self._seen = 0
        """The number of dropped lines already reported, and the total as of the current batch."""
        super().__init__("audit log", target, batch_seconds)

    def now(self) -> str:
        """Return the current time in the log's format."""
        return timestamp(int(self._wall_clock() * 1000))

    def root_password_reset(self) -> None:
        """Record a reset through the data directory, which has no user or address."""
        request = t.AuthUserChangePasswordRequest(ROOT)
        self.add(line(self.now(), "", "", "Auth/ResetRootPassword", request, None))

    def rollout_event(
        self, rollout: t.Rollout, user: str, address: str, result: t.TxnResponse | KvError
    ) -> None:
        """Record a rollout's start, its ending, or that its canaries may return without turns."""
        action = _ENDING_ACTIONS.get(rollout.state)
        call = "Update" if action or rollout.immediate else "Start"
        if rollout.by_leader and rollout.state is t.RolloutState.COMMITTED:
            call = "Commit"
        request = t.RolloutUpdateRequest(rollout.prefix)
        record = line(self.now(), user, address, f"Rollouts/{call}", request, result)
        facts = {
            "id": rollout.id,
            "action": action,
            "immediate": rollout.immediate,
            "author": rollout.user if rollout.user != user else "",
            "approved_by": rollout.approved_by,
            "emergency": rollout.emergency,
            "reason": logged_reason(rollout),
        }
        arguments = {name: value for name, value in facts.items() if value}
        self.add(
            replace(record, arguments=arguments, message=rollout.message, commit=rollout.commit)
        )

    def _lines(self, batch: list[AuditLine]) -> Sequence[msgspec.Struct]:
        lost = self._seen - self._reported
        return [Lost(self.now(), lost), *batch] if lost else batch

    def _handle(self, batch: list[AuditLine]) -> int:
        self._seen = self.dropped
        failed = super()._handle(batch)
        if not failed:
            self._reported = self._seen
        return failed


class AuditInterceptor:
    """Writes one audit line per RPC.

    Args:
        user_of: Returns the caller's user name, or "" if the caller is unauthenticated.
        add: Queues a line without waiting for it to be written.
        now: Returns the current time, formatted for a line.
        reads: Whether to log read-only RPCs too.
        writes: Whether to log writes of keys and leases. Emergency writes are always logged.
    """

    def __init__(
        self,
        user_of: Callable[[CallContext], str],
        add: Callable[[AuditLine], None],
        now: Callable[[], str],
        *,
        reads: bool,
        writes: bool = True,
    ) -> None:
        self._user_of = user_of
        self._add = add
        self._now = now
        self._reads = reads
        self._writes = writes
        self._minute = ""
        self._anonymous = self._skipped = 0
        self.needs_details = reads or writes

    def wrap(self, row: Row, handler: Handler) -> Handler:
        """Return a handler that logs its calls, unless such calls are not audited."""
        if row.is_read and not self._reads:
            return handler
        call = row.rpc.rpartition(".")[2]
        if row.method == "open_watch":
            return lambda caller, on_ready: _AuditedWatch(self, handler(caller, on_ready), caller)
        if row.shape is Shape.SERVER_STREAM:
            return lambda request, caller: self._stream(call, handler, request, caller)

        def audited(request: t.Record, caller: CallContext, reply: Reply[Any]) -> Any:
            if not self._reads and only_reads(request):
                return handler(request, caller, reply)
            return handler(request, caller, self._logging_reply(call, request, caller, reply))

        def if_emergency(request: t.Record, caller: CallContext, reply: Reply[Any]) -> Any:
            if caller.emergency or (self._reads and only_reads(request)):
                return audited(request, caller, reply)
            return handler(request, caller, reply)

        if self._writes or row.is_read or _is_administrative(row):
            return audited
        return if_emergency if row in _KEY_WRITES else handler

    def wrap_get(self, get: GetHandler) -> GetHandler:
        """Return a handler that logs a single-key read as a Range, if reads are audited."""

        def audited(
            key: bytes, caller: CallContext, reply: Reply[t.RangeResponse], *, is_serializable: bool
        ) -> Callable[[], None] | None:
            reply = self._logging_reply("KV/Range", t.RangeRequest(key), caller, reply)
            return get(key, caller, reply, is_serializable=is_serializable)

        return audited if self._reads else get

    def _logging_reply(
        self, call: str, request: t.Record, caller: CallContext, reply: Reply[Any]
    ) -> Reply[Any]:
        """Wrap a reply so that it writes the audit line first."""
        # Identify the user now, because the call may invalidate the token (a password change).
        user = self._user_of(caller)

        def responded(response: Any) -> None:
            self.record(call, request, caller, response, user)
            reply(response)

        return responded

    def record(
        self, call: str, request: t.Record, caller: CallContext, response: Any, user: str = ""
    ) -> None:
        """Write the audit line for a completed call."""
        is_rejected = isinstance(response, KvError) and not isinstance(
            response, UnknownOutcomeError
        )
        if not is_rejected and self._is_omitted(request):
            return
        if is_rejected and ErrorKind.STALE_CHECK.matches(response):
            return  # The member checks the write again, and that attempt gets the line.
        # A token just issued by another member may have been unknown when the call started.
        user = user or self._user_of(caller)
        record = line(self._now(), user, caller.address, call, request, response)
        if caller.message or caller.commit:
            record = replace(record, message=caller.message, commit=caller.commit)
        if not self._writes and not user and record.outcome == "refused":
            if (minute := record.time[: len("2026-01-31T12:00")]) != self._minute:
                self._minute, self._anonymous = minute, 0
            self._anonymous += 1
            if self._anonymous > ANONYMOUS_LINES_MAX:
                self._skipped += 1
                return
        if self._skipped:
            record, self._skipped = replace(record, skipped=self._skipped), 0
        self._add(record)

    def _is_omitted(self, request: t.Record) -> bool:
        """Return whether ``rollout_event`` logs a call's effect instead, or it counts as a read."""
        if isinstance(request, t.RolloutStartRequest):
            return not (request.dry_run and self._reads)
        if isinstance(request, t.RolloutUpdateRequest):
            is_renewal = request.action == t.RolloutAction.DRIVE
            return request.action in ENDINGS or (is_renewal and not self._reads)
        return False

    def rejected_sign_in(self, issuer: str, caller: CallContext, reason: str) -> None:
        """Write the audit line for a single sign-on that ended before its login call."""
        error = KvError(Code.UNAUTHENTICATED, reason)
        self.record("Auth/Authenticate", t.AuthenticateRequest(issuer), caller, error)

    async def _stream(
        self, call: str, handler: Handler, request: t.Record, caller: CallContext
    ) -> AsyncGenerator[t.Record]:
        """Relay a stream's responses, logging the call at its first response or error."""
        is_logged = False
        async with aclosing(handler(request, caller)) as responses:
            try:
                async for response in responses:
                    if not is_logged:
                        is_logged = True
                        self.record(call, request, caller, response)
                    yield response
            except KvError as error:
                if not is_logged:
                    self.record(call, request, caller, error)
                raise


class _AuditedWatch:
    """A watch stream that logs each watcher as it is created or rejected."""

    def __init__(self, audit: AuditInterceptor, watch: ServiceWatch, caller: CallContext) -> None:
        self._audit = audit
        self._watch = watch
        self._caller = caller
        self._creates: deque[t.WatchCreateRequest] = deque()
        self.close = watch.close

    def request(self, request: t.WatchRequest) -> None:
        """Forward a request, and remember it if it creates a watcher."""
        self._watch.request(request)
        if request.create_request is not None:
            self._creates.append(request.create_request)

    def take(self, budget: Any, bytes_max: int) -> list[t.WatchResponse]:
        """Take responses, and log those that acknowledge a create request."""
        responses = self._watch.take(budget, bytes_max)
        for response in responses:
            # Acknowledgments arrive in request order.
            if response.created and self._creates:
                self._record_create(self._creates.popleft(), response)
        return responses

    def _record_create(self, request: t.WatchCreateRequest, response: t.WatchResponse) -> None:
        reply: Any = response
        if response.canceled:
            reply = KvError(Code.UNKNOWN, response.cancel_reason)
        self._audit.record("Watch/Watch", request, self._caller, reply)


def _is_administrative(row: Row) -> bool:
    return row.access in _ADMINISTRATIVE or row in _CREDENTIAL_CALLS


def only_reads(request: t.Record) -> bool:
    """Return whether a request is read-only although its RPC can write."""
    if isinstance(request, t.TxnRequest):
        return is_read_only(request)
    return bool(getattr(request, "is_read_only", False))

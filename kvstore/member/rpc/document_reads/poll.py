"""One call for a configuration view, which may be a long poll."""

import asyncio
import logging
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.internal_errors import INTERNAL_ERRORS
from kvstore.member.node.sliced_task import deliver
from kvstore.member.rpc.context import CallContext, RefreshContext, Reply, nothing
from kvstore.member.rpc.document_reads.snapshot import ActiveRollout, Values
from kvstore.member.rpc.document_reads.views import ConfigViews, SharedResult, SharedView, checked
from kvstore.member.rpc.records.rollouts import id_of

log = logging.getLogger("kvstore.service")

WAIT_MS_MAX: Final = 600_000
BACKGROUND_WAIT_MS_MIN: Final = 1000
"""A poll that waits at least this long shares its quorum rounds with other background requests."""

type _Outcome = t.ConfigViewResponse | KvError | None
"""The result of a step, which is None if the call continues later."""


class ViewPoll:
    """Replies with an instance's view, first waiting for a newer one if it has the current one.

    It uses callbacks instead of a task, so an unchanged view costs little more than a get. The
    steps are ``_authorize``, ``_load``, ``_select`` and ``_respond``, which a wait repeats once.

    Raises:
        KvError: The request is invalid.
    """

    __slots__ = (
        "_backend",
        "_caller",
        "_ended",
        "_has_paused",
        "_may_wait",
        "_reply",
        "_reporter",
        "_request",
        "_rollouts",
        "_shared",
        "_timer",
        "_unsubscribe",
        "_user",
        "_views",
        "_wait_ends_at",
    )
    _shared: SharedView
    _user: str

    def __init__(
        self,
        views: ConfigViews,
        request: t.ConfigViewRequest,
        caller: CallContext,
        reply: Reply[t.ConfigViewResponse],
    ) -> None:
        self._reporter = checked(request.reporter)
        if not 0 <= request.wait_ms <= WAIT_MS_MAX:
            raise KvError(Code.INVALID_ARGUMENT, f"wait_ms must be 0 to {WAIT_MS_MAX}")
        self._views = views
        self._backend = views.access.backend
        self._request = request
        self._caller = caller
        self._reply = reply
        self._may_wait = request.wait_ms > 0
        seconds = min(request.wait_ms / 1000, caller.timeout_seconds or WAIT_MS_MAX)
        self._wait_ends_at = self._backend.loop.time() + seconds
        self._has_paused = False
        """Whether the event loop has run since the caller was authorized."""
        self._ended: KvError | None = None
        self._timer: asyncio.TimerHandle | None = None
        """Set while waiting for a change."""

    def start(self) -> None:
        """Catch up with all acknowledged writes, and then serve the call."""
        request = self._request
        is_long = request.wait_ms >= BACKGROUND_WAIT_MS_MIN and self._caller.timeout_seconds is None
        local = self._views.local_view(self._reporter.prefixes) if is_long else None
        if local is not None and local.snapshot.revision <= request.revision:
            # The caller seems to be up to date, so it gains nothing from a round of its own.
            self._backend.renewal_batches.add(self._catch_up)
        else:
            self._catch_up()

    def _catch_up(self, _: None = None) -> None:
        self._backend.read(self._caller, self._reply, partial(self._run, self._authorize, None))

    def cancel(self) -> None:
        """End the wait because the client has disconnected."""
        self._backend.loop.call_soon(self.end, ErrorKind.CANCELED.error())

    def end(self, error: KvError) -> None:
        """Fail the call if it waits for a change, now or later. Only the first error is kept."""
        self._ended = self._ended or error
        if self._stop_waiting():
            deliver(self._reply, self._ended)

    def wake(self, _: None = None) -> None:
        """Continue after the snapshot has become outdated, or the wait has timed out."""
        if not self._stop_waiting():
            return
        if self._shared.tripwire.has_tripped():
            self._run(self._load, None)
        else:
            # "Nothing has changed" must be as fresh as any other read.
            self.start()

    def _run(self, step: Callable[[Any], _Outcome], result: object) -> None:
        """Run a step with the previous one's result, and reply if that completes the call."""
        try:
            outcome = result if isinstance(result, KvError) else step(result)
        except KvError as error:
            outcome = error
        except Exception as error:  # noqa: BLE001 - the message may quote a secret, so it is omitted
            trace = "".join(traceback.format_tb(error.__traceback__))
            log.error("internal error while handling an RPC: %s\n%s", type(error).__name__, trace)  # noqa: TRY400
            outcome = INTERNAL_ERRORS.error()
        if outcome is None:
            return
        if self._has_paused and not isinstance(outcome, KvError):
            # Permissions may have been revoked in the meantime.
            reply = self._reply
            self._backend.admit(self._request, self._caller, reply, lambda _: reply(outcome))
        else:
            self._reply(outcome)

    def _after(self, work: SharedResult[Any], step: Callable[[Any], _Outcome]) -> _Outcome:
        if work.is_done:
            return work.result if isinstance(work.result, KvError) else step(work.result)
        self._has_paused = True
        work.then(partial(self._run, step))
        return None

    def _authorize(self, _: None) -> _Outcome:
        self._user = self._backend.authorizer.authorize(self._request, self._caller).name
        self._has_paused = False
        return self._load(None)

    def _load(self, _: None) -> _Outcome:
        is_refresh = type(self._caller) is RefreshContext
        self._shared = self._views.current(self._reporter.prefixes, is_refresh=is_refresh)
        return self._after(self._shared.loaded, self._select)

    def _select(self, _: None) -> _Outcome:
        """Get the values with the candidates of the rollouts whose canary this instance is."""
        reporter, active = self._reporter, self._shared.snapshot.rollouts
        self._rollouts: list[ActiveRollout] = []
        if active and reporter.name:
            instance = id_of(self._user, reporter)
            self._rollouts = [each for each in active if instance in each.canaries]
        values = self._shared.values(self._rollouts)
        return self._after(values, self._respond)

    def _respond(self, values: Values) -> _Outcome:
        request, header = self._request, self._backend.header()
        revision: int = self._shared.snapshot.revision
        is_same = values.digest == request.digest
        is_known = is_same or not request.digest
        # Another member may have read the same state at a later revision.
        if is_known and revision < request.revision <= header.revision:
            revision = request.revision
        if self._may_wait and is_known and revision == request.revision:
            return self._wait()
        return t.ConfigViewResponse(
            header,
            revision,
            values.digest,
            ",".join([rollout.id for rollout in self._rollouts]) if self._rollouts else "",
            is_same,
            [] if is_same else values.layers,
            [] if is_same else values.violations,
            self._backend.machine.policies.revision + 1,
        )

    def _wait(self) -> _Outcome:
        self._may_wait, self._has_paused = False, True
        self._unsubscribe = nothing if self._ended else self._views.when_leaderless(self.end)
        if self._ended is not None or self._shared.tripwire.has_tripped():
            self._unsubscribe()
            return self._ended or self._load(None)
        self._timer = self._backend.loop.call_at(self._wait_ends_at, self.wake)
        self._shared.waits[self] = None
        return None

    def _stop_waiting(self) -> bool:
        """End the wait for a change, and return whether there was one."""
        if self._timer is None:
            return False
        self._timer.cancel()
        self._timer = None
        self._unsubscribe()
        del self._shared.waits[self]
        self._shared.keep()
        return True

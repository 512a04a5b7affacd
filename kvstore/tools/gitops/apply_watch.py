"""The loop behind ``kvstore apply --watch``, which applies each new commit or file change."""

import logging
import math
import time
from collections.abc import Callable
from typing import Final

from kvstore.changes.client import run_change, write_previewed
from kvstore.client import Client, Store, attributed
from kvstore.errors import KvstoreError
from kvstore.tools.common.hints import describe_error
from kvstore.tools.common.retry import with_retries
from kvstore.tools.gitops.baseline import read_header
from kvstore.tools.gitops.source_plan import SourcePlan, default_message, plan_source
from kvstore.tools.gitops.sources import SourcePoller, State
from kvstore.tools.gitops.undo import undo_advice
from kvstore.types import ChangeRequest

log = logging.getLogger("kvstore.apply")

EVERY_SECONDS: Final = 5.0
"""The default polling interval."""
POLL_SHARE_MAX: Final = 0.1
"""The maximum fraction of time spent polling. Large folders are polled less often."""


class ApplyLoop:
    """Applies each new state of a source to a store.

    Args:
        store: The store to write to.
        states: The source to poll.
        settings: The options of each change, such as ``prune``.
        message: The message for every change; by default the subject of its commit.
        pause: Sleeps for a number of seconds.
        clock: A monotonic clock.
    """

    def __init__(
        self,
        store: Store,
        states: SourcePoller,
        settings: ChangeRequest,
        *,
        message: str = "",
        pause: Callable[[float], None] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._store = store
        self._states = states
        self._settings = settings
        self._message = message
        self._pause = pause
        self._clock = clock
        self._applied: object = None
        self._last_error = ""
        self._notices: object = None
        self._is_stalled = False
        self._prefix = b""
        self._cluster_id = 0
        self._revision = 0

    def run(self, seconds: float) -> None:
        """Poll at the given interval until interrupted."""
        try:
            while True:
                self._pause(max(seconds, self.poll() / POLL_SHARE_MAX))
        except KeyboardInterrupt:
            log.info("stopped by a signal")

    def poll(self) -> float:
        """Apply the current state if it is new, and return how long it took to read."""
        if self._applied is not None:
            try:
                self._check_cluster()
            except KvstoreError as error:
                self._stall(describe_error(error))
        started = self._clock()
        state = None
        try:
            state = self._states.poll()
        except KvstoreError as error:
            self._log_error("the next state", error)
        elapsed = self._clock() - started
        if state is not None and state.token != self._applied:
            try:
                log.info("%s: %s", state.name, self._apply(state))
            except KvstoreError as error:
                # The error may be transient, so the next poll tries again.
                self._log_error(state.name, error)
            else:
                self._applied = state.token
                self._last_error = ""
        return elapsed

    def _apply(self, state: State) -> str:
        """Apply a state, and return a summary of the changes."""
        source = state.read()
        self._prefix = source.prefix
        self._check_cluster()
        with attributed(self._message or default_message(source), source.commit):
            location = self._states.location
            planned = plan_source(self._store, source, location, self._settings, self._retry)
            plan = planned.plan
            self._log_notices(state, [each.text for each in plan.notices])
            planned.check()
            if not plan.changes:
                return f"nothing to change at revision {plan.revision}"
            self._revision = self._commit(planned)
        planned.record(self._store, log.warning, is_applied=True)
        return f"{plan.counts()}, revision {self._revision}"

    def _commit(self, planned: SourcePlan) -> int:
        transport, retry, progress = self._store.transport, self._retry, self._log_progress
        if revision := write_previewed(transport, planned.preview, retry, progress):
            return revision
        request = planned.commit_request()
        return run_change(transport, request, retry=retry, progress=progress).revision

    def _log_progress(self, done: int, total: int) -> None:
        if not done:
            advice = undo_advice(Client.of(self._store.transport), self._prefix)
            log.warning("using %d transactions; %s", total, advice)

    def _log_notices(self, state: State, notices: list[str]) -> None:
        """Log a state's notices, unless an earlier attempt to apply it did."""
        if (state.token, notices) != self._notices:
            self._notices = state.token, notices
            for notice in notices:
                log.warning("%s: %s", state.name, notice)

    def _check_cluster(self) -> None:
        """Make a linearizable read, and forget the applied state if the cluster was replaced."""
        header = self._retry(lambda: read_header(self._store, self._prefix))
        is_same = header.cluster_id == self._cluster_id and header.revision >= self._revision
        if self._applied is not None and not is_same:
            log.warning(
                "the cluster was replaced or restored (ID %x at revision %d, was %x at %d): "
                "applying again",
                *(header.cluster_id, header.revision, self._cluster_id, self._revision),
            )
            self._applied = None
            self._last_error = ""
        self._cluster_id, self._revision = header.cluster_id, header.revision

    def _retry[T](self, call: Callable[[], T]) -> T:
        """Retry a call until the store responds, and log when the outage begins and ends."""
        result = with_retries(call, on_wait=self._stall, pause=self._pause, seconds=math.inf)
        if self._is_stalled:
            self._is_stalled = False
            log.info("resumed: the store is available again")
        return result

    def _stall(self, reason: str) -> None:
        if not self._is_stalled:
            self._is_stalled = True
            log.warning("%s; nothing is applied until the store is available", reason)

    def _log_error(self, name: str, error: Exception) -> None:
        """Log an error, unless it repeats the previous one."""
        message = describe_error(error)
        if message != self._last_error:
            self._last_error = message
            log.error("%s: not applied: %s", name, message)

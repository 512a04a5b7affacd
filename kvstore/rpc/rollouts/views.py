"""Configuration views: the values that an instance should run with, as a long poll."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final, Generic, TypeVar

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.rpc.context import CallContext
from kvstore.rpc.rollouts.access import SystemAccess
from kvstore.rpc.rollouts.records import StoredRollout, instance_id, report_key
from kvstore.rpc.rollouts.snapshot import ActiveRollout, FindViolations, Snapshot, Tripwire, Values
from kvstore.rpc.waiter import CancellableWait, Tasks
from kvstore.rpc.watch import WatchHandlers
from kvstore.watch.hub import WatchHub

WAIT_MS_MAX: Final = 600_000
IDLE_SECONDS: Final = 60.0
"""How long a snapshot outlives its last poll. A new one makes every instance report again."""
SNAPSHOTS_MAX: Final = 5_000
"""Each snapshot uses a watch stream, so this leaves half of the default limit to clients."""

T = TypeVar("T")


class SharedResult(Generic[T]):
    """Work that runs once, and whose result or error any number of calls wait for."""

    def __init__(self, tasks: Tasks, work: Coroutine[Any, Any, T]) -> None:
        self._future: asyncio.Future[T | KvError] = asyncio.get_running_loop().create_future()
        tasks.start(work, self._future.set_result)

    async def get(self) -> T:
        """Wait for the result, or raise the ``KvError``."""
        future = self._future
        result = future.result() if future.done() else await asyncio.shield(future)
        if isinstance(result, KvError):
            raise result
        return result


class SharedView:
    """A snapshot and the polls that wait for it to become outdated.

    Raises:
        KvError: The member has too many watch streams.
    """

    def __init__(self, views: "ConfigViews", hub: WatchHub, prefixes: tuple[bytes, ...]) -> None:
        self._views = views
        self._prefixes = prefixes
        self._values: dict[tuple[str, ...], SharedResult[Values]] = {}
        self._policy_revision = 0
        self._loop = views.access.backend.loop
        self.waits: dict[CancellableWait, None] = {}
        self.used_at = self._loop.time()
        self.snapshot = Snapshot(views.access, prefixes)
        self.tripwire = Tripwire(views.access, hub, prefixes, self._outdated)
        self._timer = self._loop.call_later(IDLE_SECONDS, self._expire)
        self.loaded = SharedResult(views.tasks, self._load())

    async def _load(self) -> None:
        try:
            await self.snapshot.load(self.tripwire)
        except BaseException:
            self.tripwire.trip()
            raise
        for stored in self.snapshot.conflicted:
            self._views.on_conflict(stored)

    async def values(self, rollouts: list[ActiveRollout]) -> Values:
        """Return the values for the canaries of some rollouts, computing them only once."""
        policy_revision = self._views.access.backend.machine.policies.revision
        if policy_revision != self._policy_revision:
            self._policy_revision = policy_revision
            self._values.clear()
        ids = tuple(rollout.id for rollout in rollouts)
        if ids not in self._values:
            work = self.snapshot.values(rollouts, self._views.find_violations)
            self._values[ids] = SharedResult(self._views.tasks, work)
        try:
            return await self._values[ids].get()
        except KvError:
            self.tripwire.trip()
            raise

    def _expire(self) -> None:
        if self.waits or self._loop.time() - self.used_at < IDLE_SECONDS:
            self._timer = self._loop.call_later(IDLE_SECONDS, self._expire)
        else:
            self.tripwire.trip()

    def _outdated(self) -> None:
        self._timer.cancel()
        self._views.forget(self._prefixes)
        for wait in self.waits:
            wait.wakeup.set()


class ConfigViews:
    """Serves views. Instances with the same prefixes share one read and one watch.

    Args:
        find_violations: Checks the rules that span keys.
        on_conflict: Called for a rollout that a conflicting write has ended.
    """

    def __init__(
        self,
        access: SystemAccess,
        hub: WatchHub,
        watch: WatchHandlers,
        tasks: Tasks,
        find_violations: FindViolations,
        on_conflict: Callable[[StoredRollout], None],
    ) -> None:
        self.access = access
        self.tasks = tasks
        self.find_violations = find_violations
        self.on_conflict = on_conflict
        self._hub = hub
        self._watch = watch
        self._shared: dict[tuple[bytes, ...], SharedView] = {}
        self._closed = False

    def forget(self, prefixes: tuple[bytes, ...]) -> None:
        """Drop an outdated snapshot."""
        del self._shared[prefixes]

    def close(self) -> None:
        """Drop all snapshots, and create no more."""
        self._closed = True
        for shared in list(self._shared.values()):
            shared.tripwire.trip()

    async def view(
        self, request: t.ConfigViewRequest, caller: CallContext, wait: CancellableWait
    ) -> t.ConfigViewResponse:
        """Return an instance's view, first waiting for a newer one if it has the current one."""
        reporter = checked(request.reporter)
        if not 0 <= request.wait_ms <= WAIT_MS_MAX:
            raise KvError(Code.INVALID_ARGUMENT, f"wait_ms must be 0 to {WAIT_MS_MAX}")
        user = (await self.access.admit_current(request, caller)).name
        shared = await self._current(reporter.prefixes)
        response = await self._respond(shared, request, reporter, user)
        is_known = response.unchanged or not request.digest
        if request.wait_ms and is_known and response.revision == request.revision:
            seconds = min(request.wait_ms / 1000, caller.timeout_seconds or WAIT_MS_MAX)
            if not await self._wait(shared, wait, seconds):
                # "Nothing has changed" must be as fresh as any other read.
                await self.access.admit_current(request, caller)
            shared = await self._current(reporter.prefixes)
            response = await self._respond(shared, request, reporter, user)
        # Permissions may have been revoked during the wait.
        await self.access.admit(request, caller)
        return response

    async def secrets(self, prefixes: list[bytes]) -> list[bytes]:
        """Return the secret values and candidates under some prefixes."""
        shared = await self._current(prefixes)
        rollouts = shared.snapshot.rollouts
        variants = [await shared.values(each) for each in ([[], rollouts] if rollouts else [[]])]
        layers = (layer for values in variants for layer in values.layers)
        return list({item.value: 0 for layer in layers for item in layer.items if item.secret})

    async def _current(self, prefixes: list[bytes]) -> SharedView:
        """Return a loaded snapshot that includes every change applied before this call."""
        key = tuple(prefixes)
        shared = self._shared.get(key)
        if shared is None or shared.tripwire.has_tripped():
            self._make_room()
            shared = self._shared[key] = SharedView(self, self._hub, key)
        shared.used_at = self.access.backend.loop.time()
        await shared.loaded.get()
        return shared

    def _make_room(self) -> None:
        if self._closed:
            raise ErrorKind.STOPPED.error()
        if len(self._shared) >= SNAPSHOTS_MAX:
            idle = next((each for each in self._shared.values() if not each.waits), None)
            if idle is None:
                error = ErrorKind.TOO_MANY_REQUESTS.error()
                error.hint = f"a member serves at most {SNAPSHOTS_MAX} different lists of prefixes"
                raise error
            idle.tripwire.trip()

    async def _respond(
        self, shared: SharedView, request: t.ConfigViewRequest, reporter: t.Reporter, user: str
    ) -> t.ConfigViewResponse:
        snapshot = shared.snapshot
        rollouts = []
        if snapshot.rollouts and reporter.name:
            instance = instance_id(report_key(user, reporter), reporter.session)
            rollouts = [each for each in snapshot.rollouts if instance in each.canaries]
        values = await shared.values(rollouts)
        # Another member may have read the same state at a later revision.
        is_newer = snapshot.revision < request.revision <= self.access.store.revision
        is_same = values.digest == request.digest
        return t.ConfigViewResponse(
            self.access.backend.header(),
            request.revision if is_newer and (is_same or not request.digest) else snapshot.revision,
            values.digest,
            ",".join(rollout.id for rollout in rollouts),
            is_same,
            [] if is_same else values.layers,
            [] if is_same else values.violations,
        )

    async def _wait(self, shared: SharedView, wait: CancellableWait, seconds: float) -> bool:
        """Wait until a snapshot is outdated, and return whether that happened in time."""
        loop = self.access.backend.loop
        timer = loop.call_later(seconds, wait.wakeup.set)
        unsubscribe = self._watch.when_leaderless(wait.end)
        shared.waits[wait] = None
        try:
            if not shared.tripwire.has_tripped():
                await wait.wakeup.wait()
        finally:
            del shared.waits[wait]
            shared.used_at = loop.time()
            unsubscribe()
            timer.cancel()
        wait.check()
        return shared.tripwire.has_tripped()


def checked(reporter: t.Reporter | None) -> t.Reporter:
    """Return a request's reporter.

    Raises:
        KvError: It is invalid.
    """
    reporter = reporter or t.Reporter()
    if problem := reporter.problem():
        raise KvError(Code.INVALID_ARGUMENT, problem)
    return reporter

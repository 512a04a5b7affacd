"""Configuration views: the values that instances should run with, shared by their polls."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, Protocol

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.sliced_task import deliver
from kvstore.member.rpc.context import Reply
from kvstore.member.rpc.document_reads.snapshot import (
    ActiveRollout,
    FindViolations,
    Snapshot,
    Tripwire,
    Values,
)
from kvstore.member.rpc.prefix_reads import policies_of
from kvstore.member.rpc.records.rollouts import StoredRollout
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.member.rpc.watch import WatchHandlers
from kvstore.store.watch.hub import WatchHub

IDLE_SECONDS: Final = 60.0
"""How long a snapshot outlives its last poll. A new one makes every instance report again."""
REFRESH_IDLE_SECONDS: Final = 1.0
"""The same for an agent's refresh, which would otherwise hold a watch stream permanently."""
SNAPSHOTS_MAX: Final = 5_000
"""Each snapshot uses a watch stream, so this leaves half of the default limit to clients."""
REPLACING_MAX: Final = 64
"""The snapshots that are replaced together after a shared change.

This keeps the queues short for a poll whose wait ends in the meantime, and which must not time out.
"""


class Wait(Protocol):
    """A poll that waits for a snapshot to become outdated."""

    def wake(self, _: None, /) -> None:
        """Continue, unless the wait has already ended."""

    def end(self, error: KvError, /) -> None:
        """Fail the poll."""


class SharedResult[T]:
    """Work that runs once, and whose result or error any number of calls wait for."""

    result: T | KvError
    """Set once ``is_done``."""

    def __init__(self, tasks: Tasks, work: Coroutine[Any, Any, T]) -> None:
        self.is_done = False
        self._replies: list[Reply[T]] = []
        self._deliveries = tasks.deliveries
        tasks.start(work, self._on_done)

    def then(self, reply: Reply[T]) -> None:
        """Reply with the result, now or when it is ready."""
        if self.is_done:
            reply(self.result)
        else:
            self._replies.append(reply)

    def _on_done(self, result: T | KvError) -> None:
        self.is_done, self.result = True, result
        replies, self._replies = self._replies, []
        # The caller that started the work has already had its turn, and is often the only one.
        for reply in replies[:1]:
            deliver(reply, result)
        # Unlike the polls that are yet to be woken, these may be past the end of their wait.
        self._deliveries.deliver([(reply, result) for reply in replies[1:]], is_urgent=True)


class SharedView:
    """A snapshot and the polls that wait for it to become outdated.

    Raises:
        KvError: The member has too many watch streams.
    """

    def __init__(self, views: ConfigViews, hub: WatchHub, prefixes: tuple[bytes, ...]) -> None:
        self._views = views
        self._prefixes = prefixes
        self._values: dict[tuple[str, ...], SharedResult[Values]] = {}
        self._policy_revision = 0
        self._policies: list[t.Policy] | None = []
        """The policies that the values depend on, or None if they changed during the work."""
        self._loop = views.access.backend.loop
        self.waits: dict[Wait, None] = {}
        self._expires_at = 0.0
        self.snapshot = Snapshot(views.access, prefixes)
        self.tripwire = Tripwire(views.access, hub, prefixes, self._outdated)
        self._timer = self._loop.call_later(REFRESH_IDLE_SECONDS, self._expire)
        self.loaded = SharedResult(views.tasks, self._load())

    async def _load(self) -> None:
        try:
            await self.snapshot.load(self.tripwire)
        except BaseException:
            self.tripwire.trip()
            raise
        for stored in self.snapshot.conflicted:
            self._views.on_conflict(stored)

    def values(self, rollouts: list[ActiveRollout]) -> SharedResult[Values]:
        """Return the values for the canaries of some rollouts, computing them only once."""
        policy_revision = self._views.access.backend.machine.policies.revision
        if policy_revision != self._policy_revision:
            policies = self._current_policies()
            if policies != self._policies or not all(it.is_done for it in self._values.values()):
                self._values.clear()
            self._policy_revision, self._policies = policy_revision, policies
        ids = tuple([rollout.id for rollout in rollouts])
        if ids not in self._values:
            work = self._compute(rollouts)
            self._values[ids] = SharedResult(self._views.tasks, work)
        return self._values[ids]

    @property
    def stable_digest(self) -> str:
        """The digest of the values without candidates, if they have been computed."""
        values = self._values.get(())
        if values is None or not values.is_done or isinstance(values.result, KvError):
            return ""
        return values.result.digest

    def _current_policies(self) -> list[t.Policy]:
        backend = self._views.access.backend
        # A schema's rules span all of its keys, including those outside the layers.
        spans = [each.prefix for each in policies_of(backend, self._prefixes, None) if each.schema]
        return policies_of(backend, (*self._prefixes, *spans), None)

    async def _compute(self, rollouts: list[ActiveRollout]) -> Values:
        try:
            values = await self.snapshot.values(rollouts, self._views.find_violations)
        except BaseException:
            self.tripwire.trip()
            raise
        if self._views.access.backend.machine.policies.revision != self._policy_revision:
            self._policies = None
        return values

    def keep(self, seconds: float = IDLE_SECONDS) -> None:
        """Keep the snapshot for at least some time from now, unless it becomes outdated."""
        self._expires_at = max(self._expires_at, self._loop.time() + seconds)

    def _expire(self) -> None:
        seconds = IDLE_SECONDS if self.waits else self._expires_at - self._loop.time()
        if seconds > 0 or not self.loaded.is_done:
            self._timer = self._loop.call_later(max(seconds, REFRESH_IDLE_SECONDS), self._expire)
        else:
            self.tripwire.trip()

    def _outdated(self) -> None:
        self._timer.cancel()
        self._views.forget(self._prefixes)
        if self.waits:
            self._loop.call_soon(self._views.replace, self._prefixes, list(self.waits))


class ConfigViews:
    """The snapshots in use. Instances with the same prefixes share one read and one watch.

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
        self.when_leaderless = watch.when_leaderless
        self._shared: dict[tuple[bytes, ...], SharedView] = {}
        self._closed = False
        self._replacing = asyncio.Semaphore(REPLACING_MAX)
        self._sweep_at = 0.0
        access.backend.view.on_tick(self._sweep)

    def _sweep(self, now: float) -> None:
        if now >= self._sweep_at:
            self._sweep_at = now + IDLE_SECONDS
            self.access.layers.cache.sweep({each for layers in self._shared for each in layers})

    def is_delivering(self) -> bool:
        """Return whether a change has yet to reach many waiting polls."""
        return self.tasks.deliveries.has_backlog or self._replacing.locked()

    def local_view(self, prefixes: list[bytes]) -> SharedView | None:
        """Return the snapshot of some prefixes if there is one. It may lag behind the cluster."""
        return self._shared.get(tuple(prefixes))

    def replace(self, prefixes: tuple[bytes, ...], waits: list[Wait]) -> None:
        """Load the successor of an outdated snapshot, and then wake the polls that waited.

        If that fails, each poll tries for itself, and reports the error.
        """

        def wake(done: Reply[None]) -> None:
            # The first poll starts to build the document, which the others then find ready.
            deliver(waits[0].wake, None)
            self.tasks.deliveries.deliver([*((it.wake, None) for it in waits[1:]), (done, None)])

        async def work() -> None:
            async with self._replacing:
                with suppress(KvError):
                    await self.access.outcome(self.current(list(prefixes)).loaded.then)
                await self.access.outcome(wake)

        self.tasks.start(work(), lambda _: None)

    def forget(self, prefixes: tuple[bytes, ...]) -> None:
        """Drop an outdated snapshot."""
        del self._shared[prefixes]

    def close(self) -> None:
        """Drop all snapshots, and create no more."""
        self._closed = True
        for shared in list(self._shared.values()):
            for wait in list(shared.waits):
                deliver(wait.end, ErrorKind.STOPPED.error())
            shared.tripwire.trip()

    async def secrets(self, prefixes: list[bytes]) -> list[bytes]:
        """Return the secret values and candidates under some prefixes."""
        shared = self.current(prefixes)
        await self.access.outcome(shared.loaded.then)
        rollouts = shared.snapshot.rollouts
        variants = [
            await self.access.outcome(shared.values(each).then)
            for each in ([[], rollouts] if rollouts else [[]])
        ]
        layers = (layer for values in variants for layer in values.layers)
        return t.secret_parts((it.value, it.secret) for layer in layers for it in layer.items)

    def current(self, prefixes: list[bytes], *, is_refresh: bool = False) -> SharedView:
        """Return a snapshot that includes every change applied so far. It may still be loading.

        Raises:
            KvError: There are too many snapshots, or the member is stopping.
        """
        key = tuple(prefixes)
        shared = self._shared.get(key)
        if shared is None or shared.tripwire.has_tripped():
            self._make_room()
            shared = self._shared[key] = SharedView(self, self._hub, key)
        shared.keep(REFRESH_IDLE_SECONDS if is_refresh else IDLE_SECONDS)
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


def checked(reporter: t.Reporter | None) -> t.Reporter:
    """Return a request's reporter.

    Raises:
        KvError: It is invalid.
    """
    reporter = reporter or t.Reporter()
    if problem := reporter.problem():
        raise KvError(Code.INVALID_ARGUMENT, problem)
    return reporter

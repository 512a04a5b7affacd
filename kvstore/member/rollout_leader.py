"""Drives the leader's rollouts, and rolls back a paused one whose canary fails."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

import kvstore.types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.node import Node
from kvstore.member.rpc.records.rollouts import (
    DRIVERS,
    ROLLOUTS,
    StoredRollout,
    logged_reason,
    rollout_in,
    text_of,
)
from kvstore.member.rpc.rollouts.control import RolloutControl
from kvstore.member.rpc.service import Service
from kvstore.store.mvcc.keyrange import prefix_end
lazy from kvstore.client import is_transient
lazy from kvstore.rollouts.api import POLL_SECONDS
lazy from kvstore.rollouts.driver import Driver, scope_of
lazy from kvstore.rollouts.machine.effects import Observation, RollBack
lazy from kvstore.rollouts.machine.findings import verdict_of
lazy from kvstore.rollouts.machine.state import Stage, State
lazy from kvstore.rollouts.machine.steps import step
lazy from kvstore.rollouts.messages import rollback_reason

log = logging.getLogger("kvstore.server")

RESTART_SECONDS: Final = 1.0
"""The pause before a driver that failed is replaced."""
GUARD_SECONDS: Final = 1.0
"""How often the canaries of a paused rollout are judged."""
IDLE_FACTOR: Final = 10
"""A driver pauses this many times longer than it took to list the instances, up to a limit."""
IDLE_SECONDS_MAX: Final = 5.0

_END: Final = prefix_end(ROLLOUTS)
_RESTARTS: Final = (ErrorKind.ROLLOUT_DRIVEN.label, ErrorKind.COMPACTED.label)


class LeaderRollouts:
    """Keeps one driver for each of the leader's rollouts, while this member leads.

    Without rollouts, it only counts their keys, at most once per tick.
    """

    def __init__(self, node: Node, service: Service) -> None:
        self._view = node.view
        self._control = service.handlers.rollouts.control
        self._access = service.handlers.rollouts.access
        self._tasks: dict[bytes, asyncio.Task[None]] = {}
        """The drivers by the keys of their records, and the scan under the empty key."""
        self._idle: dict[bytes, int] = {}
        """The mod revisions of the records that need no driver."""
        self._scanned = 0
        self._is_stopped = False
        node.view.on_tick(self._tick)
        node.view.on_role(lambda _: self._cancel())
        node.before_stop.append(self._stop)

    def _tick(self, _: float) -> None:
        store = self._view.machine.store
        if not self._view.leads or store.revision == self._scanned or b"" in self._tasks:
            return
        self._scanned = store.revision
        if store.count_keys(ROLLOUTS, _END):
            self._start(b"", self._scan)

    def _start(self, key: bytes, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if not self._is_stopped:
            self._tasks[key] = task = self._view.loop.create_task(work())
            task.add_done_callback(partial(self._on_done, key))

    def _on_done(self, key: bytes, task: asyncio.Task[None]) -> None:
        del self._tasks[key]
        error = None if task.cancelled() else task.exception()
        if key or error is not None or task.cancelled():
            self._scanned = 0
        if error is not None and not isinstance(error, KvError):
            log.error("internal error while driving a rollout", exc_info=error)

    def _cancel(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def _stop(self) -> None:
        self._is_stopped = True
        self._cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def _scan(self) -> None:
        known, self._idle = self._idle, {}
        for record in (await self._access.read(t.RangeRequest(ROLLOUTS, _END))).kvs:
            if record.key in self._tasks:
                continue
            is_known = known.get(record.key) == record.mod_revision
            stored = None if is_known else rollout_in(record, ROLLOUTS)
            if stored is not None and stored.rollout.is_for_leader:
                if not self._lacks_check(stored.rollout):
                    self._start(record.key, partial(self._drive, stored.rollout))
            elif stored is not None and stored.rollout.canaries and not stored.rollout.no_health:
                self._start(record.key, partial(self._guard, stored))
            else:
                self._idle[record.key] = record.mod_revision

    def _lacks_check(self, rollout: t.Rollout) -> bool:
        """Return whether the first canary would get a change whose check nobody can run."""
        is_attached = self._access.store.get(DRIVERS + rollout.prefix) is not None
        return rollout.has_check and not rollout.step and not is_attached

    async def _guard(self, stored: StoredRollout) -> None:
        """Judge a command's canaries while it is gone, until the rollout's record changes."""
        access = self._access
        rollout = replace(stored.rollout, time=access.store.time_of(stored.rollout.revision))
        api = _MemberApi(self._control, rollout)
        state: State | None = None
        while stored.is_current(access.store):
            await api.pause(GUARD_SECONDS)
            if access.store.get(DRIVERS + rollout.prefix) is not None:
                state = None
                continue
            state = state or State(rollout, stage=Stage.GUARDING)
            status = await api.status(scope_of(rollout))
            match step(state, Observation(rollout, status), api.clock()):
                case [RollBack(findings) as rollback]:
                    reason = f"{rollback_reason(rollback)}, while the rollout was paused"
                    await api.roll_back(reason, verdict_of(findings).value)

    async def _drive(self, rollout: t.Rollout) -> None:
        def say(line: str) -> None:
            log.info("rollout of %s: %s", text_of(rollout.prefix), line)

        api = _MemberApi(self._control, rollout)
        check = _AttachedCheck(self._control, rollout) if rollout.has_check else None
        try:
            ended = await Driver(api, rollout, check, say, say).drive()
        except KvError as error:
            if not is_transient(error) and error.kind not in _RESTARTS:
                # Nobody is watching, so a rollout must not stay on its canaries unnoticed.
                reason = f"the leader could not continue: {error.message}"
                with contextlib.suppress(KvError):
                    await api.roll_back(reason)
            await asyncio.sleep(RESTART_SECONDS)
        else:
            say(": ".join(filter(None, (ended.state_name.replace("_", " "), logged_reason(ended)))))


class _MemberApi:
    """A driver's calls inside the leader. They fail once someone else has changed the record."""

    def __init__(self, control: RolloutControl, rollout: t.Rollout) -> None:
        self._control = control
        self._rollout = rollout
        self._idle_seconds = 0.0

    def clock(self) -> float:
        return asyncio.get_running_loop().time()

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(max(seconds, self._idle_seconds))

    async def status(self, prefix: bytes, keys: Sequence[bytes] = ()) -> t.RolloutStatusResponse:
        began = self.clock()
        request = t.RolloutStatusRequest(prefix, list(keys))
        status = await self._control.leader_status(request)
        self._idle_seconds = min((self.clock() - began) * IDLE_FACTOR, IDLE_SECONDS_MAX)
        return status

    async def update(self, request: t.RolloutUpdateRequest) -> t.Rollout:
        rollout = await self._control.leader_update(request, self._rollout.revision)
        if rollout.in_progress and rollout.has_check != self._rollout.has_check:
            raise ErrorKind.ROLLOUT_DRIVEN.error()
        self._rollout = rollout
        return rollout

    async def roll_back(self, reason: str, verdict: str = "") -> None:
        prefix, action = self._rollout.prefix, t.RolloutAction.ROLL_BACK
        log.info("rollout of %s: %s", text_of(prefix), reason)
        await self.update(
            t.RolloutUpdateRequest(prefix, self._rollout.id, action, reason=reason, verdict=verdict)
        )


class _AttachedCheck:
    """Asks the attached command to run its check. If that fails, the command rolls back."""

    def __init__(self, control: RolloutControl, rollout: t.Rollout) -> None:
        self._control = control
        self._rollout = rollout
        self._run: asyncio.Task[None] | None = None

    def start(self, *_: object) -> None:
        self._run = asyncio.create_task(self._control.await_check(self._rollout, POLL_SECONDS))

    def poll(self) -> str | None:
        assert self._run is not None, "the check was not started"
        if not self._run.done():
            return None
        self._run.result()
        return ""

    def stop(self) -> None:
        if self._run is not None and not self._run.cancel() and not self._run.cancelled():
            self._run.exception()  # Otherwise asyncio logs an error that no longer matters.

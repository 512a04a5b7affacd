"""The background work that keeps an instance's report stored."""

import functools
import logging
import os
from collections import deque
from collections.abc import Sequence
from typing import Any, Final

import msgspec

import kvstore.types as t
from kvstore.client.lease import PAUSE_SECONDS, RENEWALS_PER_TTL
from kvstore.client.settings.config_view import is_unsupported
from kvstore.client.settings.turns import Turns
from kvstore.client.settings.workers import (
    ExitHooks,
    announce_instances,
    watch_terminations,
    worker_of,
)
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import is_transient
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.errors import KvError
from kvstore.types import calls

log = logging.getLogger("kvstore.client")

REMOVE_SECONDS: Final = 2.0
"""How long an exiting instance tries to remove its report, which expires anyway."""
CANARY_EXIT_SECONDS: Final = 8.0
"""A canary tries for as long as an election may take, because an expiry counts as a crash."""
FORK_SECONDS: Final = 0.25
"""How long a forked child waits before it reports. An ``exec`` would then look like a crash."""
TERMINATED_SECONDS: Final = 0.25
"""How long the last report of a terminated worker may be in flight. Its removal must follow it."""
TERMINATED_MAX: Final = 1024
"""How many terminated workers await the removal of their reports. Older reports expire."""

_SENDERS: Final[dict[ReportSender, int]] = {}
"""The open senders, and the ID of the process that each belongs to."""


class ReportSender:
    """Sends an instance's latest report, repeats it to renew its lease, and removes it on exit.

    The member owns the lease and grants a new one if needed, so an outage needs no recovery here.
    The reports also renew the client's registration; see ``Heartbeat``.
    """

    def __init__(
        self,
        transport: Failover[Any],
        reporter: t.Reporter,
        ttl: int,
        turns: Turns | None = None,
        service: str = "",
    ) -> None:
        self.transport = transport
        self.reporter = reporter
        self._ttl = ttl
        self._turns = turns
        self._report = t.ConfigReportRequest(reporter, ttl=ttl)
        self._service, self._unready = service, ""
        self._kept_files: list[str] = []
        self._file_access: t.FileAccess | None = None
        self._worker_access: list[t.FileAccess] = []
        self._terminated: deque[int] = deque(maxlen=TERMINATED_MAX)
        self._wakeup = transport.signal()
        self._finished = transport.signal()
        self._closed = False
        self._failure = ""
        self._logged: KvError | None = None
        self._renewal = t.RenewalResult()
        """The last response's result for the registration, or an empty one."""
        self._heartbeat = transport.heartbeat
        self._heartbeat.senders.append(self)
        if turns is not None:
            turns.attach(self._wakeup.set, transport.clock)
        _SENDERS[self] = os.getpid()
        self._announce()
        if isinstance(transport, Transport):
            _exit_hooks()
        self._stop = transport.start(self._run)

    def update(self, revision: int, rollout: str, error: str) -> None:
        """Replace the report, without waiting for it to be sent."""
        report = t.ConfigReportRequest(self.reporter, revision, rollout, error, self._ttl)
        if report != self._report:
            self._report = report
            self._wakeup.set()

    def describe(self, service: str, unready: str) -> None:
        """Replace the registration and the readiness, which every later report includes."""
        if (service, unready) != (self._service, self._unready):
            self._service, self._unready = service, unready
            self._wakeup.set()

    def describe_files(self, kept_files: list[str]) -> None:
        """Replace the deleted keys whose files remain, which every later report includes."""
        if kept_files != self._kept_files:
            self._kept_files = kept_files
            self._wakeup.set()

    def describe_access(
        self, file_access: t.FileAccess | None, worker_access: Sequence[t.FileAccess] = ()
    ) -> None:
        """Replace the program's access to its files, which every later report includes."""
        if (file_access, list(worker_access)) != (self._file_access, self._worker_access):
            self._file_access, self._worker_access = file_access, list(worker_access)
            self._wakeup.set()

    def begin_rollout(self) -> None:
        """Note that the program is about to get candidates, which caused no earlier failure."""
        if isinstance(self.transport, Transport):
            _exit_hooks().forget()

    def note_terminated(self, pid: int) -> None:
        """Report a planned exit for a worker that this process has terminated."""
        if self._heartbeat.may_be_worker:
            self._terminated.append(pid)
            self._wakeup.set()

    async def close(self, failure: str = "") -> None:
        """Stop reporting, and wait briefly until the report is removed.

        Args:
            failure: How the program crashed, or an empty string for a planned exit.
        """
        if _SENDERS.pop(self, None) != os.getpid():
            return
        self._announce()
        self._failure, self._closed = failure, True
        self._heartbeat.set_active(self, is_active=False)
        self._heartbeat.senders.remove(self)
        self._wakeup.set()
        try:
            await self._finished.wait(
                CANARY_EXIT_SECONDS if self._report.rollout else REMOVE_SECONDS
            )
        finally:
            self._stop()

    def _announce(self) -> None:
        if self._heartbeat.may_be_worker:
            announce_instances(sender.reporter for sender in _own_senders())

    async def _run(self, rest: Rest) -> None:
        del rest
        try:
            clock = self.transport.clock
            start = clock() + (FORK_SECONDS if self.reporter.main_name else 0)
            while not self._closed and (left := start - clock()) > 0:
                await self._wakeup.wait(left)
            sent = None
            while not self._closed:
                sent = self._report
                seconds = await self._send()
                if self._terminated:
                    renew_at = clock() + seconds
                    await self._remove_terminated(renew_at)
                    seconds = max(renew_at - clock(), 0)
                await self._wakeup.wait(seconds)
            # A worker may exit before its first result is sent, and so may every later worker.
            if sent is not None and self._report is not sent and self.reporter.main_session:
                await self._send()
            # Removing it here, rather than in ``close``, orders it after the last report.
            if sent is not None or self._failure:
                await self._remove()
            if self._terminated:
                await self._remove_terminated(clock() + REMOVE_SECONDS)
        finally:
            self._finished.set()

    async def _remove_terminated(self, deadline: float) -> None:
        """Remove the reports of terminated workers, whose expiry would count as a crash."""
        count = len(self._terminated)
        await self._finished.wait(TERMINATED_SECONDS)
        for _ in range(count):
            pid = self._terminated.popleft()
            removal = t.ConfigReportRequest(worker_of(self.reporter, pid), remove=True)
            try:
                await self.transport.invoke(calls.CONFIG_REPORT, removal, seconds=REMOVE_SECONDS)
            except KvError as error:
                if is_transient(error):
                    self._terminated.append(pid)
                    return
            if self.transport.clock() >= deadline:
                return

    async def _remove(self) -> None:
        """Remove the report. A canary retries even if no member accepts a connection."""
        removal = t.ConfigReportRequest(self.reporter, error=self._failure, remove=True)
        deadline = self.transport.clock() + CANARY_EXIT_SECONDS
        while (left := deadline - self.transport.clock()) > 0:
            try:
                await self._request(removal, min(left, REMOVE_SECONDS))
                return
            except KvError as error:
                if not (self._report.rollout and is_transient(error)):
                    return
            await self._wakeup.wait(self.transport.jitter(PAUSE_SECONDS))

    async def _send(self) -> float:
        """Send the report, and return the seconds until it must be sent again."""
        interval = self._ttl / RENEWALS_PER_TTL
        report = msgspec.structs.replace(self._report, reload=t.RELOAD_LIVE)
        report.service, report.unready = self._service, self._unready
        report.kept_files, report.file_access = self._kept_files, self._file_access
        report.worker_access = self._worker_access
        sent = self.transport.clock()
        try:
            response = await self._request_with_renewal(report)
        except KvError as error:
            if is_transient(error) and not is_unsupported(error):
                return min(self.transport.jitter(PAUSE_SECONDS), interval)
            self._heartbeat.set_active(self, is_active=False)
            if error != self._logged and not is_unsupported(error):
                log.warning("instance %s cannot report: %s", self.reporter.name, error)
            self._logged = error
            if not is_unsupported(error):
                return interval
            response = t.ConfigReportResponse()
        else:
            self._logged = None
            if self._renewal.ttl:
                interval = min(interval, self._renewal.ttl / RENEWALS_PER_TTL)
                interval -= min(self.transport.clock() - sent, interval / 2)
        if self._turns is None:
            return interval
        return min(self._turns.accept(report, response), interval)

    async def _request_with_renewal(self, report: t.ConfigReportRequest) -> t.ConfigReportResponse:
        """Send a report, and pass on the response's parts for the registration and the tracker."""
        transport = self.transport
        registration = self._heartbeat.registration_of(self)
        renewal = report.renewal = registration.renewal() if registration else None
        # A frozen member must leave time to try the others before the lease expires. Overloaded
        # ones get longer, because sending every report to all of them would keep them overloaded.
        factor = max(transport.slowness, 2 if self._renewal.overloaded else 1)
        seconds = self._ttl / 2 * (factor if len(transport.endpoints) > 1 else 1)
        sent = transport.clock()
        response = await self._request(report, seconds)
        transport.close_spare_connections()
        self._renewal = response.renewal or t.RenewalResult()
        can_renew = response.renewal if renewal else response.member_stamp
        self._heartbeat.set_active(self, is_active=bool(can_renew))
        if registration and renewal and response.renewal:
            registration.on_result(sent, renewal, response.renewal)
        if transport.tracker is not None:
            transport.tracker.note_members(response.member_stamp)
        return response

    async def _request(
        self, report: t.ConfigReportRequest, seconds: float
    ) -> t.ConfigReportResponse:
        if self._turns is not None:
            self._turns.fill(report)
        return await self.transport.invoke(calls.CONFIG_REPORT, report, seconds=seconds)


def sessions_in_use() -> list[str]:
    """Return the ``main_session`` of each open sender of this process."""
    return [sender.reporter.main_session for sender in _own_senders()]


def _own_senders() -> list[ReportSender]:
    return [sender for sender, pid in list(_SENDERS.items()) if pid == os.getpid()]


@functools.cache
def _exit_hooks() -> ExitHooks:
    watch_terminations(_note_terminated)
    return ExitHooks(_close_all)


def _note_terminated(pid: int) -> None:
    for sender in _own_senders():
        if isinstance(sender.transport, Transport):
            sender.note_terminated(pid)


def _close_all(failure: str) -> None:
    for sender in _own_senders():
        if isinstance(sender.transport, Transport):
            run(sender.close(failure))

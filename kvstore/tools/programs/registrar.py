"""The registration of a program that ``service register`` or ``run`` supervises."""

import contextlib
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from kvstore.client import Client
from kvstore.client.lowlevel import mark_background
from kvstore.errors import Code, KvError
from kvstore.shared.runtime import sd_notify
from kvstore.tools.common.retry import may_repeat, print_status
from kvstore.tools.errors import ArgumentError
from kvstore.tools.processes.readiness import Readiness
from kvstore.tools.programs.failure_report import FailureReport
from kvstore.tools.programs.program_registration import ProgramRegistration
from kvstore.tools.programs.registration import (
    advertised_urls,
    report_busy,
    without_ipv4_brackets,
    without_wildcard,
)
from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.types.service_instance import parse_instance

DEREGISTER_SECONDS: Final = 3.0
"""The time limit for deregistering if no member responds, in addition to the drain timeout."""
RETRY_SECONDS: Final = 1.0
ATTEMPT_REQUESTS_MAX: Final = 10
"""A generous bound on the requests and name lookups of one attempt to register."""


@dataclass
class _Period:
    """The time from one registration to its end. A thread that outlives it affects no other."""

    ended: threading.Event = field(default_factory=threading.Event)
    deregistered: threading.Event = field(default_factory=threading.Event)
    registration: ProgramRegistration | None = None
    error: KvError | None = None
    drain_seconds: float | None = None


class Registrar:
    """Registers and deregisters an instance, repeatedly, without waiting for an unavailable store.

    Args:
        ready_file: A file that exists from each registration until its end.
        notifies: Whether to tell systemd that the unit has started once it is registered.

    Raises:
        ArgumentError: The instance is invalid.
    """

    def __init__(
        self,
        client: Client,
        service: str,
        *,
        address: str,
        instance: str | None,
        ttl: int,
        drain_timeout: float,
        min_drain: float = 0.0,
        log: Callable[[str], None] = print_status,
        ready_file: Path | None = None,
        notifies: bool = True,
        **details: Any,
    ) -> None:
        self._transport = client.transport
        self.service = service
        self._address = without_ipv4_brackets(address)
        self._wildcard: tuple[str, str | None] | None = self._address, details["health"]
        """The address and the health check as given, until an attempt has replaced a wildcard."""
        self._options: dict[str, Any] = {"instance": instance, "ttl": ttl, "on_lost": self._warn}
        self._log = log
        self._ready_file = ready_file
        self._notifies = notifies
        self._details = details
        self._period: _Period | None = None
        self._latest: ProgramRegistration | None = None
        self._report: FailureReport | None = None
        self._min_drain_seconds = min_drain
        self.drain_seconds = max(drain_timeout, min_drain)
        self._is_resolved = False
        self.name = ""
        """``SERVICE/INSTANCE``, once the address is known."""
        try:
            with contextlib.suppress(KvError):  # Without a route, a wildcard is replaced later.
                self._replace_wildcard(list)  # The program must not wait for the member list.
                self._new_registration()
        except ValueError as error:
            raise ArgumentError(str(error)) from error
        # A killed predecessor may have left the file.
        self._mark(is_ready=False)

    @property
    def is_registered(self) -> bool:
        """Whether the store has accepted the current registration."""
        return self._period is not None and self._period.registration is not None

    @property
    def has_manual_drain(self) -> bool:
        """Whether ``service drain`` is in effect, so that the next registration is drained too."""
        return self._latest is not None and self._latest.has_manual_drain

    @property
    def error(self) -> KvError | None:
        """Why the last attempt to register failed, if the instance is not registered yet."""
        return None if self._period is None else self._period.error

    @property
    def rejection(self) -> str:
        """Why the store rejects the registration, or empty if it has not or is only unavailable."""
        error = self.error
        return "" if error is None or may_repeat(error) else self._describe(error)

    def tcp_url(self, option: str) -> str:
        """Return the URL that accepts connections once the program listens.

        Raises:
            ArgumentError: The address has no port, which ``option`` requires.
        """
        host, _, port = self._address.rpartition("//")[2].partition("/")[0].rpartition(":")
        host = host if self._is_resolved else "localhost"
        if not host or not port.isdecimal():
            message = f"{option} requires an address with a port, not {self._address!r}"
            raise ArgumentError(message)
        return f"tcp://{host}:{port}"

    def readiness(self, option: str) -> Readiness:
        """Return the instance's HTTP/1 health check, or else a check that its port is open.

        Raises:
            ArgumentError: The address has no port, which ``option`` requires.
        """
        url, details = self.tcp_url(option), self._details
        fields = {name: value for name, value in details.items() if value}
        scheme = "".join(self._address.rpartition("//")[:2])
        address = scheme + url.removeprefix("tcp://")
        if not self._is_resolved and "://" in fields.get("health", ""):
            fields["health"] = "/" + fields["health"].partition("://")[2].partition("/")[2]
        value = msgspec.json.encode(fields | {"address": address}).decode()
        instance = parse_instance(self.service, "", value)
        host, _, port = instance.address.rpartition(":")
        checked = f"{host}:{instance.check.port or port}"
        is_http2 = instance.protocol in ("h2c", "grpc") and checked == instance.address
        if not instance.health.startswith("/") or is_http2 or instance.health.endswith("/Check"):
            return Readiness(url)
        scheme = "https" if instance.tls_name else "http"
        return Readiness(f"{scheme}://{checked}{instance.health}", instance.check.host)

    def _mark(self, *, is_ready: bool) -> None:
        try:
            if self._ready_file is not None and is_ready:
                self._ready_file.touch()
            elif self._ready_file is not None:
                self._ready_file.unlink(missing_ok=True)
        except OSError as error:
            self._log(f"cannot update --ready-file: {error}")
        if is_ready and self._notifies:
            sd_notify.notify(sd_notify.READY)

    def register(self) -> None:
        """Register the instance in the background, and retry until that succeeds."""
        self._cancel_report()
        if self._period is None:
            self._period = _Period()
            threading.Thread(target=self._hold, args=(self._period,), daemon=True).start()

    def drain(self) -> None:
        """Wait until callers have stopped using the instance, and deregister it."""
        earliest = time.monotonic() + self._min_drain_seconds
        was_registered = self.is_registered
        self._end(self.drain_seconds)
        # A drain that failed may still have been written, or the lease may just have expired.
        if was_registered:
            time.sleep(max(earliest - time.monotonic(), 0))

    def deregister(self) -> None:
        """Deregister the instance without draining it, because its program has exited."""
        self._end(None)

    def fail(self, reason: str) -> None:
        """Deregister the instance if it is registered, and report why its program has failed.

        If that leaves the service without instances, it is shown as down, with the reason. Anyone
        who may read the service can see that, so it must contain no values and no program output.
        """
        deadline = time.monotonic() + DEREGISTER_SECONDS
        registration = self._period.registration if self._period else None
        lease = registration.id if registration else 0
        # Without a route to the store, the address is still a wildcard, and names no instance yet.
        key = SERVICES_TEXT + (self.name or f"{self.service}/unknown")
        self._cancel_report()
        self._report = FailureReport(self._transport, key, lease, reason, self._log)
        self.deregister()
        self._report.attempted.wait(max(deadline - time.monotonic(), 0))

    def _cancel_report(self) -> None:
        if self._report is not None:
            self._report.cancel()

    def _end(self, drain_seconds: float | None) -> None:
        period, self._period = self._period, None
        if period is None:
            return
        period.drain_seconds = drain_seconds
        period.ended.set()
        self._mark(is_ready=False)
        # Process supervisors kill programs that are slow to stop, so bound the wait.
        if period.error is None:
            period.deregistered.wait((drain_seconds or 0) + DEREGISTER_SECONDS)

    def _hold(self, period: _Period) -> None:
        mark_background()
        while not period.ended.is_set():
            try:
                self._settle_address()
                with self._new_registration() as registration:
                    if period.error is not None:
                        self._log(f"registered {registration.key}")
                        sd_notify.notify(sd_notify.CLEAR_STATUS)
                    if registration.has_manual_drain:
                        self._log(f"{self.name} stays drained until 'kvstore service drain --undo'")
                    period.error, period.registration = None, registration
                    self._mark(is_ready=not period.ended.is_set())
                    period.ended.wait()
                    self._leave(registration, period.drain_seconds)
            except KvError as error:
                self._failed(period, error)
            except ValueError as error:
                self._failed(period, KvError(Code.INVALID_ARGUMENT, str(error)))
        period.deregistered.set()

    def _failed(self, period: _Period, error: KvError) -> None:
        if period.error is None or period.error.code != error.code:
            self._log(f"cannot register the instance yet: {self._describe(error)}")
        period.error = error
        if may_repeat(error) and not period.ended.is_set():
            # The program may be serving, and a restart would not bring the store back.
            seconds = ATTEMPT_REQUESTS_MAX * (self._transport.timeout_seconds + RETRY_SECONDS)
            sd_notify.extend_start(seconds, "not registered yet: the store is unavailable")
        period.ended.wait(self._transport.jitter(RETRY_SECONDS))

    def _describe(self, error: KvError) -> str:
        if error.code != Code.PERMISSION_DENIED:
            return error.message
        return f"{error.message}; grant readwrite on the prefix services/{self.service}/"

    def _leave(self, registration: ProgramRegistration, seconds: float | None) -> None:
        if registration.lost:
            return
        registration.read_drain()
        # Even a drain that does not wait notifies a rollout that the stop is planned.
        if seconds is not None:
            try:
                pending = registration.leave(seconds, min_drain=self._min_drain_seconds)
                report_busy(pending if seconds else [])
                registration.read_drain()
            except KvError as error:
                self._log(f"the instance may still have requests in flight: {error.message}")

    def _replace_wildcard(self, list_urls: Callable[[], Sequence[str]]) -> None:
        if self._wildcard is not None:
            replaced = without_wildcard(self._transport, *self._wildcard, list_urls)
            self._address, self._details["health"] = replaced
            self._is_resolved = True

    def _settle_address(self) -> None:
        """Choose the address for all registrations, or raise ``KvError`` during an outage."""
        self._replace_wildcard(partial(advertised_urls, self._transport))
        if self._wildcard is not None and (given := self._wildcard[0]) != self._address:
            print_status(f"registering {self._address} in place of the wildcard address {given}")
        self._wildcard = None

    def _new_registration(self) -> ProgramRegistration:
        transport, details = self._transport, self._details
        given = self._options | {name: each for name, each in details.items() if each or each == 0}
        registration = ProgramRegistration(transport, self.service, self._address, **given)
        registration.has_manual_drain = self.has_manual_drain
        self._latest = registration
        self.name = registration.key.partition("/")[2]
        return registration

    def _warn(self) -> None:
        self._log(
            f"{self.service}: the registration may have expired; "
            "it will be restored when a member responds"
        )

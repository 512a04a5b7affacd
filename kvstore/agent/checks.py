"""Running health checks."""

import asyncio
import logging
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from kvstore.agent.definitions import CheckDefinition, CheckStatus
from kvstore.agent.instances import CheckState
from kvstore.agent.prober import Prober

log: Final = logging.getLogger("kvstore.agent")

INTERVAL_SECONDS_MIN: Final = 1.0
DEREGISTER_SECONDS_MIN: Final = 60.0
"""As in Consul. Checks begin critical, so a shorter time would remove a service as it starts."""
OUTPUT_CHARACTERS_MAX: Final = 4096


class Check:
    """A running check. ``on_change`` is called when its status changes.

    Attributes:
        state: The current status, with the output at its last change. Publishing every new output
            would write to the store on each heartbeat.
        output: The latest output.
        has_result: Whether the status is newer than the saved or initial one.
    """

    def __init__(
        self,
        definition: CheckDefinition,
        status: CheckStatus,
        output: str,
        prober: Prober,
        on_change: Callable[[], None],
    ) -> None:
        self.definition = definition
        self.output = output
        self.has_result = False
        self._prober = prober
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | asyncio.Task[None] | None = None
        self._enter(status)

    def _enter(self, status: CheckStatus) -> None:
        check = self.definition
        self._since = self._loop.time()
        self.state = CheckState(
            check.CheckID, check.Name, status, check.kind, self.output, check.Notes
        )

    @property
    def is_abandoned(self) -> bool:
        """Whether the check has been critical for long enough to deregister its service."""
        limit = self.definition.seconds("DeregisterCriticalServiceAfter")
        seconds = self._loop.time() - self._since if self.state.status == "critical" else 0
        return limit > 0 and seconds >= max(limit, DEREGISTER_SECONDS_MIN)

    def start(self) -> None:
        """Start probing, or restart the TTL."""
        self.stop()
        if self.definition.kind == "ttl":
            ttl = self.definition.seconds("TTL")
            self._timer = self._loop.call_later(ttl, self.update, "critical", "TTL expired")
        elif self.definition.kind != "maintenance":
            self._timer = asyncio.create_task(self._run())

    def stop(self) -> None:
        """Stop the check."""
        if self._timer is not None:
            self._timer.cancel()

    def update(self, status: CheckStatus, output: str) -> None:
        """Record a result."""
        self.output, self.has_result = output[:OUTPUT_CHARACTERS_MAX], True
        if status != self.state.status:
            log.info("check %r is %s: %s", self.state.id, status, self.output or "no output")
            self._enter(status)
            self._on_change()

    async def _run(self) -> None:
        check = self.definition
        successes = failures = 0
        while True:
            try:
                result = await self._prober.probe(check)
            except OSError as error:
                log.warning("cannot run check %r: %s", check.CheckID, error)
            else:
                fault = result.fault
                is_warning = bool(check.HTTP) and result.status == HTTPStatus.TOO_MANY_REQUESTS
                is_failure = bool(fault) and not is_warning
                successes, failures = (0, failures + 1) if is_failure else (successes + 1, 0)
                if successes >= max(check.SuccessBeforePassing, 1):
                    self.update("warning" if is_warning else "passing", fault)
                elif failures >= max(check.FailuresBeforeCritical, 1):
                    self.update("critical", fault)
                elif 0 < check.FailuresBeforeWarning <= failures and self.state.status == "passing":
                    self.update("warning", fault)
            await asyncio.sleep(max(check.seconds("Interval"), INTERVAL_SECONDS_MIN))

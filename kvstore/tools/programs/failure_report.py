"""The report that a service's program has failed, which keeps the service from looking retired."""

import threading
from collections.abc import Callable
from typing import Any, Final

from kvstore import types as t
from kvstore.client.lowlevel import Failover, is_unknown_call, run
from kvstore.errors import KvError
from kvstore.tools.common.retry import may_repeat
from kvstore.types import calls
from kvstore.types.service_drain import OUTAGE_SECONDS_MAX

RETRY_SECONDS: Final = 1.0


class FailureReport:
    """Sends one report in the background, and retries it during an outage.

    Args:
        key: The key of the instance.
        lease: The lease of its registration, or 0 if it was not registered.

    Attributes:
        attempted: Set once the first attempt has succeeded or failed.
    """

    def __init__(
        self,
        transport: Failover[Any],
        key: str,
        lease: int,
        reason: str,
        log: Callable[[str], None],
    ) -> None:
        self._transport = transport
        self._log = log
        # The name of a program need not be UTF-8.
        text = reason[: t.FAILURE_LENGTH_MAX].encode(errors="replace").decode()
        self._request = t.HealthReportRequest(key.encode(), lease, failing=True, failure=text)
        self._canceled = threading.Event()
        self.attempted = threading.Event()
        threading.Thread(target=self._send, daemon=True).start()

    def cancel(self) -> None:
        """Stop retrying, because the report is out of date."""
        self._canceled.set()

    def _send(self) -> None:
        transport = self._transport
        deadline = transport.clock() + OUTAGE_SECONDS_MAX
        while self._attempt() and transport.clock() < deadline:
            if self._canceled.wait(transport.jitter(RETRY_SECONDS)):
                return

    def _attempt(self) -> bool:
        """Send the report, and return whether to retry it."""
        try:
            run(self._transport.invoke(calls.HEALTH_REPORT, self._request))
        except KvError as error:
            if may_repeat(error):
                return True
            # etcd does not know the call.
            if not is_unknown_call(error):
                self._log(f"cannot report the failure of the instance: {error.message}")
        finally:
            self.attempted.set()
        return False

"""Reports on standard error when a long-running command loses and regains the cluster."""

import logging
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kvstore.client import Client, ClusterChangedError, UnreachableError
from kvstore.client.lowlevel import jittered
from kvstore.errors import KvError
from kvstore.tools.common import retry
from kvstore.tools.common.retry import may_repeat, print_status


class StatusReporter:
    """Prints one line when an outage begins, and one when it ends."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._is_waiting = False
        """Whether an outage has been reported, and its end has not."""
        self._has_connected = False
        """Whether any member has ever responded, after which ``retry`` waits out every outage."""

    def report(self, error: KvError | None) -> None:
        """Report an outage, or recovery if ``error`` is None. Used as an ``on_status`` callback."""
        if isinstance(error, ClusterChangedError):
            # This error is also raised, which ends the command.
            return
        if error is not None and not self._is_waiting:
            print_status(f"waiting: {error.message}")
        elif error is None and self._is_waiting:
            print_status("resumed: the cluster is available again")
        self._is_waiting = error is not None
        self._has_connected = self._has_connected or error is None

    def retry[T](self, call: Callable[[], T]) -> T:
        """Repeat a call until the cluster is available, and return its result.

        Raises:
            KvError: The call was rejected, or no endpoint has ever responded.
        """
        while True:
            try:
                result = call()
            except KvError as error:
                if not may_repeat(error):
                    raise
                if not self._has_connected and not self._any_member_responds():
                    # The endpoints may be mistyped, so waiting could last forever.
                    raise
                self._has_connected = True
                self.report(error)
                time.sleep(jittered(retry.RETRY_SECONDS))
            else:
                self.report(None)
                return result

    def _any_member_responds(self) -> bool:
        """Distinguish a leaderless cluster from wrong endpoints; calls time out in both cases."""
        try:
            self._client.status()
        except KvError as error:
            return not isinstance(error, UnreachableError)
        return True


@contextmanager
def client_log_on_stderr(handler: logging.Handler | None = None) -> Iterator[None]:
    """Print the client's log, which reports outages and recovery."""
    logger = logging.getLogger("kvstore.client")
    handler = handler or logging.StreamHandler(sys.stderr)
    previous_level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(previous_level)

"""Status reporting for watches and mirrors."""

import inspect
from collections.abc import Callable
from typing import Final
lazy import logging

from kvstore.client.transport.sync_bridge import run_callback
from kvstore.errors import KvError

IDLE_SECONDS: Final = 4.0
"""How long a watch may be silent before its member is checked."""

type OnStatus = Callable[[KvError | None], object]
"""Called with the error when a watch or mirror goes stale, and with None when it resumes."""


class FollowStatus:
    """The current status, reported once per transition.

    Args:
        subject: The name of the watch or mirror in log messages.
        on_status: Receives the transitions, which are then not logged unless ``always_log`` is set.
        always_log: Log transitions even if ``on_status`` is given.

    Attributes:
        error: The reason the cluster is not being followed, or None.
    """

    def __init__(
        self, subject: str, on_status: OnStatus | None = None, *, always_log: bool = False
    ) -> None:
        if inspect.iscoroutinefunction(on_status):
            raise TypeError("on_status must be a regular function, not a coroutine function")
        self._subject = subject
        self._on_status = on_status
        self._logs = always_log or on_status is None
        self.error: KvError | None = None

    def report(self, error: KvError | None) -> None:
        """Record the error that made the watch or mirror stale, or None if it is healthy."""
        previous, self.error = self.error, error
        if self._logs and error is not previous:
            log = logging.getLogger("kvstore.client")
            if error is not None and (previous is None or previous.code != error.code):
                log.warning("%s stopped following the cluster: %s", self._subject, error.message)
            elif error is None and previous is not None:
                log.info("%s resumed following the cluster", self._subject)
        if self._on_status is not None and (previous is None) != (error is None):
            run_callback(self._on_status, error)

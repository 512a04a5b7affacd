"""The loop of ``kvstore render``, which keeps a file as current as its program allows."""

import math
import random
import time
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from kvstore.client.models import quote_key
from kvstore.client.settings.config_cache import ConfigCache
from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.processes.signals import POLL_SECONDS
from kvstore.tools.programs.destination import ProgramDown, ReloadFailed
from kvstore.tools.programs.feed import Feed, Rejected, describe, log

RETRY_SECONDS_MIN: Final = 2.0
"""Also the constant pause while the program is stopped, since it will start with the old file."""
RETRY_SECONDS_MAX: Final = 300.0
"""Each retry of a bad file reloads the program twice, so retries become rare."""
SINGLE_INSTANCES_MAX: Final = 20
"""How many changed instances are tried one by one when they are rejected together."""

Instances = Mapping[bytes, bytes]


class Renderer:
    """Writes each view, and keeps the services current while it retries a rejected one.

    Args:
        name: The file's name in messages.
        feed: The source of changes, which also receives the results.
        key_layers: How many layers hold keys. The others hold instances.
        instances_of: Returns the instances of a view, by full key.
        write: Installs the keys of a view with some instances, and returns whether the file
            changed, or raises ``Rejected``.
        sleep: Waits, and returns False if this process is asked to exit.
        record: Keeps what the file was rendered from across a restart: the layers of keys, and
            then one layer of instances.
    """

    def __init__(
        self,
        name: str,
        feed: Feed,
        key_layers: int,
        instances_of: Callable[[ConfigView], Instances],
        write: Callable[[ConfigView, Instances], bool],
        sleep: Callable[[float], bool],
        record: ConfigCache | None,
    ) -> None:
        self._name = name
        self._feed = feed
        self._key_layers = key_layers
        self._instances_of = instances_of
        self._write = write
        self._sleep = sleep
        self._record = record
        self._view = self._good = ConfigView(0, ())
        self._stable: ConfigView | None = None
        """The view that was good before the rollout whose candidates are in the file."""
        self._installed: Instances = {}
        self._skipped: set[tuple[bytes, bytes]] = set()
        self._has_untried = False
        self._failure: Rejected | None = None
        self._pause_seconds = 0.0
        self._retry_at = math.inf

    def start(self, view: ConfigView, *, may_retry: Callable[[], bool]) -> None:
        """Write the first view.

        Raises:
            Rejected: The view cannot be used, and ``may_retry`` then returns False.
        """
        self._view = view
        try:
            self._apply()
        except Rejected as error:
            if not may_retry():
                raise
            self._feed.rejected(view, error.message)
            self._recover(error)

    def follow(self, splay_seconds: float, poll_statuses: Callable[[], bool] = bool) -> None:
        """Write each change, until this process is asked to exit.

        ``poll_statuses`` returns whether the instances have changed without a new view.
        """
        while self._sleep(POLL_SECONDS):
            has_ended = self._stable is not None and not self._feed.source.has_candidates
            if (view := self._feed.poll()) is not None:
                if self._sleep(random.Random().random() * splay_seconds):
                    self._change(self._feed.poll() or view)
            elif has_ended and not self.is_rollback(self._view):
                self._stable = None  # The rollout was committed.
            elif poll_statuses():
                self._change(self._view)
            elif time.monotonic() >= self._retry_at:
                if not self._has_untried:
                    self._skipped.clear()
                self._try(is_retry=True)

    def is_rollback(self, view: ConfigView) -> bool:
        """Return whether a view restores the keys that preceded a rollout's candidates."""
        stable, count = self._stable, self._key_layers
        return stable is not None and view.contents()[:count] == stable.contents()[:count]

    def _change(self, view: ConfigView) -> None:
        previous, self._view = self._view, view
        keys, previous_keys, good_keys = (
            each.contents()[: self._key_layers] for each in (view, previous, self._good)
        )
        if keys != previous_keys:
            self._pause_seconds = 0.0
        elif keys != good_keys and isinstance(self._failure, ReloadFailed):
            # These keys disturb the program, so only the timer tries them again.
            self._follow_services()
            self._feed.rejected(view, self._failure.message)
            return
        self._try(is_retry=False)

    def _try(self, *, is_retry: bool) -> None:
        try:
            self._apply()
        except Rejected as error:
            # The message of a retry may differ in a time or a file name, which is not news.
            if not is_retry or type(error) is not type(self._failure):
                self._feed.rejected(self._view, error.message)
            self._recover(error)

    def _recover(self, failure: Rejected) -> None:
        """Update the services if the program is running, and schedule a retry."""
        if not isinstance(failure, ProgramDown):
            self._follow_services()
        self._failure = failure
        seconds = 0 if isinstance(failure, ProgramDown) else 2 * self._pause_seconds
        self._pause_seconds = min(max(seconds, RETRY_SECONDS_MIN), RETRY_SECONDS_MAX)
        self._retry_at = time.monotonic() + self._pause_seconds

    def _apply(self) -> None:
        view = self._view
        instances = self._instances_of(view)
        if self._write(view, instances):
            log(f"rendered {self._name} from {describe(view)}")
        if view.rollout != self._good.rollout:
            self._stable = self._good if view.rollout else None
        self._good = view
        self._remember(instances)
        self._failure, self._pause_seconds, self._retry_at = None, 0.0, math.inf
        self._skipped.clear()
        self._feed.applied(view)

    def _follow_services(self) -> None:
        """Install the last good keys with as many of the current instances as are accepted."""
        if not self._good.layers and not self._recall():
            return
        current = self._instances_of(self._view)
        self._skipped.intersection_update(current.items())
        changed = [
            item
            for item in sorted(current.items())
            if self._installed.get(item[0]) != item[1] and item not in self._skipped
        ]

        def install(items: list[tuple[bytes, bytes]]) -> bool:
            kept = {key: value for key, value in self._installed.items() if key in current}
            return self._install(kept | dict(items))

        self._has_untried = False
        if install(changed) or not changed:
            return
        self._has_untried = len(changed) > SINGLE_INSTANCES_MAX
        install([])
        for item in changed[:SINGLE_INSTANCES_MAX]:
            if not self._sleep(0):
                return
            if len(changed) == 1 or not install([item]):
                log(f"skipping the rejected change to the instance {quote_key(item[0])}")
                self._skipped.add(item)

    def _install(self, instances: Instances) -> bool:
        try:
            # The same instances may have new statuses.
            if self._write(self._good, instances):
                log(
                    f"rendered {self._name} from the keys of {describe(self._good)} "
                    f"and the services of revision {self._view.revision}"
                )
        except Rejected:
            return False
        self._remember(instances)
        return True

    def _remember(self, instances: Instances) -> None:
        self._installed = instances
        if self._record is not None:
            layers = (*self._good.layers[: self._key_layers], dict(instances))
            # The record describes the file, so it includes a rollout's candidates.
            view = replace(self._good, layers=layers, rollout="", is_cached=False)
            self._record.save(view, view.revision)

    def _recall(self) -> bool:
        """Load what an earlier process rendered the file from, and return whether that is known."""
        saved = None if self._record is None else self._record.load()
        if saved is None or saved.view.cluster_id != self._view.cluster_id:
            return False
        self._good, self._installed = saved.view, saved.view.layers[-1]
        return True

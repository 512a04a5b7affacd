"""The configuration feed that ``run`` and ``render`` share."""

import contextlib
import logging
import os
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from kvstore.client import Client
from kvstore.client.lowlevel import run
from kvstore.client.settings.config_feed import BaseConfigFeed, ConfigView
from kvstore.client.settings.layers import describe_violations, is_folder_marker
from kvstore.client.settings.turns import Turns
from kvstore.tools.common.following import client_log_on_stderr
from kvstore.tools.common.retry import print_status, with_retries
from kvstore.tools.errors import ArgumentError, ToolError
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.types import REPORT_TTL_SECONDS
from kvstore.util.quoting import escape_bytes
lazy from kvstore.client.settings.definitions import DefinedService, resolve_service

START_SECONDS: Final = 60.0
"""How long to wait for a store that is still starting."""
REPORT_TTL_SECONDS_MAX: Final = 30
"""A dead instance's report delays rollouts until it expires, so it follows a TTL only this far."""


class Rejected(ToolError):
    """The values cannot be used. This ends the command at startup, and rejects a later change."""


class DiskFull(Rejected):
    """The values cannot be written now, but can be once there is space."""


class Feed:
    """A blocking configuration feed that prints each result it reports.

    Attributes:
        source: The feed, for its methods that do not block.
        turns: The instance's turns to restart. If it takes none, every request is granted.
        failure: How the program crashed, which is reported when the feed closes.
        first_view: The first view that was polled.
        last_view: The latest one.
        track_files: Receives the applied view, and returns the deleted keys whose files remain.
    """

    def __init__(self, source: BaseConfigFeed, turns: Turns | None) -> None:
        self.source = source
        self.turns = turns or Turns()
        self.failure = ""
        self.first_view: ConfigView | None = None
        self.last_view: ConfigView | None = None
        self.track_files: Callable[[ConfigView | None], Sequence[str]] | None = None

    def poll(self) -> ConfigView | None:
        """Return the newest view, or None if the values have not changed since the last call."""
        view = run(self.source.next(0))
        self.first_view, self.last_view = self.first_view or view, view or self.last_view
        self._report_files()
        return view

    def applied(self, view: ConfigView) -> None:
        """Report that a view is in effect."""
        self._report_files(view)  # A rollout may end as soon as it has the result.
        run(self.source.applied(view))

    def _report_files(self, applied: ConfigView | None = None) -> None:
        if self.track_files is not None:
            self.source.describe_files(self.track_files(applied or self.source.applied_view))

    def rejected(self, view: ConfigView, reason: str) -> None:
        """Report that a view cannot be used."""
        log(f"rejected {describe(view)}: {view.redact(reason)}")
        run(self.source.rejected(view, reason))


def log(message: str) -> None:
    """Print one line to standard error, marked so that it stands out from a child's output."""
    print_status(f"kvstore: {escape_bytes(message.encode(errors='backslashreplace'))}")


def wait_for_service(
    client: Client,
    name: str,
    host: str | None,
    wait_seconds: float = START_SECONDS,
    *,
    cache: str | os.PathLike[str] | None = None,
    on_wait: Callable[[str], None] = log,
) -> DefinedService:
    """Return a service's layers, once the cluster or the cache file provides them.

    Raises:
        KvError: The service has no definition, or it cannot be read.
    """
    with client_log_on_stderr(_LogHandler()):
        return with_retries(
            lambda: run(resolve_service(client.transport, name, host, cache or None)),
            on_wait=on_wait,
            seconds=wait_seconds,
        )


@contextlib.contextmanager
def open_feed(
    client: Client,
    prefixes: Sequence[bytes],
    instance: str | None,
    process: ChildProcess,
    wait_seconds: float = START_SECONDS,
    *,
    cache: str | os.PathLike[str] | None = None,
    on_wait: Callable[[str], None] = log,
    turns: Turns | None = None,
    service: str = "",
    is_optional: bool = False,
    format_name: str = "",
    with_rules: bool = False,
    defined: DefinedService | None = None,
    registration_ttl: int = 0,
) -> Iterator[Feed]:
    """Follow prefixes. The feed has a first view, unless ``is_optional`` and the cluster is down.

    This enters ``process`` between the first read and the first report. A signal thus ends the wait
    for the cluster immediately, and never leaves a report behind, which would count as a crash.

    One heartbeat renews both the report and the registration, so a longer ``registration_ttl``
    saves requests only if the report's TTL grows too.

    Raises:
        ArgumentError: A prefix or the instance name is invalid.
        Rejected: The block raised it; secret values are removed from its message.
        KvError: The keys cannot be read.
    """
    try:
        source = BaseConfigFeed(
            client.transport,
            prefixes,
            instance=instance,
            cache=cache,
            ttl=min(max(registration_ttl, REPORT_TTL_SECONDS), REPORT_TTL_SECONDS_MAX),
            turns=turns,
            service=service,
            format_name=format_name,
            with_rules=with_rules,
            defined=defined,
            # A command forks when it is a container's first process, but is still a whole instance.
            may_be_worker=False,
        )
    except ValueError as error:
        raise ArgumentError(str(error)) from error
    feed = Feed(source, turns)
    with client_log_on_stderr(_LogHandler()):
        with_retries(
            lambda: run(source.read_first(is_optional=is_optional)),
            on_wait=on_wait,
            seconds=wait_seconds,
        )
        try:
            with process:
                source.follow()
                yield feed
        except Rejected as error:
            message = error.message
            for view in filter(None, (feed.first_view, feed.last_view)):
                message = view.redact(message)
            raise Rejected(message) from None
        finally:
            run(source.close(feed.failure))


def merged_keys(view: ConfigView, layers: int | None = None) -> dict[bytes, bytes]:
    """Return the values of the first ``layers`` layers by relative key, in key order.

    Raises:
        Rejected: The values violate a policy.
    """
    if view.violations:
        raise Rejected(describe_violations(view))
    merged = {**layer for layer in view.layers[:layers]}
    return dict(sorted(item for item in merged.items() if not is_folder_marker(*item)))


def describe(view: ConfigView) -> str:
    """Name a view in a log message."""
    return f"revision {view.revision}" + (f" (rollout {view.rollout})" if view.rollout else "")


class _LogHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        log(record.getMessage())

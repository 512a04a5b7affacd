"""A feed of an instance's configuration, which reports whether each version was applied."""

import logging
import os
import threading
from collections.abc import Callable, Sequence
from typing import Any, Final
lazy import asyncio

import kvstore.types as t
from kvstore.client.models import quote_key
from kvstore.client.recipes.cache_thread import CacheThread
from kvstore.client.settings.config_reporter import ReportSender, sessions_in_use
from kvstore.client.settings.config_view import ConfigView, ViewReader
from kvstore.client.settings.turns import Turns
from kvstore.client.settings.workers import join_parent, join_program, new_session
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.order import PAUSE_SECONDS_MAX
from kvstore.client.transport.retry import is_access_denied, is_transient
from kvstore.client.transport.sync import Transport, detect_fork
from kvstore.client.transport.sync_bridge import AsyncIteratorBase, AsyncScope, forbids_threads
from kvstore.client.watch.status import FollowStatus, OnStatus
from kvstore.errors import Code, KvError
from kvstore.types.reports import KEPT_FILES_MAX
lazy from kvstore.client.settings.brief_read import read_briefly
lazy from kvstore.client.settings.config_cache import CachedView, ConfigCache, delete_if_revoked
lazy from kvstore.client.settings.definitions import DefinedService

log = logging.getLogger("kvstore.client")

__all__ = ["BaseConfigFeed", "ConfigFeed", "ConfigView"]

REREAD_SECONDS: Final = 0.05
"""The pause before a plain read, so that a proxy that rejects long polls causes no busy loop."""


class BaseConfigFeed:
    """The views of some prefixes, as they change. The coroutines work with either transport.

    Args:
        transport: The client's transport.
        prefixes: The layers, in order.
        instance: The name to report under, unique among running processes. Without one, the feed
            does not report and never gets a rollout's candidates.
        ttl: The seconds after which a dead instance's report disappears.
        on_status: Called with the error when the feed goes stale, and with None when it resumes.
        cache: A file that keeps the last accepted stable values. See ``open`` and ``fall_back``.
        turns: The turns of an instance that restarts for a change.
        service: The instance's registration, by which rollouts judge its health and traffic:
            ``SERVICE/INSTANCE``, or ``SERVICE`` if it is registered under the name ``instance``.
        format_name: The format of the document that the caller builds, if any. Reports name it,
            and views and the cache then include the ``rules``.
        with_rules: Include the ``rules`` even without a format, to notice new secrets.
        may_be_worker: Whether a forked process forms one instance with its parent's other children.
        defined: The service whose definition has these prefixes. The cache keeps it.

    Raises:
        ValueError: A prefix, the name or the TTL is invalid.
    """

    def __init__(
        self,
        transport: Failover[Any],
        prefixes: Sequence[Data],
        *,
        instance: str | None = None,
        ttl: int = t.REPORT_TTL_SECONDS,
        on_status: OnStatus | None = None,
        cache: str | os.PathLike[str] | None = None,
        turns: Turns | None = None,
        service: str = "",
        format_name: str = "",
        with_rules: bool = False,
        may_be_worker: bool = True,
        defined: DefinedService | None = None,
    ) -> None:
        self._reporter = t.Reporter([as_bytes("prefix", each) for each in prefixes], instance or "")
        if problem := self._reporter.problem():
            raise ValueError(problem)
        if instance == "":
            raise ValueError("an instance name must not be empty; pass None to not report")
        if type(ttl) is not int or not 1 <= ttl <= t.REPORT_TTL_SECONDS_MAX:
            raise ValueError(f"ttl must be 1 to {t.REPORT_TTL_SECONDS_MAX} seconds, got {ttl!r}")
        if service and instance is None:
            raise ValueError("service is part of an instance's reports; pass instance too")
        if problem := t.service_problem(service):
            raise ValueError(problem)
        self._transport = transport
        self._service = service
        self._may_be_worker = may_be_worker
        self._reporter.format = format_name
        self._with_rules = with_rules or bool(format_name)
        self._ttl = ttl
        self._turns = turns
        subject = f"the configuration in {', '.join(map(quote_key, self._reporter.prefixes))}"
        self._status = FollowStatus(subject, on_status, always_log=True)
        self._lock = threading.Lock()
        self._changed = transport.signal()
        self._reader: ViewReader | None = None
        self._sender: ReportSender | None = None
        self._stop: Callable[[], None] | None = None
        self._latest: ConfigView | None = None
        self._is_fresh = False
        """Whether this process has read ``_latest``, rather than inheriting or loading it."""
        self._returned: ConfigView | None = None
        self._verdict: tuple[ConfigView, str] | None = None
        """The view that the application last judged, and why it rejected it."""
        self._applied: ConfigView | None = None
        name, definition = (defined.name, defined.definition) if defined else ("", None)
        self._cache = (
            None if cache is None else ConfigCache(cache, self._reporter.prefixes, name, definition)
        )
        self._is_cache_default = self._cache is not None and self._cache.is_default
        self._cache_path = cache
        self._outage = defined.outage if defined else None
        self._cache_thread = CacheThread(cache)
        self._accepted: ConfigView | None = None
        """The view in effect, unless the application has rejected its values since."""
        self.closed = False

    @property
    def error(self) -> KvError | None:
        """The reason the views may be stale, or None while the feed is current."""
        detect_fork()
        return self._status.error

    @property
    def is_settled(self) -> bool:
        """Whether this process has read the cluster, and has judged the newest values."""
        verdict = self._verdict
        return self._is_fresh and verdict is not None and verdict[0].has_values_of(self._latest)

    @property
    def has_candidates(self) -> bool:
        """Whether this instance is a canary now."""
        return self._latest is not None and bool(self._latest.rollout)

    @property
    def applied_view(self) -> ConfigView | None:
        """The newest view with the applied values. It loses its ``rollout`` at the commit."""
        return self._applied

    def describe_files(self, kept_files: Sequence[str]) -> None:
        """Report the deleted keys whose files the program still has, the latest first."""
        if self._sender is not None:
            self._sender.describe_files(list(kept_files[:KEPT_FILES_MAX]))

    def describe_access(
        self, file_access: t.FileAccess | None, worker_access: Sequence[t.FileAccess] = ()
    ) -> None:
        """Report the access that the program and its workers have to its files."""
        if self._sender is not None:
            self._sender.describe_access(file_access, worker_access)

    def describe(self, service: str, unready: str = "") -> None:
        """Report the instance's registration, and why it is no longer ready, if so."""
        self._service = service
        if self._sender is not None:
            text = unready.encode(errors="backslashreplace").decode()
            self._sender.describe(service, self._applied.redact(text) if self._applied else text)

    async def open(self, *, is_optional: bool = False) -> None:
        """Call ``read_first``, and then ``follow``."""
        await self.read_first(is_optional=is_optional)
        self.follow()

    async def read_first(self, *, is_optional: bool = False) -> None:
        """Read the first view. This stores no report yet.

        If the cluster is unavailable and there are cached values, they are the first view, and
        ``error`` is set. The cluster's view follows them even if its values are the same.

        Args:
            is_optional: Also return without any view if the cluster is unavailable.

        Raises:
            KvError: Access is denied, or there is no first view.
        """
        if self._stop is not None or self.closed:
            raise RuntimeError("the feed was already opened; create a new one")
        if self._may_be_worker:
            join_program(self._reporter, sessions_in_use())
        reader = self._new_reader()
        cached = self._load()
        result: ConfigView | KvError
        if cached and self._outage:
            result = self._outage  # The read of the definition has already waited.
        elif cached or is_optional:
            result = await read_briefly(self._transport, reader.read)
        else:
            result = await reader.read()
        if isinstance(result, ConfigView):
            self._latest, self._is_fresh = result, True
        elif is_access_denied(result) or (self._is_cache_default and not is_transient(result)):
            delete_if_revoked(self._cache_path, result)
            raise result
        else:
            self._status.report(result)
            if cached is not None:
                log.warning("starting from the cached values in %s", cached.origin)
                self._latest = cached.view
            # The first reader may still be blocked.
            reader = self._new_reader()
        self._reader = reader

    def follow(self) -> None:
        """Start following the cluster and reporting, after ``read_first``."""
        assert self._reader is not None, "the feed has not been read"
        self._start(self._reader)
        self._transport.fork_handlers[self._after_fork] = None

    def fall_back(self, rejected: ConfigView) -> ConfigView | None:
        """Return the cached view to start from instead of a rejected first view, if any."""
        cached = None if rejected.is_cached or self._is_cache_default else self._load()
        if cached is None or _is_copy(cached.view, rejected):
            return None
        if cached.view.cluster_id != rejected.cluster_id:
            log.warning("ignoring the cache file %s: it is from another cluster", cached.origin)
            return None
        log.warning(
            "revision %d was rejected; starting from the cached values in %s",
            rejected.revision,
            cached.origin,
        )
        return cached.view

    def has_cached(self, view: ConfigView) -> bool:
        """Return whether the cache has a view's values, so the application has accepted them."""
        if view.is_cached:
            return True
        cached = None if self._is_cache_default else self._load()
        return cached is not None and _is_copy(cached.view, view)

    async def read_stable(self) -> ConfigView:
        """Read the values without candidates, for a worker that starts in a canary.

        Raises:
            KvError: No member could serve them.
        """
        anonymous = t.Reporter(self._reporter.prefixes)
        return await ViewReader(self._transport, anonymous, self._status).read()

    async def next(self, seconds: float | None = None) -> ConfigView | None:
        """Return the newest view once its values differ from the last one returned.

        Returns:
            The view, or None after ``close`` or after ``seconds``.
        """
        clock = self._transport.call_clock
        until = None if seconds is None else clock() + seconds
        while not self.closed:
            with self._lock:
                if self._latest is not None and not self._latest.has_values_of(self._returned):
                    previous, self._returned = self._returned, self._latest
                    is_new = self._latest.rollout not in ("", previous and previous.rollout)
                    if is_new and self._sender is not None:
                        self._sender.begin_rollout()
                    return self._returned
            left = None if until is None else until - clock()
            if left is not None and left <= 0:
                break
            await self._changed.wait(left)
        return None

    async def applied(self, view: ConfigView) -> None:
        """Report that the application now runs with a view. This does not wait for the cluster."""
        with self._lock:
            self._accepted = view
            self._applied = self._latest if view.has_values_of(self._latest) else view
        await self._save()
        self._judge(view, "")

    async def rejected(self, view: ConfigView, reason: str) -> None:
        """Report that the application cannot use a view. Secret values in the reason are masked."""
        if view.has_values_of(self._accepted):
            self._accepted = None
        secrets = view.masked_values() + (self._applied.masked_values() if self._applied else [])
        text = reason.encode(errors="backslashreplace").decode()
        text = t.redact(text, dict.fromkeys(secrets)).strip() or "no reason given"
        if self._applied is not None and self._applied.rollout and not view.rollout:
            # The last good values are ones that no rollout has committed.
            text = f"still runs the candidates of rollout {self._applied.rollout}: {text}"
        self._judge(view, text)

    async def close(self, failure: str = "") -> None:
        """Stop following the cluster, end a waiting ``next``, and remove the report.

        Args:
            failure: How the application crashed, or an empty string for a planned exit.
        """
        detect_fork()
        self.closed = True
        self._transport.fork_handlers.pop(self._after_fork, None)
        self._changed.set()
        if self._stop is not None:
            self._stop()
        if self._reader is not None:
            self._reader.close()
        sender, self._sender = self._sender, None
        if sender is not None:
            await sender.close(failure)

    def _new_reader(self) -> ViewReader:
        self._reporter.session = new_session(self._reporter, os.getpid())
        return ViewReader(
            self._transport, self._reporter, self._status, with_rules=self._with_rules
        )

    def _start(self, reader: ViewReader) -> None:
        self._reader = reader
        if forbids_threads():
            return
        if self._reporter.name:
            self._transport.heartbeat.may_be_worker = self._may_be_worker
            self._sender = ReportSender(
                self._transport, self._reporter, self._ttl, self._turns, self._service
            )
        self._stop = self._transport.start(self._follow)

    def _after_fork(self) -> None:
        """Continue as a worker, without touching the parent's connection or report."""
        self._lock = threading.Lock()
        self._cache_thread.reset()
        self._changed = self._transport.signal()
        self._is_fresh = False
        # A parent that does not follow the cluster may have older values than its workers saved.
        cached = self._cache.load() if self._cache and self._stop is None else None
        if cached and self._latest and cached.view.revision > self._latest.revision:
            self._latest = cached.view
        self._reader = self._sender = self._stop = None
        if not isinstance(self._transport, Transport):
            self.closed = True
            self._status.report(KvError(Code.CANCELED, "its event loop belongs to the parent"))
            return
        join_parent(self._reporter)
        self._start(self._new_reader())

    async def _follow(self, rest: Rest) -> None:
        reader = self._reader
        assert reader is not None, "the feed is not open"
        try:
            while await rest(0):
                try:
                    view = await (reader.wait() if reader.has_read else reader.read())
                    if view is None:
                        if not await rest(REREAD_SECONDS):
                            return
                        view = await reader.read()
                except KvError as error:
                    if not self.closed:
                        self._status.report(error)
                        delete_if_revoked(self._cache_path, error)
                    await rest(self._transport.jitter(PAUSE_SECONDS_MAX))
                else:
                    self._publish(view)
                    await self._save()
        finally:
            reader.disconnect()
            if not self.closed:
                self._status.report(KvError(Code.CANCELED, "its task or event loop has ended"))

    def _publish(self, view: ConfigView) -> None:
        with self._lock:
            self._latest, self._is_fresh = view, True
            if view.has_values_of(self._applied):
                self._applied = view
            self._report()
        self._status.report(None)
        self._changed.set()

    def _load(self) -> CachedView | None:
        """Return the cached view, unless there is none or its disk hangs."""
        loaded: list[CachedView | None] = [None]
        if (cache := self._cache) is not None:
            self._cache_thread.submit(lambda: loaded.append(cache.load()))
            self._cache_thread.wait(is_read=True)
        return loaded[-1]

    async def _save(self) -> None:
        """Cache the accepted values. Candidates qualify once a later view has them as stable."""
        if (cache := self._cache) is None or self._accepted is None:
            return

        def save() -> None:
            view, latest = self._accepted, self._latest
            if view is not None and latest is not None:
                cache.save(latest if view.has_values_of(latest) else view, latest.revision)

        self._cache_thread.submit(save)
        if isinstance(self._transport, Transport):
            self._cache_thread.wait()
        else:
            await asyncio.to_thread(self._cache_thread.wait)

    def _judge(self, view: ConfigView, error: str) -> None:
        if view.is_cached:
            # The cluster may have other values, so this must confirm nothing.
            return
        with self._lock:
            self._verdict = view, error
            self._report()

    def _report(self) -> None:
        """Send the verdict, for the newest revision that has the same values."""
        if self._verdict is None or self._sender is None:
            return
        view, error = self._verdict
        latest = self._latest
        # If other values were returned since, the application may be switching to them.
        if latest is not None and view.has_values_of(latest) and view.has_values_of(self._returned):
            view = latest
            self._verdict = view, error
        self._sender.update(view.revision, view.rollout, error)


def _is_copy(cached: ConfigView, view: ConfigView) -> bool:
    has_same_rules = view.rules in (None, cached.rules)
    return cached.contents() == view.contents() and has_same_rules and not view.violations


class ConfigFeed(BaseConfigFeed, AsyncScope, AsyncIteratorBase[ConfigView]):
    """A ``BaseConfigFeed`` for ``async with`` and ``async for``."""

    async def _begin(self) -> None:
        await self.open()

    async def _end(self, error: BaseException | None) -> None:
        del error
        await self.close()

    async def _next(self) -> ConfigView | None:
        return await self.next()

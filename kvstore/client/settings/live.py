"""A typed object that follows the cluster and keeps its last good value."""

import inspect
import logging
import os
import sys
import threading
import time
import traceback
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, Self

from kvstore.client.settings.config_feed import BaseConfigFeed, ConfigView
from kvstore.client.settings.definitions import DefinedService, resolve_service
from kvstore.client.settings.errors import SettingsError
from kvstore.client.settings.layers import Layers
from kvstore.client.settings.model import Model, describe_failure
from kvstore.client.settings.workers import failure_of
from kvstore.client.transport.background import as_caller
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.json_codec import Data
from kvstore.client.transport.sync import detect_fork
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope, forbids_threads, run
from kvstore.client.watch.status import OnStatus
from kvstore.errors import Code, KvError
from kvstore.types.definitions import DEFINITIONS

log: Final = logging.getLogger("kvstore.client")

CATCH_UP_SECONDS: Final = 1.0
"""How long after a fork a read waits for current values, since the parent's may be old."""
CATCH_UP_POLL_SECONDS: Final = 0.002


class BaseLiveSettings[T]:
    """The base class of live settings. ``Store.settings`` documents the arguments.

    Attributes:
        rejection: Why the newest values are not in effect, or None if they are.
    """

    def __init__(
        self,
        transport: Failover[Any],
        model: type[T],
        prefixes: Sequence[Data],
        *,
        instance: str | None,
        ttl: int,
        on_change: Callable[[T], object] | None,
        on_status: OnStatus | None,
        cache: str | os.PathLike[str] | None = None,
        service: str = "",
        optional: Sequence[Data] = (),
        host: str | None = None,
    ) -> None:
        self._transport = transport
        self._model = Model(model)
        self._resolve: Callable[[], Awaitable[DefinedService]] | None = None
        """Reads the definition, until the layers are known."""
        self._optional = optional
        if service and not prefixes:
            name = service.partition("/")[0]
            self._resolve = partial(resolve_service, transport, name, host, cache)
            # Until then, a feed that is never opened validates the other arguments.
            prefixes, optional = [DEFINITIONS], ()
            service = "" if instance is None and name == service else service
        elif host is not None:
            raise ValueError("host applies to a service's definition; pass service and no prefixes")
        self._new_feed = partial(
            BaseConfigFeed,
            transport,
            instance=instance,
            ttl=ttl,
            on_status=on_status,
            cache=cache,
            service=service,
        )
        self._layers = Layers(prefixes, optional)
        self._feed = self._new_feed(self._layers.prefixes)
        self._on_change = on_change
        self._good: tuple[T, bytes, ConfigView] | None = None
        """The value in effect, its JSON document and its view, which are replaced together."""
        self._pending: ConfigView | None = None
        self._stop: Callable[[], None] | None = None
        self._catch_up_until = 0.0
        self._follower_id = 0
        self.rejection: SettingsError | None = None

    @property
    def value(self) -> T:
        """The last good value. A change replaces it, so read it once for a consistent set."""
        detect_fork()
        if self._catch_up_until:
            self._catch_up()
        if self._good is None:
            raise RuntimeError("the settings are not loaded; enter them with 'async with'")
        return self._good[0]

    @property
    def revision(self) -> int:
        """The revision that ``value`` was read at."""
        return 0 if self._good is None else self._good[2].revision

    @property
    def is_cached(self) -> bool:
        """Whether ``value`` comes from the cache file instead of the cluster."""
        return self._good is not None and self._good[2].is_cached

    @property
    def error(self) -> KvError | None:
        """The reason the value may be stale, or None while the cluster is being followed."""
        detect_fork()
        if self._feed.closed:
            return self._feed.error or KvError(Code.CANCELED, "the settings are closed")
        return self._feed.error

    def __repr__(self) -> str:
        return f"<{type(self).__name__} at revision {self.revision}>"

    async def _begin(self) -> None:
        if self._stop is not None:
            return
        if self._resolve is not None and not self._feed.closed:
            defined = await self._resolve()
            self._layers = Layers.of(defined, self._optional)
            self._feed = self._new_feed(self._layers.prefixes, defined=defined)
            self._resolve = None
        await self._feed.open()
        try:
            await self._load()
        except BaseException:
            await self._feed.close()
            raise
        self._start()
        self._transport.fork_handlers[self._after_fork] = None

    async def _load(self) -> None:
        """Take the first value from the cluster, or else from the cache file.

        Raises:
            SettingsError: Neither has values that fit the model.
        """
        view = await self._feed.next()
        assert view is not None, "an open feed has a first view"
        reason = await self._apply(view)
        if self.rejection is not None and view.is_cached:
            log.error("cannot use the cached values: %s", self.rejection.message)
            # The cluster may only be slow.
            if newer := await self._feed.next(self._transport.timeout_seconds):
                view, reason = newer, await self._apply(newer)
        if (rejection := self.rejection) is None:
            return
        if view.rollout:
            # gunicorn shuts down if a worker fails to start.
            await self._apply(await self._feed.read_stable())
        if self._good is None and (cached := self._feed.fall_back(view)):
            await self._apply(cached)
            if self._good is None:
                log.error("cannot use the cached values: %s", self.rejection)
        if self._good is None:
            raise rejection
        self.rejection = rejection
        kind = "cached" if self.is_cached else "stable"
        log.error(
            "using the %s settings of revision %d; %s", kind, self.revision, rejection.message
        )
        await self._feed.rejected(view, reason)

    def _catch_up(self) -> None:
        if threading.get_ident() == self._follower_id:
            return
        while time.monotonic() < self._catch_up_until and not (self._feed.is_settled or self.error):
            time.sleep(CATCH_UP_POLL_SECONDS)
        self._catch_up_until = 0.0

    def _start(self) -> None:
        if not forbids_threads():
            self._stop = self._transport.start(self._follow)

    def _after_fork(self) -> None:
        """Restart the background thread, which does not survive a fork."""
        self._stop = None
        if not self._feed.closed:
            self._catch_up_until, self._follower_id = time.monotonic() + CATCH_UP_SECONDS, 0
            self._start()

    async def _end(self, error: BaseException | None) -> None:
        detect_fork()
        self._transport.fork_handlers.pop(self._after_fork, None)
        stop, self._stop = self._stop, None
        try:
            await self._feed.close(failure_of(error))
        finally:
            if stop is not None:
                stop()

    async def _follow(self, rest: Rest) -> None:
        del rest
        self._follower_id = threading.get_ident()
        try:
            # After a fork, the change that the parent was applying is still pending.
            while view := self._pending or await self._feed.next():
                self._pending = view
                await self._apply(view)
                self._pending = None
        finally:
            # If the callback raised SystemExit or was canceled, this instance must not look alive.
            # If another thread is closing the feed, that thread must wait for the report's removal.
            if not self._feed.closed:
                await self._feed.close(failure_of(sys.exception()))

    async def _apply(self, view: ConfigView) -> str:
        """Put a view into effect, or return why it is rejected."""
        views = [view] if self._good is None else [view, self._good[2]]
        in_callback = False
        try:
            self._layers.require(view)
            document = self._model.encode(view, self._layers.prefixes)
            if self._good is not None and document == self._good[1]:
                value = self._good[0]
            else:
                value = self._model.decode(document)
                if self._good is not None and self._on_change is not None:
                    in_callback = True
                    with as_caller():
                        await self._finish(self._on_change(value))
        except Exception as error:  # noqa: BLE001  # user code may raise anything
            reason = describe_failure(error, has_secrets=any(each.secrets for each in views))
            # The frames without the exception, whose message and causes may quote secrets.
            stack = traceback.format_tb(error.__traceback__)[1:] if in_callback else []
        else:
            self._good, self.rejection = (value, document, view), None
            await self._feed.applied(view)
            return ""
        for each in views:
            reason = each.redact(reason)
        reason = f"on_change failed: {reason}" if in_callback else reason
        self.rejection = SettingsError(view.revision, reason)
        if self._good is not None:
            details = "\n".join([self.rejection.message, "".join(stack)]).rstrip()
            log.error("keeping the settings of revision %d; %s", self.revision, details)
            await self._feed.rejected(view, reason)
        return reason

    async def _finish(self, result: object) -> None:
        """Wait for the result of ``on_change``."""
        if inspect.isawaitable(result):
            await result


class LiveSettings[T](BaseLiveSettings[T], BlockingScope):
    """Typed settings that a background thread keeps up to date.

    Create them with ``Store.settings``, and use them in a ``with`` block or call ``close``.
    """

    def opened(self) -> Self:
        """Load the value, start following the cluster, and return these settings."""
        if inspect.iscoroutinefunction(self._on_change):
            raise TypeError("on_change must not be a coroutine function; use aconnect() for it")
        run(self._begin())
        return self

    def close(self) -> None:
        """Stop following the cluster and remove the report. ``value`` stays readable."""
        run(self._end(None))

    async def _finish(self, result: object) -> None:
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("it returned a coroutine; use aconnect() for async callbacks")


class AsyncLiveSettings[T](BaseLiveSettings[T], AsyncScope):
    """The asyncio ``LiveSettings``. They are loaded on entering the ``async with`` block."""

"""A cache of issuers' published keys, refreshed in the background.

A token that no known key verifies triggers a refresh, because the issuer may have rotated its keys.
Any client can send such a token, so refreshes are rate-limited.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final

from kvstore.waiting import wait_done
lazy from kvstore.shared.issuers.issuer import Issuer
lazy from kvstore.shared.issuers.jwks import KeySet, UnusableKeySetError, read_key_set
lazy from kvstore.shared.issuers.key_source import (
    context_trusting,
    discovered_keys_url,
    is_discovery_url,
)

COOLDOWN_SECONDS: Final = 10.0
"""The minimum interval between fetches from one issuer."""

REFRESH_SECONDS: Final = 600.0
"""The interval of periodic refreshes, which detect withdrawn keys."""

RETRY_SECONDS: Final = 30.0
FETCH_SECONDS_MAX: Final = 10.0

_POLL_SECONDS: Final = 1.0

type Fetch = Callable[..., Awaitable[bytes]]
"""Fetches the body of a URL, or raises ``OSError``. For an issuer with its own CA, it also gets an
``SSLContext`` as ``context``.
"""


class IssuerKeys:
    """The keys of all issuers that have a JWKS URL.

    Attributes:
        published: The key sets, by issuer name.
        failures: The error of the last fetch, by issuer name.
    """

    def __init__(
        self,
        fetch: Fetch,
        clock: Callable[[], float],
        changed: Callable[[], None],
        logger: str = "kvstore.gateway",
    ) -> None:
        self._log = logging.getLogger(logger)
        self._fetch = fetch
        self._clock = clock
        self._changed = changed
        self._issuers: dict[str, Issuer] = {}
        self._tried: dict[str, float] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._refresh_task: asyncio.Task[None] | None = None
        self.published: dict[str, KeySet] = {}
        self.failures: dict[str, str] = {}

    def replace(self, issuers: Iterable[Issuer]) -> None:
        """Replace the issuers, discarding the keys of those whose source changed.

        The first issuer starts a background refresh task, which runs until ``close``.
        """
        before = self._issuers
        self._issuers = {issuer.name: issuer for issuer in issuers if issuer.keys_url}
        for name, issuer in before.items():
            now = self._issuers.get(name)
            if now is None or _source(now) != _source(issuer):
                self.published = {
                    other: keys for other, keys in self.published.items() if other != name
                }
                self.failures.pop(name, None)
                self._tried.pop(name, None)
                if name in self._running:
                    self._running.pop(name).cancel()
        if self._issuers and self._refresh_task is None:
            self._refresh_task = asyncio.create_task(self._refresh_forever())

    def close(self) -> None:
        """Stop fetching keys."""
        for task in (self._refresh_task, *self._running.values()):
            if task is not None:
                task.cancel()

    def can_refresh(self, name: str) -> bool:
        """Return whether ``refresh`` would wait for a fetch."""
        tried = self._tried.get(name)
        is_due = tried is None or self._clock() - tried >= COOLDOWN_SECONDS
        return name in self._issuers and (is_due or name in self._running)

    async def refresh(self, name: str) -> None:
        """Fetch an issuer's keys and wait for the result, unless a fetch was just attempted."""
        if not self.can_refresh(name):
            return
        task = self._running.get(name)
        if task is None:
            issuer = self._issuers[name]
            self._tried[name] = self._clock()
            task = self._running[name] = asyncio.create_task(self._refresh(issuer))
        # Requests share the fetch, so canceling one of them must not cancel it.
        await wait_done([task])

    async def refresh_due(self) -> None:
        """Refresh every issuer that is due."""
        now = self._clock()
        due = [
            name
            for name in self._issuers
            if name not in self._tried
            or now - self._tried[name]
            >= (RETRY_SECONDS if name in self.failures else REFRESH_SECONDS)
        ]
        await asyncio.gather(*map(self.refresh, due))

    async def _refresh_forever(self) -> None:
        while True:
            await self.refresh_due()
            await asyncio.sleep(_POLL_SECONDS)

    async def _refresh(self, issuer: Issuer) -> None:
        name = issuer.name
        try:
            async with asyncio.timeout(FETCH_SECONDS_MAX):
                data = await self._fetch_key_set(issuer)
            # Use a thread, because parsing the first key triggers a slow import.
            keys = await asyncio.to_thread(read_key_set, data)
        except (OSError, ValueError) as error:
            reason = str(error) or f"no response within {FETCH_SECONDS_MAX:.0f} s"
            if isinstance(error, UnusableKeySetError):
                self._publish(name, ())
            if self.failures.get(name) != reason:
                has_keys = self.published.get(name)
                kept = "the last keys stay in effect" if has_keys else "its tokens are rejected"
                self._log.warning(
                    "cannot load the keys of issuer %s from %s: %s; %s",
                    name,
                    issuer.keys_url,
                    reason,
                    kept,
                )
            self.failures[name] = reason
        else:
            self.failures.pop(name, None)
            self._publish(name, keys)
        finally:
            if self._running.get(name) is asyncio.current_task():
                del self._running[name]

    async def _fetch_key_set(self, issuer: Issuer) -> bytes:
        fetch = self._fetch
        if issuer.ca:
            fetch = partial(fetch, context=context_trusting(issuer.ca))
        data = await fetch(issuer.keys_url)
        if not is_discovery_url(issuer.keys_url):
            return data
        url = discovered_keys_url(data, issuer.issuer)
        try:
            return await fetch(url)
        except OSError as error:
            raise OSError(f"jwks_uri {url}: {error}") from error

    def _publish(self, name: str, keys: KeySet) -> None:
        if self.published.get(name) != keys:
            self._log.info("issuer %s now has %d keys", name, len(keys))
            self.published = {**self.published, name: keys}
            self._changed()


def _source(issuer: Issuer) -> tuple[str, str, str]:
    """Return the settings that fetched keys depend on."""
    return issuer.keys_url, issuer.ca, issuer.issuer if is_discovery_url(issuer.keys_url) else ""

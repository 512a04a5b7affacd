"""Keeps a long-running client's endpoints, TLS context and credentials up to date."""

import math
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Protocol
lazy import ssl

from kvstore.client.transport.order import jittered
from kvstore.client.transport.replacements import ListMembers, Replacements
from kvstore.client.transport.tls import TlsOption
from kvstore.client.transport.token import Login

FILES_SECONDS: Final = 1.0
"""How often a client that is in use looks for changed files."""
MEMBERS_SECONDS: Final = 6.0
"""How often, on average, it requests the member list."""
UNCHANGED_SECONDS: Final = 20.0
"""How long it does not, after a response has shown that the list is unchanged."""
FIRST_MEMBERS_SECONDS: Final = 2.0
"""A script that ends sooner never requests it."""


type _Context = ssl.SSLContext
"""An alias, so that reading the annotation does not load the module."""


class ConnectionSettings(NamedTuple):
    """The settings that can change while a client runs.

    Attributes:
        urls: The endpoints, each with its scheme.
        context: The loaded form of ``tls``, or None if no endpoint uses HTTPS.
        is_random: Whether endpoints are chosen at random, instead of in the listed order.
    """

    urls: tuple[str, ...]
    tls: TlsOption | None
    context: _Context | None
    login: Login | None
    is_random: bool


class SettingsSource(Protocol):
    """The origin of a client's settings."""

    settings: ConnectionSettings
    error: str
    """Why the last reload kept the previous settings, or an empty string."""

    def reload(self) -> None:
        """Replace ``settings`` if the files have changed. Unchanged parts stay the same objects."""


class ClusterTracker:
    """The configured settings, plus the members that replaced configured ones.

    It has no thread or connection of its own: the transports that share it call it as they send
    requests. It needs no lock, because each attribute is replaced whole, and work that two threads
    repeat has the same result.
    """

    def __init__(self, source: SettingsSource, clock: Callable[[], float] = time.monotonic) -> None:
        self._source = source
        self._clock = clock
        self._replacements = Replacements()
        self._configured = self._settings = source.settings
        self._learned: tuple[str, ...] = ()
        self._files_at = clock() + FILES_SECONDS
        self._members_at = clock() + FIRST_MEMBERS_SECONDS
        self._unchanged_until = -math.inf
        self._stamp = 0
        self._checked: tuple[int, tuple[str, ...]] = 0, ()
        """The member stamp and the configured endpoints when the last check began."""

    def note_members(self, stamp: int) -> None:
        """Suspend the member checks for as long as responses have the stamp of the last one."""
        self._stamp = stamp
        is_same = stamp and (stamp, self._configured.urls) == self._checked
        is_known = is_same and self._replacements.is_settled
        self._unchanged_until = self._clock() + UNCHANGED_SECONDS if is_known else -math.inf

    def settings(self, *, after_failure: bool = False) -> ConnectionSettings:
        """Return the settings to use now. The result is the same object until they change."""
        now = self._clock()
        if after_failure or now >= self._files_at:
            self._files_at = now + FILES_SECONDS
            self._source.reload()
            configured = self._source.settings
            if set(configured.urls).isdisjoint(self._settings.urls):
                # The new endpoints may belong to another cluster.
                self._replacements = Replacements()
            self._combine(configured)
        return self._settings

    def has_rejected_file(self) -> bool:
        """Reload the files if that is due, and return whether one could not be used."""
        self.settings()
        return bool(self._source.error)

    def _combine(self, configured: ConnectionSettings) -> None:
        learned = self._replacements.urls
        if configured is not self._configured or learned != self._learned:
            self._configured, self._learned = configured, learned
            is_secure = any(url.startswith("https://") for url in configured.urls)
            scheme = "https://" if is_secure else "http://"
            # The configured scheme may have changed since these were learned.
            added = [it for it in learned if it.startswith(scheme) and it not in configured.urls]
            self._settings = configured._replace(urls=(*configured.urls, *added))

    @property
    def needs_members(self) -> bool:
        """Whether a member check is due. A sole endpoint cannot report its own removal."""
        due = max(self._members_at, self._unchanged_until)
        return len(self._settings.urls) > 1 and self._clock() >= due

    def claim_member_check(self) -> bool:
        """Return whether the caller should now run ``check_members``. Other callers will not."""
        if not self.needs_members:
            return False
        self._members_at = self._clock() + jittered(MEMBERS_SECONDS)
        return True

    async def check_members(self, order: Sequence[str], list_members: ListMembers) -> None:
        """Look for replacements of removed members, asking the endpoints in this order."""
        self._checked = self._stamp, self._configured.urls
        await self._replacements.check(self._configured.urls, order, list_members)
        self._combine(self._configured)

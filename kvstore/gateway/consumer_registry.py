"""The current consumers and issuers, and the slow parts of authentication.

``ConsumerRegistry.identify`` is synchronous. When it returns pending work,
``ConsumerRegistry.complete`` checks the password in a thread or fetches the issuer's keys.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import msgspec

from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import AuthService, InvalidAuthService, scan_auth_services
from kvstore.routes.callers.authenticator import Authenticator, KeyRefresh, PendingAuth
from kvstore.routes.callers.consumer import Consumer, ConsumerDocument, read_consumer
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.callers.passwords import PasswordCache, PasswordCheck
from kvstore.routes.errors import GatewayError
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.issuers.issuer import Issuer
from kvstore.shared.issuers.jwks_cache import Fetch, IssuerKeys
from kvstore.types.prefixes import CONSUMERS, CONSUMERS_TEXT, ISSUERS, ISSUERS_TEXT
from kvstore.util.password_gate import WINDOW_SECONDS, PasswordGate
from kvstore.waiting import wait_done

CHECKS_MAX: Final = 64
"""The limit on queued password checks. One thread needs several seconds for this many."""

CHECKS_PER_NAME_MAX: Final = 8
"""The limit per username, so that a flood for one name leaves room for others."""

_ROUNDS_MAX: Final = 3
"""The maximum number of waits and checks. A check is repeated if a document changes during it."""


_BUSY: Final = GatewayError(
    503,
    "Too many pending password checks",
    "Try again in a second. API keys and tokens are not subject to this limit.",
)

log = logging.getLogger("kvstore.gateway")


class PasswordWait(msgspec.Struct, frozen=True, gc=False):
    """A password that must wait, because its address just sent another one for the same name."""

    address: bytes


class ConsumerRegistry:
    """The consumers and issuers of one worker.

    Attributes:
        consumers: The current authenticator, replaced on every change.
        problems: The errors of invalid documents, by key. Those documents admit nobody.
        invalid_auth_services: The readable parts of the invalid auth services.
    """

    def __init__(
        self, fetch: Fetch, clock: Callable[[], float], wall_clock: Callable[[], float]
    ) -> None:
        self._clock = clock
        self._wall_clock = wall_clock
        self._documents: dict[bytes, ConsumerDocument] = {}
        self._issuers: dict[bytes, Issuer | AuthService] = {}
        self._invalid: dict[bytes, bytes] = {}
        self._passwords = PasswordCache()
        self._gate = PasswordGate()
        self._checks: dict[PasswordCheck, asyncio.Task[None]] = {}
        self._thread = ThreadPoolExecutor(1, "passwords")
        self.keys = IssuerKeys(fetch, clock, self._rebuild)
        self.consumers = Authenticator()
        self.problems: dict[bytes, str] = {}
        self.invalid_auth_services: tuple[InvalidAuthService, ...] = ()

    @property
    def auth_services(self) -> dict[str, AuthService]:
        """The auth services in effect, by name."""
        return {each.name: each for each in self._issuers.values() if isinstance(each, AuthService)}

    def apply(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Apply changed documents.

        Args:
            changes: Values by key, or None for a deleted key. Keys outside ``gateway/consumers/``
                and ``gateway/issuers/`` are ignored.
        """
        consumers = [key for key in changes if key.startswith(CONSUMERS)]
        issuers = [key for key in changes if key.startswith(ISSUERS)]
        for key in consumers:
            self._apply_one(self._documents, read_consumer, CONSUMERS_TEXT, key, changes[key])
        for key in issuers:
            self._apply_one(self._issuers, read_issuer, ISSUERS_TEXT, key, changes[key])
            issuer = self._issuers.get(key)
            if isinstance(issuer, Issuer) and issuer.keys_problem:
                log.warning(
                    "issuer %s: %s; its tokens are rejected", issuer.name, issuer.keys_problem
                )
            if isinstance(issuer, Issuer) and issuer.void_reason:
                log.warning("issuer %s: %s", issuer.name, issuer.void_reason)
        if issuers:
            self.invalid_auth_services = scan_auth_services(
                value for key, value in self._invalid.items() if key.startswith(ISSUERS)
            )
        if not consumers and not issuers:
            return
        self.keys.replace([each for each in self._issuers.values() if isinstance(each, Issuer)])
        self._rebuild()

    def _apply_one[T](
        self,
        known: dict[bytes, T],
        read: Callable[[str, bytes], T],
        prefix: str,
        key: bytes,
        value: bytes | None,
    ) -> None:
        self.problems.pop(key, None)
        self._invalid.pop(key, None)
        # An invalid edit may have been meant to revoke a credential, so no old version stays.
        known.pop(key, None)
        if value is None:
            return
        try:
            known[key] = read(key.decode(errors="replace").removeprefix(prefix), value)
        except ConfigError as error:
            self.problems[key] = str(error)
            self._invalid[key] = value
            log.warning("%s", error)

    def identify(
        self,
        head: RequestHead,
        certificate_names: tuple[str, ...],
        address: bytes,
        now: float,
        *,
        is_open: bool = False,
        is_delegated: bool = False,
    ) -> Consumer | GatewayError | PendingAuth | PasswordWait | None:
        """Call ``Authenticator.identify``, unless its caches could help to guess a password."""
        check = None if is_open else self.consumers.password_check(head)
        # A client with an outdated password must not close the gate for those at its address.
        if (
            check is not None
            and self._passwords.get(check) is not False
            and not self._gate.admits((address, check.name), check.password, self._clock())
        ):
            return PasswordWait(address)
        return self.consumers.identify(
            head, certificate_names, now, is_open=is_open, is_delegated=is_delegated
        )

    async def complete(
        self,
        head: RequestHead,
        certificate_names: tuple[str, ...],
        pending: PendingAuth | PasswordWait,
        *,
        is_open: bool = False,
        is_delegated: bool = False,
    ) -> Consumer | GatewayError | None:
        """Complete the work that ``identify`` returned, and authenticate again."""
        for _ in range(_ROUNDS_MAX):
            if isinstance(pending, PasswordWait):
                await asyncio.sleep(WINDOW_SECONDS)
                now = self._wall_clock()
                result = self.identify(
                    head, certificate_names, pending.address, now, is_delegated=is_delegated
                )
            else:
                if isinstance(pending, KeyRefresh):
                    await self.keys.refresh(pending.issuer.name)
                elif not await self._check(pending):
                    return _BUSY
                now = self._wall_clock()
                result = self.consumers.identify(
                    head, certificate_names, now, is_open=is_open, is_delegated=is_delegated
                )
            if isinstance(result, KeyRefresh):
                return result.otherwise
            if not isinstance(result, PasswordCheck | PasswordWait):
                return result
            pending = result
        return _BUSY

    def close(self) -> None:
        """Stop the background work."""
        self.keys.close()
        self._thread.shutdown(wait=False, cancel_futures=True)

    def _rebuild(self) -> None:
        before = self.consumers.conflicts
        self.consumers = Authenticator(
            self._documents.values(),
            self._issuers.values(),
            self.keys.published,
            self._passwords,
            self._invalid,
        )
        for conflict in self.consumers.conflicts:
            if conflict not in before:
                log.warning("%s", conflict)

    async def _check(self, check: PasswordCheck) -> bool:
        """Check a password in the thread. Return False if the queue is full."""
        task = self._checks.get(check)
        if task is None:
            of_this_name = sum(other.name == check.name for other in self._checks)
            if len(self._checks) >= CHECKS_MAX or of_this_name >= CHECKS_PER_NAME_MAX:
                return False
            task = self._checks[check] = asyncio.create_task(self._run(check))
        # Clients open many connections concurrently, and all of them share one check.
        await wait_done([task])
        return True

    async def _run(self, check: PasswordCheck) -> None:
        try:
            is_valid = await asyncio.get_running_loop().run_in_executor(self._thread, check.run)
            self._passwords.put(check, is_valid)
        finally:
            del self._checks[check]

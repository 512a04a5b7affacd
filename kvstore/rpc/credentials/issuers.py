"""The verification of JWTs against the replicated issuers, with keys that each member fetches."""

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from kvstore.auth.identity import Identity
from kvstore.auth.service_accounts import subject_principal
from kvstore.errors import ErrorKind, KvError
from kvstore.issuers.issuer import Issuer
from kvstore.issuers.jwks_cache import IssuerKeys
from kvstore.issuers.jwt import InvalidTokenError, is_unverified, verify_token
from kvstore.issuers.trusted import matches, settings_of
from kvstore.node.status import NodeStatus
from kvstore.rpc.credentials.tokens import invalid
from kvstore.types import TrustedIssuer

log = logging.getLogger("kvstore.auth")

VERIFIED_MAX: Final = 20_000
"""The size of the verified-JWT cache, which is cleared when it is full."""
FETCH_WAIT_SECONDS_MAX: Final = 3.0
"""How long a request waits for an issuer's keys."""
WAITING_MAX: Final = 1000
"""The limit on requests waiting for keys; further ones get a retryable error."""


class KeysUnavailableError(KvError):
    """A JWT that cannot be verified until its issuer's keys have been fetched."""

    def __init__(self, issuer: str) -> None:
        kind = ErrorKind.ISSUER_KEYS_UNAVAILABLE
        hint = f"Retry. If it persists, see the member's log for errors of issuer {issuer}."
        super().__init__(kind.code, kind.message, retryable=True, hint=hint)
        self.issuer = issuer


async def _fetch(url: str, **options: Any) -> bytes:
    # Imported lazily, because the in-memory server does not need an HTTP client.
    from kvstore.issuers import jwks_fetch

    return await jwks_fetch.fetch_keys(url, **options)


class IssuerVerifier:
    """Turns a JWT into a principal.

    Attributes:
        on_keys_changed: Callbacks that run when fetched keys change, which may invalidate JWTs.
    """

    def __init__(self, view: NodeStatus, wall_clock: Callable[[], float]) -> None:
        self._view = view
        self._wall_clock = wall_clock
        self._keys = IssuerKeys(_fetch, view.now, self._keys_changed, log.name)
        self._trusted: dict[str, TrustedIssuer] = {}
        self._settings: dict[str, Issuer] = {}
        """By ``iss`` claim."""
        self._verified: dict[str, tuple[str, float]] = {}
        self._waiting: set[asyncio.Task[None]] = set()
        self.on_keys_changed: list[Callable[[], None]] = []
        view.on_tick(lambda _: self._follow_state())
        view.failed.add_done_callback(lambda _: self._keys.close())

    async def stop(self) -> None:
        """Stop fetching keys."""
        self._keys.close()

    def cached(self, jwt: str, revision: int) -> Identity | None:
        """Return the identity of a JWT that has been verified and has not expired, or None."""
        self._follow_state()
        entry = self._verified.get(jwt)
        if entry is None or entry[1] <= self._wall_clock():
            return None
        return Identity(entry[0], revision, entry[1])

    def identify(self, jwt: str, revision: int) -> Identity:
        """Verify a JWT, and return its identity at the current auth revision.

        Raises:
            KvError: INVALID_AUTH_TOKEN, or PERMISSION_DENIED if it matches no mapping.
            KeysUnavailableError: Call ``wait_for_keys``, and try again.
        """
        self._follow_state()
        now = self._wall_clock()
        try:
            token = verify_token(
                jwt.encode(errors="replace"), self._settings, self._keys.published, now
            )
        except InvalidTokenError as error:
            name = error.issuer and error.issuer.name
            if name and (self._keys.can_refresh(name) or name not in self._keys.published):
                raise KeysUnavailableError(name) from None
            raise invalid(str(error)) from None
        # The leeway applies only to 'nbf', so that a JWT ends on time, like a service token.
        expires_at = token.expires_at - token.issuer.leeway_seconds
        if expires_at <= now:
            raise invalid("The token has expired.")
        if not token.subject.isprintable():
            raise invalid("The token's subject contains control characters.")
        trusted = self._trusted[token.issuer.name]
        matched = [at for at, mapping in enumerate(trusted.mappings) if matches(mapping, token)]
        if not matched:
            denied = ErrorKind.PERMISSION_DENIED.error()
            denied.hint = f"No mapping of issuer {trusted.name} matches {token.subject}."
            names = {claim.name for mapping in trusted.mappings for claim in mapping.claims}
            for name in sorted(names):
                if is_unverified(token.claims, name):
                    denied.hint += f" The issuer has not verified the token's {name!r}."
            raise denied
        if len(self._verified) >= VERIFIED_MAX:
            self._verified.clear()
        principal = subject_principal(trusted, token.subject, matched)
        self._verified[jwt] = principal, expires_at
        return Identity(principal, revision, expires_at)

    def wait_for_keys(self, name: str, then: Callable[[], None]) -> None:
        """Call ``then`` after a fetch of an issuer's keys, or now if none is allowed yet."""
        self._follow_state()
        if not self._keys.can_refresh(name) or len(self._waiting) >= WAITING_MAX:
            then()
            return

        def done(task: asyncio.Task[None]) -> None:
            timer.cancel()
            self._waiting.discard(task)
            then()

        task = self._view.loop.create_task(self._keys.refresh(name))
        timer = self._view.loop.call_later(FETCH_WAIT_SECONDS_MAX, task.cancel)
        self._waiting.add(task)
        task.add_done_callback(done)

    def keys_problem(self, trusted: TrustedIssuer) -> str:
        """Return why this member has no current keys of an issuer, or an empty string."""
        failure = self._keys.failures.get(trusted.name)
        if failure is None and (trusted.keys or trusted.name in self._keys.published):
            return ""
        return f"cannot load the issuer's keys: {failure or 'no response yet'}"

    def _follow_state(self) -> None:
        trusted = self._view.machine.auth.services.issuers
        if trusted is self._trusted:
            return
        before, settings = self._trusted, {}
        for issuer in trusted.values():
            previous, parsed = before.get(issuer.name), self._settings.get(issuer.issuer)
            try:
                is_same = previous is not None and _unmapped(previous) == _unmapped(issuer)
                settings[issuer.issuer] = parsed if parsed and is_same else settings_of(issuer)
            except ValueError as error:
                # The member that accepted it may have had another version of a library.
                log.warning("issuer %s: %s; its tokens are rejected", issuer.name, error)
        self._trusted, self._settings = trusted, settings
        self._verified.clear()
        self._keys.replace(settings.values())

    def _keys_changed(self) -> None:
        self._verified.clear()
        for callback in self.on_keys_changed:
            callback()


def _unmapped(issuer: TrustedIssuer) -> TrustedIssuer:
    return replace(issuer, mappings=[], revision=0)

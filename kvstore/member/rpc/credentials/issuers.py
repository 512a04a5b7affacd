"""The verification of JWTs against the replicated issuers, with keys that each member fetches."""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from msgspec.structs import replace

from kvstore.errors import ErrorKind, KvError
from kvstore.health.models import IssuerFailure
from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials.sessions import Sessions
from kvstore.member.rpc.credentials.tokens import invalid
from kvstore.shared.issuers.jwks_cache import IssuerKeys
from kvstore.shared.runtime.fd_limits import is_caused_by_fd_limit
from kvstore.shared.runtime.slow_imports import import_on_thread
from kvstore.store.auth.identity import SEPARATOR, Identity
from kvstore.store.auth.service_accounts import subject_principal
from kvstore.types import SignIn, TrustedIssuer
lazy from kvstore.shared.issuers import jwks_fetch
lazy from kvstore.shared.issuers.issuer import Issuer
lazy from kvstore.shared.issuers.jwt import (
    InvalidTokenError,
    Token,
    is_unverified,
    subject_of,
    verify_token,
)
lazy from kvstore.shared.issuers.oidc import Provider
lazy from kvstore.shared.issuers.public_issuers import customer_claims, is_void, mapping_note
lazy from kvstore.shared.issuers.trusted import matches, settings_of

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


def issuer_of(principal: str) -> str | None:
    """Return the name of the issuer behind a principal, or None for a user or a service token."""
    return principal.partition(":")[0] if principal.count(SEPARATOR) == 2 else None


async def fetch(url: str, **options: Any) -> bytes:
    """Make a request to an issuer. See ``fetch_keys``."""
    await import_on_thread("kvstore.shared.issuers.jwks_fetch")
    return await jwks_fetch.fetch_keys(url, **options)


class IssuerVerifier:
    """Turns a JWT into a principal.

    Attributes:
        sessions: The console's sessions.
        on_keys_changed: Callbacks that run when fetched keys change or a session ends, either
            of which may invalidate a credential.
        on_sign_in_rejected: Callbacks that get the issuer's name, the caller and the reason when
            a person's ID token is invalid or matches no mapping.
    """

    def __init__(
        self, view: NodeStatus, wall_clock: Callable[[], float], sessions: Sessions
    ) -> None:
        self.sessions = sessions
        sessions.on_end.append(self._notify)
        self._view = view
        self._wall_clock = wall_clock
        self._keys = IssuerKeys(fetch, view.now, self._keys_changed, log.name)
        self._trusted: dict[str, TrustedIssuer] = {}
        self._settings: dict[str, Issuer] = {}
        """By ``iss`` claim."""
        self._unusable: dict[str, str] = {}
        """Why an issuer's settings cannot be used, by name."""
        self._verified: dict[str, tuple[str, float]] = {}
        self._waiting: set[asyncio.Task[None]] = set()
        self.on_keys_changed: list[Callable[[], None]] = []
        self.on_sign_in_rejected: list[Callable[[str, CallContext, str], object]] = []
        view.on_tick(self._tick)
        view.failed.add_done_callback(lambda _: self._keys.close())

    async def stop(self) -> None:
        """Stop fetching keys."""
        self._keys.close()

    def cached(self, jwt: str, revision: int) -> Identity | None:
        """Return the identity of a session, or of a verified JWT that has not expired, or None."""
        self._follow_state()
        entry = self._verified.get(jwt)
        if entry is None or entry[1] <= self._wall_clock():
            return self.sessions.identify(jwt, revision)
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
        principal = _principal(self._trusted[token.issuer.name], token.subject, token.claims)
        if len(self._verified) >= VERIFIED_MAX:
            self._verified.clear()
        self._verified[jwt] = principal, expires_at
        return Identity(principal, revision, expires_at)

    async def verify_id_token(self, jwt: str, trusted: TrustedIssuer, client_id: str) -> Token:
        """Verify an ID token for the console's client, fetching the issuer's keys if necessary.

        Raises:
            InvalidTokenError: The token is rejected.
        """
        self._follow_state()
        settings = self._settings.get(trusted.issuer)
        if settings is None or settings.name != trusted.name:
            raise InvalidTokenError("The issuer has changed, or its settings are unusable.")
        issuers = {
            trusted.issuer: replace(settings, audience=frozenset([client_id]), name_claim="sub")
        }
        text = jwt.encode(errors="replace")
        try:
            return verify_token(text, issuers, self._keys.published, self._wall_clock())
        except InvalidTokenError as error:
            if error.issuer is None:
                raise
        await self._keys.refresh(trusted.name)
        if trusted.name not in self._keys.published:
            raise InvalidTokenError(self._keys_problem(trusted))
        return verify_token(text, issuers, self._keys.published, self._wall_clock())

    def principal_of(self, trusted: TrustedIssuer, claims: Mapping[str, Any]) -> str:
        """Return the principal for verified claims.

        Raises:
            InvalidTokenError: They have no valid subject.
            KvError: They match no mapping.
        """
        return _principal(trusted, subject_of(claims, trusted.subject_claim or "sub"), claims)

    def wait_for_keys(self, name: str, then: Callable[[], None]) -> None:
        """Call ``then`` after a fetch of an issuer's keys, or now if none is allowed yet."""
        self._follow_state()
        if not self._keys.can_refresh(name) or len(self._waiting) >= WAITING_MAX:
            then()
        else:
            self._wait_for(self._keys.refresh(name), then)

    def _wait_for(self, work: Coroutine[Any, Any, None], then: Callable[[], None]) -> None:
        def done(task: asyncio.Task[None]) -> None:
            timer.cancel()
            self._waiting.discard(task)
            then()

        task = self._view.loop.create_task(work)
        timer = self._view.loop.call_later(FETCH_WAIT_SECONDS_MAX, task.cancel)
        self._waiting.add(task)
        task.add_done_callback(done)

    def failures(self) -> tuple[IssuerFailure, ...]:
        """Return the issuers whose keys this member could not load at its last attempt."""
        return tuple(
            IssuerFailure(issuer=name, error=error, has_keys=bool(self._keys.published.get(name)))
            for name, error in sorted((self._keys.failures | self._unusable).items())
        )

    def review(self, trusted: TrustedIssuer, then: Callable[[str], None]) -> None:
        """Call ``then`` with the warning for an issuer that was just stored, or with ""."""
        self._follow_state()
        client, scopes = trusted.sign_in, "cannot check the scopes: no response yet"

        def fetched() -> None:
            warnings = (mapping_note(trusted), self._keys_problem(trusted), scopes)
            then("; ".join(filter(None, warnings)))

        async def check(client: SignIn) -> None:
            nonlocal scopes
            scopes = await Provider(trusted, client, fetch).scope_warning()
            await self._keys.refresh(trusted.name)

        if client is not None and client.scopes:
            self._wait_for(check(client), fetched)
        else:
            scopes = ""
            self.wait_for_keys(trusted.name, fetched)

    def _keys_problem(self, trusted: TrustedIssuer) -> str:
        """Return why this member has no current keys of an issuer, or an empty string."""
        failure = self._keys.failures.get(trusted.name)
        if failure is None and (trusted.keys or trusted.name in self._keys.published):
            return ""
        return f"cannot load the issuer's keys: {failure or 'no response yet'}"

    def _tick(self, _: float) -> None:
        try:
            self._follow_state()
        except (OSError, ImportError) as error:
            # The first key loads libraries. Without a descriptor for that, the next tick retries.
            if not is_caused_by_fd_limit(error):
                raise

    def _follow_state(self) -> None:
        trusted = self._view.machine.auth.services.issuers
        if trusted is self._trusted:
            return
        before, settings = self._trusted, {}
        self._unusable = {}
        for issuer in trusted.values():
            previous, parsed = before.get(issuer.name), self._settings.get(issuer.issuer)
            try:
                is_same = previous is not None and _unmapped(previous) == _unmapped(issuer)
                settings[issuer.issuer] = parsed if parsed and is_same else settings_of(issuer)
            except ValueError as error:
                # The member that accepted it may have had another version of a library.
                log.warning("issuer %s: %s; its tokens are rejected", issuer.name, error)
                self._unusable[issuer.name] = str(error)
        self._trusted, self._settings = trusted, settings
        self._verified.clear()
        self._keys.replace(settings.values())

    def _keys_changed(self) -> None:
        self._verified.clear()
        self._notify()

    def _notify(self) -> None:
        for callback in self.on_keys_changed:
            callback()


def _principal(trusted: TrustedIssuer, subject: str, claims: Mapping[str, Any]) -> str:
    if not subject.isprintable():
        raise invalid("The token's subject contains control characters.")
    met = {at: each for at, each in enumerate(trusted.mappings) if matches(each, subject, claims)}
    matched = [at for at, each in met.items() if not is_void(trusted, each)]
    if not matched:
        denied = ErrorKind.PERMISSION_DENIED.error()
        denied.hint = f"No mapping of issuer {trusted.name} matches {subject}."
        if met:
            example = customer_claims(trusted.issuer)
            denied.hint += f" A mapping is ignored unless it has a claim such as {example}."
        names = {claim.name for mapping in trusted.mappings for claim in mapping.claims}
        for name in sorted(names):
            if is_unverified(claims, name):
                denied.hint += f" The issuer has not verified the token's {name!r}."
        raise denied
    return subject_principal(trusted, subject, matched)


def _unmapped(issuer: TrustedIssuer) -> TrustedIssuer:
    return replace(issuer, mappings=[], revision=0)

"""The ``/ui/signin/ISSUER`` endpoint: single sign-on through a trusted issuer.

1. The page POSTs ``{}``, gets the provider's URL and a cookie with a secret seed, and goes there.
2. The provider redirects the browser to this endpoint, which forwards its response to the page.
3. The page POSTs that response. The member redeems the code and starts a session.

Both POSTs are same-origin, so their ``Origin`` gives the redirect URI, even behind a proxy.

For ``kvstore login`` (see ``command_login.py``), the first POST names the command, which becomes
part of the seed. The last step then returns a one-time code instead of starting a session.
"""

import asyncio
import logging
import secrets
from collections.abc import Mapping
from functools import partial
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.request import bad_request
from kvstore.member.console.csrf import SECURE
from kvstore.member.console.session import (
    BODY_BYTES_MAX,
    HEAD,
    Browser,
    ConsoleSession,
    once_shared,
)
from kvstore.member.console.static_files import GUARDS
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials.issuers import fetch, issuer_of
from kvstore.member.rpc.service import Service
from kvstore.shared.issuers.command_login import BrowserLogin
from kvstore.shared.issuers.jwt import InvalidTokenError, claim_at, is_address, lacks_verification
from kvstore.shared.issuers.oidc import (
    Attempt,
    Endpoints,
    Provider,
    ProviderError,
    attempt_of,
    check_id_token,
    describe_claims,
    merge_claims,
)
from kvstore.shared.runtime.throttled_log import ThrottledLog
from kvstore.store.auth.identity import name_of
from kvstore.types import AuthenticateRequest, AuthStatusRequest

log = logging.getLogger("kvstore.auth")

PATH: Final = "/ui/signin/"
ATTEMPT_SECONDS: Final = 600
"""How long a person has to sign in at the provider."""
PROVIDER_SECONDS_MAX: Final = 15.0
"""The time limit for all requests to the provider in one step."""
USER_INFO_SECONDS_MAX: Final = 5.0
"""After this time, a sign-in continues with the ID token alone."""
IN_FLIGHT_MAX: Final = 32
DISCOVERY_SECONDS: Final = 600.0
"""How long a provider's endpoints are cached."""
_COMMAND_STATE: Final = "cli."
"""Begins the state of a command's sign-in, so that the page recognizes the provider's response."""


class _Response(msgspec.Struct):
    """A provider's authorization response (RFC 6749 §4.1.2), or nothing to start a sign-in."""

    state: str | None = None
    code: str = ""
    iss: str | None = None
    error: str = ""
    error_description: str = ""


class _Step(_Response):
    """The page's request. ``command`` starts the sign-in for ``kvstore login``."""

    command: BrowserLogin | None = None


class ConsoleSignIn:
    """Handlers for ``/ui/signin/ISSUER``."""

    def __init__(self, service: Service, session: ConsoleSession) -> None:
        self._service = service
        self._session = session
        self._verifier = service.issuers
        self._in_flight = 0
        self._endpoints: dict[tuple[str, int], Endpoints] = {}
        self._endpoints_expire_at = 0.0
        self._warnings = ThrottledLog(log, service.now)

    def forward(self, name: str, query: Mapping[str, str]) -> HttpResponse:
        """Redirect a provider's response to the page, which can show errors and retry."""
        fields = {key: query[key] for key in _Response.__struct_fields__ if key in query}
        location = "/ui/?" + urlencode({"signin": name, "state": "", **fields}, errors="replace")
        head = f"Location: {location}\r\nCache-Control: no-store\r\n".encode()
        return HttpResponse(b"", None, 303, head + GUARDS)

    async def post(
        self, name: str, body: bytes, browser: Browser, caller: CallContext
    ) -> HttpResponse:
        """Start or finish a sign-in.

        Raises:
            KvError: The request is invalid, or the provider or the mappings reject the person.
        """
        browser.require_same_origin()
        response = _parse(body)
        origin = browser.headers.get("Origin")
        if origin is None:
            raise bad_request("a sign-in needs a browser; other clients send a token or password")
        # Catch up first, so that a code is not spent while the cluster has no leader.
        await response_to(self._service.auth_status, AuthStatusRequest(), caller)
        provider = self._provider(name)
        if self._in_flight >= IN_FLIGHT_MAX:
            message = f"{IN_FLIGHT_MAX} sign-ins are in flight; try again shortly"
            raise HttpStatusError(429, Code.RESOURCE_EXHAUSTED, message)
        redirect_uri = origin + PATH + quote(name, safe="")
        self._in_flight += 1
        try:
            async with asyncio.timeout(PROVIDER_SECONDS_MAX):
                if response.state is None:
                    return await self._start(provider, redirect_uri, response.command)
                seed = _seed_of(response.state, browser, redirect_uri)
                attempt = _finished_attempt(response, provider, seed)
                principal = await self._verify(provider, attempt, redirect_uri, response.code)
        except TimeoutError:
            problem = f"The provider did not respond within {PROVIDER_SECONDS_MAX:.0f} s."
            raise self._failure(name, caller, problem) from None
        except ProviderError as error:
            raise self._failure(name, caller, str(error)) from None
        except InvalidTokenError as error:
            raise self._rejection(name, caller, str(error)) from None
        finally:
            self._in_flight -= 1
        cleared = _cookie(attempt.state, "", redirect_uri)
        if command := _command_of(seed):
            issue = partial(self._verifier.sessions.issue_code, principal, command.challenge)
            fields = {"code": await once_shared(issue), "user": name_of(principal)}
            content = msgspec.json.encode(fields | {"command": command})
            return HttpResponse(content + b"\n", None, 200, HEAD + cleared)
        return self._session.replace(await self.begin_session(principal, caller), browser, cleared)

    def _provider(self, name: str) -> Provider:
        auth = self._service.machine.auth
        if not auth.enabled:
            raise ErrorKind.AUTH_NOT_ENABLED.error()
        trusted = auth.services.issuers.get(name)
        if trusted is None or trusted.sign_in is None:
            hint = "An administrator enables it with 'kvstore issuer set NAME --client-id ID'."
            raise HttpStatusError(404, Code.NOT_FOUND, "this issuer has no sign-in", hint=hint)
        return Provider(trusted, trusted.sign_in, fetch)

    async def _discover(self, provider: Provider) -> Endpoints:
        now = self._service.now()
        if now >= self._endpoints_expire_at:
            self._endpoints, self._endpoints_expire_at = {}, now + DISCOVERY_SECONDS
        key = (provider.trusted.name, provider.trusted.revision)
        endpoints = self._endpoints.get(key) or await provider.discover()
        self._endpoints[key] = endpoints
        return endpoints

    async def _start(
        self, provider: Provider, redirect_uri: str, command: BrowserLogin | None
    ) -> HttpResponse:
        seed = secrets.token_urlsafe(32)
        if command:
            seed += f".{command.challenge}.{command.port}"
        attempt = _attempt_of(seed, provider)
        url = provider.authorization_url(await self._discover(provider), attempt, redirect_uri)
        head = HEAD + _cookie(attempt.state, seed, redirect_uri)
        return HttpResponse(msgspec.json.encode({"url": url}) + b"\n", None, 200, head)

    async def _verify(
        self, provider: Provider, attempt: Attempt, redirect_uri: str, code: str
    ) -> str:
        """Redeem a code, and return the principal of the person behind it."""
        trusted, client_id = provider.trusted, provider.client.client_id
        endpoints = await self._discover(provider)
        grant = await provider.redeem(endpoints, attempt, redirect_uri, code)
        token = await self._verifier.verify_id_token(grant.id_token, trusted, client_id)
        check_id_token(token.claims, provider, attempt, self._service.authorizer.wall_clock())
        mapped = sorted({claim.name for mapping in trusted.mappings for claim in mapping.claims})
        needed = [*mapped, trusted.subject_claim or "sub"]
        user_info: dict[str, Any] = {}
        problem = ""
        # Only UserInfo may say that an address in the ID token is unverified.
        if any(is_address(name) or claim_at(token.claims, name) is None for name in needed):
            try:
                async with asyncio.timeout(USER_INFO_SECONDS_MAX):
                    user_info = await provider.user_info(endpoints, grant, token.subject)
            except (ProviderError, TimeoutError) as error:
                problem = f" Only the ID token was used: {str(error) or 'UserInfo timed out'}."
                message = f"a sign-in with issuer {trusted.name}: {problem.strip()[:500]!r}"
                self._warnings.warn(f"{trusted.name} UserInfo", message)
                # UserInfo might have marked these addresses as unverified.
                doubtful = [name for name in needed if lacks_verification(token.claims, name)]
                user_info = {f"{name}_verified": False for name in doubtful}
        claims = merge_claims(token.claims, user_info, needed)
        try:
            return self._verifier.principal_of(trusted, claims)
        except InvalidTokenError as error:
            raise InvalidTokenError(f"{error}{problem}") from None
        except KvError as error:
            # Nobody else sees the ID token, so an administrator could not correct the mappings.
            raise InvalidTokenError(
                error.hint + problem + describe_claims(claims, mapped)
            ) from None

    async def begin_session(
        self, principal: str, caller: CallContext, *, is_command: bool = False
    ) -> str:
        """Start the session of a person who has signed in, and return its token."""
        name, sessions = issuer_of(principal) or "", self._verifier.sessions
        token = await once_shared(partial(sessions.sign_in, principal, is_command=is_command))
        # As a login, the sign-in is audited, and fails if the issuer has changed in the meantime.
        person = msgspec.structs.replace(caller, token=token)
        await response_to(self._service.authenticate, AuthenticateRequest(name, token), person)
        return token

    def _rejection(self, name: str, caller: CallContext, problem: str) -> HttpStatusError:
        """Record a person whom the provider signed in, but who gets no session."""
        for callback in self._verifier.on_sign_in_rejected:
            callback(name, caller, problem[:500])
        return self._failure(name, caller, problem)

    def _failure(self, name: str, caller: CallContext, problem: str) -> HttpStatusError:
        self._warnings.warn(
            name, f"a sign-in with issuer {name} from {caller.address} failed: {problem[:500]!r}"
        )
        return HttpStatusError(
            401, Code.UNAUTHENTICATED, f"Cannot sign in with {name}", hint=problem
        )


def _parse(body: bytes) -> _Step:
    try:
        if len(body) <= BODY_BYTES_MAX:
            return msgspec.json.decode(body, type=_Step)
    except ValueError, RecursionError:
        pass
    raise bad_request("invalid sign-in: expected the provider's response as JSON, at most 16 KiB")


def _command_of(seed: str) -> BrowserLogin | None:
    """Return the command that a seed was created for, or None for the console's own sign-in."""
    fields = dict(zip(BrowserLogin.__struct_fields__, seed.split(".")[1:], strict=False))
    try:
        return msgspec.convert(fields, BrowserLogin, strict=False)
    except msgspec.ValidationError:
        return None


def _attempt_of(seed: str, provider: Provider) -> Attempt:
    attempt = attempt_of(seed, provider.trusted.name)
    return attempt._replace(state=_COMMAND_STATE + attempt.state) if _command_of(seed) else attempt


def _seed_of(state: str, browser: Browser, redirect_uri: str) -> str:
    """Return the seed in the browser's cookie for a state, or an empty string."""
    pairs = (part.strip().partition("=") for part in browser.headers.get("Cookie", "").split(";"))
    return next(
        (value for name, _, value in pairs if name == _cookie_name(state, redirect_uri)), ""
    )


def _finished_attempt(response: _Response, provider: Provider, seed: str) -> Attempt:
    """Return the sign-in that a successful response belongs to, if this browser started it."""
    state, attempt = response.state or "", _attempt_of(seed, provider)
    if not seed or not secrets.compare_digest(attempt.state.encode(), state.encode()):
        raise ProviderError(
            f"This browser did not start the sign-in in the last {ATTEMPT_SECONDS // 60} minutes, "
            "or it blocks cookies. Try again."
        )
    if response.iss not in (None, provider.trusted.issuer):
        # RFC 9207 §2.4.
        raise ProviderError("The response comes from another issuer.")
    if response.error or not response.code:
        reason = f"{response.error or 'no code'} {response.error_description}"[:300].strip()
        raise ProviderError(f"The provider responded: {reason}")
    return attempt


def _cookie_name(state: str, redirect_uri: str) -> str:
    """Name the cookie after its attempt, so that several tabs can sign in at once."""
    return f"{SECURE if redirect_uri.startswith('https:') else ''}kvstore-signin-{state[:12]}"


def _cookie(state: str, seed: str, redirect_uri: str) -> bytes:
    """Return the Set-Cookie header line for an attempt. An empty seed clears the cookie."""
    # Lax, because the browser returns from the provider's site.
    text = f"Set-Cookie: {_cookie_name(state, redirect_uri)}={seed}; Path=/; HttpOnly; SameSite=Lax"
    text += "; Secure" if redirect_uri.startswith("https:") else ""
    return f"{text}; Max-Age={ATTEMPT_SECONDS if seed else 0}\r\n".encode()

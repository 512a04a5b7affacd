"""The client side of OpenID Connect's authorization code flow, with PKCE (RFC 7636)."""

import hmac
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Iterable, Mapping
from hashlib import sha256
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

import msgspec

from kvstore.shared.issuers.jwks_cache import Fetch
from kvstore.shared.issuers.jwt import InvalidTokenError, claim_at, is_unverified, unix_time_of
from kvstore.shared.issuers.key_source import (
    DISCOVERY_PATH,
    context_trusting,
    discovered_keys_url,
    is_discovery_url,
    url_problem,
)
from kvstore.types import SignIn, TrustedIssuer

DEFAULT_SCOPES: Final = ("email", "profile")
SHOWN_CHARACTERS_MAX: Final = 300
"""The limit on a claim's value in an error."""
ISSUE_SKEW_SECONDS_MAX: Final = 300
"""How far an ID token's ``iat`` may be in the future."""


class ProviderError(Exception):
    """A failed request to a provider. The message never contains a secret."""


class Attempt(NamedTuple):
    """The random values of one sign-in."""

    state: str
    nonce: str
    verifier: str


def attempt_of(seed: str, issuer: str) -> Attempt:
    """Derive a sign-in's values from a secret that the browser keeps, so any member can finish it.

    They depend on the issuer's name, so that one issuer's response cannot finish a sign-in with
    another (RFC 9700 §4.4).
    """
    key = seed.encode(errors="replace")
    digests = (hmac.digest(key, f"{use}:{issuer}".encode(), "sha256") for use in Attempt._fields)
    return Attempt(*map(_base64url, digests))


class Endpoints(msgspec.Struct, frozen=True):
    """The parts of a discovery document that a sign-in needs."""

    authorization_endpoint: str
    token_endpoint: str
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: list[str] | None = None
    scopes_supported: list[str] | None = None


class Grant(msgspec.Struct, frozen=True):
    """The tokens for an authorization code."""

    id_token: str
    access_token: str = ""


class Provider:
    """An issuer's OpenID Connect endpoints. Failed requests raise ``ProviderError``."""

    def __init__(self, trusted: TrustedIssuer, client: SignIn, fetch: Fetch) -> None:
        self.trusted = trusted
        self.client = client
        self._fetch = fetch

    async def discover(self) -> Endpoints:
        """Fetch the discovery document."""
        iss, url = self.trusted.issuer, self.trusted.keys_url
        url = url if is_discovery_url(url) else iss.removesuffix("/") + DISCOVERY_PATH
        data = await self._request("discovery", url)
        try:
            discovered_keys_url(data, iss)
        except ValueError as error:
            raise ProviderError(str(error)) from None
        endpoints = _decode("discovery", data, Endpoints)
        for name in ("authorization_endpoint", "token_endpoint", "userinfo_endpoint"):
            value = getattr(endpoints, name)
            if value is not None and (problem := url_problem(value, iss)):
                raise ProviderError(f"{name}: {problem}")
        return endpoints

    async def scope_warning(self) -> str:
        """Return a warning if the discovery document lacks a configured scope, or ""."""
        try:
            supported = (await self.discover()).scopes_supported
        except ProviderError as error:
            return f"cannot check the scopes: {error}"
        unknown = [scope for scope in self.client.scopes if supported and scope not in supported]
        if not unknown:
            return ""
        return (
            f"the provider does not list the scope {', '.join(unknown)}, and may reject every "
            "sign-in; choose others with --scope, or use '--unset scope'"
        )

    def authorization_url(self, endpoints: Endpoints, attempt: Attempt, redirect_uri: str) -> str:
        """Return the URL at which a person signs in."""
        scopes = dict.fromkeys(("openid", *(self.client.scopes or DEFAULT_SCOPES)))
        query = {
            "response_type": "code",
            "client_id": self.client.client_id,
            "redirect_uri": redirect_uri,
            "scope": " ".join(scopes),
            "state": attempt.state,
            "nonce": attempt.nonce,
            "code_challenge": _base64url(sha256(attempt.verifier.encode()).digest()),
            "code_challenge_method": "S256",
        }
        url = endpoints.authorization_endpoint
        return url + ("&" if "?" in url else "?") + urlencode(query, quote_via=quote)

    async def redeem(
        self, endpoints: Endpoints, attempt: Attempt, redirect_uri: str, code: str
    ) -> Grant:
        """Exchange an authorization code for tokens."""
        client, headers = self.client, {}
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect_uri,
            "code_verifier": attempt.verifier,
        }
        methods = endpoints.token_endpoint_auth_methods_supported or ()
        if not client.client_secret:
            form["client_id"] = client.client_id
        elif "client_secret_post" in methods and "client_secret_basic" not in methods:
            form |= {"client_id": client.client_id, "client_secret": client.client_secret}
        else:
            # Both parts are form-encoded first (RFC 6749 §2.3.1).
            pair = f"{quote(client.client_id, safe='')}:{quote(client.client_secret, safe='')}"
            headers["Authorization"] = f"Basic {b64encode(pair.encode()).decode()}"
        data = await self._request("token", endpoints.token_endpoint, form=form, headers=headers)
        return _decode("token", data, Grant)

    async def user_info(self, endpoints: Endpoints, grant: Grant, subject: Any) -> dict[str, Any]:
        """Fetch the claims that a provider may omit from the ID token (Core §5.4)."""
        token = grant.access_token
        if not endpoints.userinfo_endpoint or not token:
            return {}
        if not (token.isascii() and token.isprintable()):
            raise ProviderError("the access token is malformed")
        headers = {"Authorization": f"Bearer {token}"}
        data = await self._request("UserInfo", endpoints.userinfo_endpoint, headers=headers)
        claims = _decode("UserInfo", data, dict[str, Any])
        if claims.get("sub") != subject:
            # OpenID Connect Core §5.3.2.
            raise ProviderError("the UserInfo response describes another subject")
        return claims

    async def _request(self, name: str, url: str, **options: Any) -> bytes:
        if self.trusted.ca:
            options["context"] = context_trusting(self.trusted.ca)
        try:
            return await self._fetch(url, **options)
        except OSError as error:
            raise ProviderError(f"the {name} request failed: {error}") from None


def check_id_token(
    claims: Mapping[str, Any], provider: Provider, attempt: Attempt, now: float
) -> None:
    """Check that a verified ID token belongs to a sign-in (OpenID Connect Core §3.1.3.7).

    Raises:
        InvalidTokenError: It was issued for another sign-in or client, or in the future.
    """
    client_id = provider.client.client_id
    if claims.get("nonce") != attempt.nonce:
        raise InvalidTokenError("The ID token's nonce does not match this sign-in.")
    if claims.get("azp", client_id) != client_id:
        raise InvalidTokenError("The ID token was issued to another client ('azp').")
    trusted, audiences = [client_id, *provider.trusted.audiences], claims["aud"]
    for audience in audiences if isinstance(audiences, list) else [audiences]:
        if audience not in trusted:
            raise InvalidTokenError(
                f"The ID token also has the audience {repr(audience)[:SHOWN_CHARACTERS_MAX]}. "
                "Have the provider omit it, or add it to the issuer's --audience."
            )
    issued_at = unix_time_of(claims.get("iat"))
    if issued_at is None:
        raise InvalidTokenError("The ID token has no valid issue time ('iat').")
    # The nonce and 'exp' prove freshness. Microsoft Entra ID dates 'iat' five minutes back.
    if issued_at - now > ISSUE_SKEW_SECONDS_MAX:
        raise InvalidTokenError(
            f"The ID token's issue time ('iat') is {issued_at - now:.0f} s ahead of this member's "
            "time; check for clock skew."
        )


def merge_claims(
    token: Mapping[str, Any], user_info: Mapping[str, Any], names: Iterable[str]
) -> dict[str, Any]:
    """Complete an ID token's claims. Of ``names``, those that UserInfo calls unverified stay so."""
    claims = {**user_info, **token}
    # UserInfo may have only the flag, and the ID token only the address.
    flags = {**token, **user_info}
    return claims | {f"{name}_verified": False for name in names if is_unverified(flags, name)}


def describe_claims(claims: Mapping[str, Any], names: Iterable[str]) -> str:
    """Describe what a provider sent for some claims, in sentences that each begin with a space."""
    text, elsewhere = "", claims.get("_claim_names")
    for name in names:
        if (value := claim_at(claims, name)) is not None:
            shown = repr(value)
            cut = "…" if len(shown) > SHOWN_CHARACTERS_MAX else ""
            text += f" The provider sent {name!r} as {shown[:SHOWN_CHARACTERS_MAX]}{cut}."
        elif (isinstance(elsewhere, dict) and name in elsewhere) or claims.get(f"has{name}"):
            # OpenID Connect Core §5.6.2. Entra ID does this beyond 200 groups.
            text += f" The provider omitted {name!r} as too large; have it send fewer values."
        else:
            text += f" The provider sent no {name!r}."
    return text


def _decode[T](name: str, data: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(data, type=kind)
    except (ValueError, RecursionError) as error:
        raise ProviderError(f"invalid {name} response: {error}") from None


def _base64url(data: bytes) -> str:
    return urlsafe_b64encode(data).rstrip(b"=").decode()

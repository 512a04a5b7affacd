"""The credential of a request for a configuration document."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping
from typing import Final, NamedTuple

from kvstore.agent.cluster import ANONYMOUS
from kvstore.util import jws

_EXPIRY_MAX: Final = 2**53


class Credential(NamedTuple):
    """A caller's credential.

    Attributes:
        authorization: The header that members get.
        token: The token, ``ANONYMOUS``, or None for a user's password. A password gets no copies,
            because their files would let anyone who obtains them test guesses offline.
    """

    authorization: str
    token: str | None


def credential_of(headers: Mapping[str, str]) -> Credential:
    """Return a request's credential. Members validate it."""
    authorization = headers.get("X-Consul-Token") or headers.get("Authorization", "")
    scheme, _, rest = authorization.partition(" ")
    if scheme.lower() != "basic":
        return _bearer(rest if scheme.lower() == "bearer" else authorization)
    try:
        # Some versions of Spring encode a URL's credentials with the URL-safe alphabet.
        user, _, password = b64decode(rest, altchars="-_", validate=True).decode().partition(":")
    except ValueError:
        return Credential(authorization, None)
    return Credential(authorization, None) if user else _bearer(password)


def _bearer(token: str) -> Credential:
    # Without a token, members would identify the caller by the agent's client certificate.
    token = token.strip() or ANONYMOUS
    return Credential(f"Bearer {token}", token)


def expiry_of(token: str) -> int:
    """Return the Unix time at which a JWT expires, or 0 for any other token.

    The signature need not be verified: only a token that a member accepted has copies.
    """
    if token.count(".") != 2:
        return 0
    try:
        expiry = jws.decode_unverified(token.encode())[1].get("exp")
    except jws.MalformedTokenError:
        return 0
    return int(min(max(expiry, 1), _EXPIRY_MAX)) if isinstance(expiry, int | float) else 0

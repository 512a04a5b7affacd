"""The credential of a request for a configuration document."""

import re
from base64 import b64decode
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from kvstore.agent.cluster import ANONYMOUS
from kvstore.util import jws

_EXPIRY_MAX: Final = 2**53
_HEADERS: Final = (
    "X-Consul-Token",
    "Grpc-Metadata-Token",
    "Authorization",
    "Grpc-Metadata-Authorization",
)
_SERVICE_TOKEN: Final = re.compile("kvs_[a-z2-7]{52}")
"""The form of a service token, which may also be sent as the password of its name."""


class Credential(NamedTuple):
    """A caller's credential.

    Attributes:
        authorization: The header that members get.
        token: The token, ``ANONYMOUS``, or None for a user's password. A password gets no copies,
            because their files would let anyone who obtains them test guesses offline.
    """

    authorization: str
    token: str | None


def credential_of(
    headers: Mapping[str, str],
    parameter: str = "",
    default_token: Callable[[], str] = lambda: ANONYMOUS,
) -> Credential:
    """Return a request's credential. Members validate it.

    Args:
        headers: The request's headers.
        parameter: The value of ``?token=``.
        default_token: Returns the token of a request that has no credential.
    """
    authorization = parameter or next(filter(None, map(headers.get, _HEADERS)), "")
    scheme, _, token = authorization.partition(" ")
    if scheme.lower() == "basic":
        try:
            # Some versions of Spring encode a URL's credentials with the URL-safe alphabet.
            standard = token.replace("-", "+").replace("_", "/")
            user, _, token = b64decode(standard, validate=True).decode().partition(":")
        except ValueError:
            return Credential(authorization, None)
        if user and not _SERVICE_TOKEN.fullmatch(token):
            return Credential(authorization, None)
    elif scheme.lower() != "bearer":
        token = authorization
    # Without a token, members would identify the caller by the agent's client certificate.
    token = token.strip() or default_token()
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

"""The ``Authorization: Password …`` header, for diagnosing a member that cannot reach a leader.

A login needs a leader. If such a member requires credentials for a diagnostic request, its
rejection carries ``NO_LOGIN_HINT``, and the client resends the request with the password itself.
A client never sends it unasked, because other servers may log an invalid token.
"""

import base64
from typing import Final

import msgspec

from kvstore.types.auth import AuthenticateRequest

__all__ = ["NO_LOGIN_HINT", "decode_password_header", "encode_password_header"]

NO_LOGIN_HINT: Final = (
    "This member cannot reach a leader, so logins fail. Run 'kvstore doctor' with a password or a "
    "service token."
)
_SCHEME: Final = "Password "


def encode_password_header(name: str, password: str) -> str:
    """Return the header's value: the base64 of a JSON array."""
    return _SCHEME + base64.b64encode(msgspec.json.encode((name, password))).decode()


def decode_password_header(value: str | None) -> AuthenticateRequest | None:
    """Return the credentials in a header, or None if it has another scheme or is malformed."""
    if value is None or not value.startswith(_SCHEME):
        return None
    try:
        data = base64.b64decode(value.removeprefix(_SCHEME), validate=True)
        return AuthenticateRequest(*msgspec.json.decode(data, type=tuple[str, str]))
    except ValueError, msgspec.DecodeError:
        return None

"""The messages between ``kvstore login`` and a member. Each is POSTed as JSON to its path."""

from hashlib import sha256
from typing import Annotated, Final

import msgspec

PATH: Final = "/ui/login/"
"""Proxies already forward ``/ui/``. An action follows: methods, password, code or end."""


class Methods(msgspec.Struct, frozen=True):
    """The response of ``methods``: how a person can log in.

    Attributes:
        authentication: Whether authentication is enabled.
        issuers: The issuers that offer single sign-on.
        has_console: Whether the member serves the console, which single sign-on needs.
    """

    authentication: bool
    issuers: list[str]
    has_console: bool


class PasswordLogin(msgspec.Struct, frozen=True):
    """The request of ``password``."""

    name: str
    password: str


class BrowserLogin(msgspec.Struct, frozen=True):
    """The command's parameters for the console's sign-in, which the browser passes on.

    Attributes:
        challenge: Binds the one-time code to the command, as in PKCE (RFC 7636).
        port: The command's loopback port for the code, or 0 if the person pastes it.
    """

    challenge: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    port: Annotated[int, msgspec.Meta(ge=0, le=65535)] = 0


class CodeLogin(msgspec.Struct, frozen=True):
    """The request of ``code``: the browser's one-time code, and the secret behind its challenge."""

    code: str
    verifier: str


class Grant(msgspec.Struct, frozen=True):
    """The response of ``password`` and ``code``: a session's token, owner and lifetime."""

    token: str
    user: str
    seconds: float


class Logout(msgspec.Struct, frozen=True):
    """The request of ``end``."""

    token: str


def challenge_of(verifier: str) -> str:
    """Return the public challenge for a command's secret."""
    return sha256(verifier.encode(errors="replace")).hexdigest()

"""Messages for the credentials of services: tokens, and trusted issuers of JWTs."""

from typing import Annotated, Final

import msgspec

from kvstore.types.auth import Permission
from kvstore.types.base import FrozenRecord, Int64, Record, ResponseHeader, Uint64, masked, since

TOKEN_OVERLAP_SECONDS = 86_400
"""The default overlap of a rotation, in the CLI, the Python client and the REST API."""


class TokenInfo(Record):
    """A service token without its secret. Times are Unix seconds.

    Attributes:
        expires_at: 0 if the token never expires.
        last_used_at: The latest use that a reachable member remembers, or 0.
        overlap_ends_at: When the last secret that a rotation replaced stops working, or 0.
        old_last_used_at: The latest use of such a secret, or 0.
        permissions: The current grants of its private role, if it has one instead of ``roles``.
        team: The name prefix of the team that created it, or empty if root did.
    """

    name: str = ""
    roles: list[str] = msgspec.field(default_factory=list)
    created_at: Int64 = 0
    expires_at: Int64 = 0
    last_used_at: Int64 = 0
    overlap_ends_at: Int64 = 0
    old_last_used_at: Int64 = 0
    permissions: list[Permission] = msgspec.field(default_factory=list)
    team: str = ""


class TokenCreateRequest(Record):
    """Create a service token. With a ``ttl`` in seconds, it expires.

    It has either ``roles``, which only root can give, or a private role with ``permissions``.
    """

    name: str = ""
    roles: list[str] = msgspec.field(default_factory=list)
    ttl: Int64 = 0
    permissions: list[Permission] = msgspec.field(default_factory=list)


class TokenCreateResponse(Record):
    """The new token, which cannot be read again."""

    header: ResponseHeader | None = None
    token: str = ""
    expires_at: Int64 = 0

    def __repr__(self) -> str:
        return masked(self, "token")


class TokenRotateRequest(Record):
    """Give a service token a new secret.

    Attributes:
        overlap: For how many seconds at most the earlier secrets keep working.
        ttl: The new secret's lifetime in seconds, or 0 for that of the current one.
    """

    name: str = ""
    overlap: Int64 = 0
    ttl: Int64 = 0


class TokenRotateResponse(Record):
    """The new secret, which cannot be read again, and when the earlier ones end (0 if now)."""

    header: ResponseHeader | None = None
    token: str = ""
    expires_at: Int64 = 0
    overlap_ends_at: Int64 = 0

    def __repr__(self) -> str:
        return masked(self, "token")


class TokenListRequest(Record):
    """List the service tokens: all for root, and otherwise those of the caller's teams."""


class TokenListResponse(Record):
    """The service tokens, sorted by name. For ``skipped``, see ``SKIPPED_FORBIDDEN``."""

    header: ResponseHeader | None = None
    tokens: list[TokenInfo] = msgspec.field(default_factory=list)
    skipped: list[str] = msgspec.field(default_factory=list)


class TokenRevokeRequest(Record):
    """Delete a service token, which ends its logins and streams."""

    name: str = ""


class TokenRevokeResponse(Record):
    """Confirms that the token was revoked."""

    header: ResponseHeader | None = None


class ClaimMatch(FrozenRecord, frozen=True):
    """A condition on one claim of a JWT.

    Attributes:
        name: The claim's name, or a dotted path to a nested one.
        pattern: The required value, in which ``*`` matches any text. In a list, one item must
            match.
    """

    name: str = ""
    pattern: str = ""


class RoleMapping(FrozenRecord, frozen=True):
    """Grants roles to the JWTs that match the ``subject`` pattern, if set, and all ``claims``."""

    subject: str = ""
    claims: list[ClaimMatch] = msgspec.field(default_factory=list)
    roles: list[str] = msgspec.field(default_factory=list)


HIDDEN_SECRET: Final = "********"  # noqa: S105 - a placeholder
"""Replaces a client secret in responses. In a request, it keeps the stored secret."""


class SignIn(FrozenRecord, frozen=True):
    """The console's registration as a client of an OpenID Connect provider.

    Attributes:
        client_secret: Empty for a public client. Responses have ``********`` in its place.
        scopes: The scopes to request besides ``openid``; empty for ``email`` and ``profile``.
    """

    client_id: str = ""
    client_secret: str = ""
    scopes: list[str] = msgspec.field(default_factory=list)

    def __repr__(self) -> str:
        return masked(self, "client_secret")


class TrustedIssuer(FrozenRecord, frozen=True):
    """A source of JWTs that the store accepts.

    Attributes:
        name: Identifies a caller as ``NAME:SUBJECT`` in history and logs.
        issuer: The required ``iss`` claim.
        audiences: The accepted ``aud`` values.
        keys_url: The URL of the JWKS. Without it or ``keys``, OpenID Connect discovery is used.
        keys: The public keys, as a JWKS or in PEM format.
        ca: The PEM certificates to trust when fetching keys; empty for the system's.
        subject_claim: The claim that holds the subject; empty for ``sub``.
        mappings: A JWT gets the roles of all that it matches.
        revision: The auth revision of the last change. If it is set in a request, the issuer is
            replaced only if it is still at that revision.
        sign_in: Lets people sign in to the console. In a request, None keeps the stored settings,
            and empty ones remove them.
    """

    name: str = ""
    issuer: str = ""
    audiences: list[str] = msgspec.field(default_factory=list)
    keys_url: str = ""
    keys: str = ""
    ca: str = ""
    subject_claim: str = ""
    mappings: list[RoleMapping] = msgspec.field(default_factory=list)
    revision: Uint64 = 0
    sign_in: Annotated[SignIn | None, since(5)] = None


class IssuerSetRequest(Record):
    """Create or replace a trusted issuer."""

    issuer: TrustedIssuer | None = None


class IssuerSetResponse(Record):
    """Confirms the change. ``warning`` reports unavailable keys, and mappings that are too wide."""

    header: ResponseHeader | None = None
    warning: str = ""


class IssuerListRequest(Record):
    """List the trusted issuers."""


class IssuerListResponse(Record):
    """The trusted issuers, sorted by name."""

    header: ResponseHeader | None = None
    issuers: list[TrustedIssuer] = msgspec.field(default_factory=list)


class IssuerDeleteRequest(Record):
    """Stop trusting an issuer, which ends the streams of its JWTs."""

    name: str = ""


class IssuerDeleteResponse(Record):
    """Confirms that the issuer was deleted."""

    header: ResponseHeader | None = None

"""The replicated credentials of services: token hashes and trusted issuers.

A member verifies a credential before it proposes a command, and puts a *principal* in the place of
the user name::

    NAME NUL                                            a token
    NAME NUL position                                   one of a token's retired secrets
    ISSUER ":" SUBJECT NUL issuer_revision NUL matches  a JWT

``matches`` is a hexadecimal bit set of the issuer's mappings that the JWT matched. Apply looks up
the roles of a principal here, so it checks permissions without a clock, keys or a JWT library. No
login or certificate names a principal, so a user never inherits a token's roles, or the reverse.
"""

import re
from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from kvstore.errors import ErrorKind
from kvstore.store.auth.access import is_range
from kvstore.store.auth.identity import SEPARATOR
from kvstore.store.commands import RetiredSecret, ServiceToken, TokenRotation
from kvstore.types import Permission, PermissionType, RoleMapping, TrustedIssuer

TOKENS_MAX: Final = 10_000
RETIRED_MAX: Final = 8
"""The limit on a token's earlier secrets that still work."""
ISSUERS_MAX: Final = 100
MAPPINGS_MAX: Final = 1000
ROLES_MAX: Final = 64
"""The limit per token or mapping."""
ROLES_BYTES_MAX: Final = 4096
PERMISSIONS_MAX: Final = 128
"""The limit per private role."""
PERMISSIONS_BYTES_MAX: Final = 16 * 1024
ISSUER_BYTES_MAX: Final = 256 * 1024

# Not ``\w``, whose meaning depends on Python's Unicode version and so may differ between members.
_NAME: Final = re.compile(r"[^\x00-\x20\x7f-\xa0:/]{1,128}")
_SHARED_CLAIMS: Final = frozenset(("iss", "aud", "exp", "nbf", "iat"))
"""Claims that do not tell one workload from another."""


class ServiceAccounts:
    """All service tokens and trusted issuers. Records are replaced, never modified.

    Attributes:
        tokens: The tokens by name.
        by_digest: The same tokens by the hash of each of their secrets.
        issuers: The issuers by name. Every change creates a new dictionary.
    """

    __slots__ = ("by_digest", "issuers", "tokens")

    def __init__(self) -> None:
        self.tokens: dict[str, ServiceToken] = {}
        self.by_digest: dict[bytes, ServiceToken] = {}
        self.issuers: dict[str, TrustedIssuer] = {}

    def roles_of(self, principal: str) -> tuple[str, ...] | None:
        """Return a principal's sorted roles, or None if it is unknown or its issuer has changed."""
        name, *details = principal.split(SEPARATOR)
        if len(details) == 1:
            token = self.tokens.get(name)
            return None if token is None else tuple(token.roles)
        issuer = self.issuers.get(name.partition(":")[0])
        if issuer is None or len(details) != 2 or details[0] != str(issuer.revision):
            return None
        if not details[1] or details[1].strip("0123456789abcdef"):
            return None
        matches = int(details[1], 16)
        matched = (each for bit, each in enumerate(issuer.mappings) if matches >> bit & 1)
        return tuple(sorted({*mapping.roles for mapping in matched}))

    def token_of(self, principal: str) -> ServiceToken | None:
        """Return the token that a principal stands for, if any."""
        name, *details = principal.split(SEPARATOR)
        return self.tokens.get(name) if len(details) == 1 else None

    def person_of(self, principal: str) -> str:
        """Return the user or subject behind a principal: for a token, its secret's creator."""
        name, *details = principal.split(SEPARATOR)
        if len(details) != 1:
            return name
        token = self.tokens.get(name)
        if token is None:
            return ""
        creators = {str(position): each.creator for position, each in enumerate(token.retired)}
        return creators.get(details[0], "") if details[0] else token.creator

    def add_token(self, token: ServiceToken) -> None:
        """Add a token that passed ``check_token``.

        Raises:
            KvError: The name is taken, or there are too many tokens.
        """
        if token.name in self.tokens or token.digest in self.by_digest:
            raise ErrorKind.NAME_TAKEN.error()
        _require(len(self.tokens) < TOKENS_MAX, f"there are {TOKENS_MAX} tokens; revoke one first")
        self._store(token)

    def rotate_token(self, rotation: TokenRotation) -> ServiceToken:
        """Give a token a new secret, and return the changed token.

        Raises:
            KvError: The token does not exist, or has too many secrets.
        """
        token = self.tokens.get(rotation.name)
        if token is None:
            raise ErrorKind.TOKEN_NOT_FOUND.error()
        now, latest = rotation.created_at, rotation.overlap_ends_at
        # Older secrets stay too: after a lost response, the one in use is no longer the newest.
        current = RetiredSecret(token.digest, token.expires_at or latest, token.creator)
        retired = [
            replace(each, expires_at=end)
            for each in (*token.retired, current)
            if (end := min(each.expires_at, latest)) > now
        ]
        _require(
            len(retired) <= RETIRED_MAX,
            f"{RETIRED_MAX} earlier secrets of this token still work; wait until one ends, or "
            "end them all with an overlap of 0",
        )
        with_same_lifetime = token.expires_at and now + max(token.expires_at - token.created_at, 1)
        expires_at = rotation.expires_at or with_same_lifetime
        rotated = replace(
            token,
            digest=rotation.digest,
            created_at=now,
            expires_at=expires_at,
            creator=rotation.creator,
            retired=retired,
        )
        self._forget_secrets(token)
        self._store(rotated)
        return rotated

    def _store(self, token: ServiceToken) -> None:
        self.tokens[token.name] = self.by_digest[token.digest] = token
        for secret in token.retired:
            self.by_digest[secret.digest] = token

    def _forget_secrets(self, token: ServiceToken) -> None:
        del self.by_digest[token.digest]
        for secret in token.retired:
            del self.by_digest[secret.digest]

    def revoke_token(self, name: str) -> None:
        """Delete a token, or raise TOKEN_NOT_FOUND."""
        if name not in self.tokens:
            raise ErrorKind.TOKEN_NOT_FOUND.error()
        self._forget_secrets(self.tokens.pop(name))

    def set_issuer(self, issuer: TrustedIssuer, revision: int) -> None:
        """Store an issuer that passed ``check_issuer``, as changed at an auth revision.

        Raises:
            KvError: It conflicts with the stored issuers.
        """
        current = self.issuers.get(issuer.name)
        if issuer.revision and (current is None or current.revision != issuer.revision):
            raise ErrorKind.ISSUER_CHANGED.error()
        others = [other for other in self.issuers.values() if other is not current]
        _require(len(others) < ISSUERS_MAX, f"there are {ISSUERS_MAX} issuers; delete one first")
        for other in others:
            _require(
                other.issuer != issuer.issuer,
                f"issuer {other.name} has the same 'iss' value; add mappings to it instead",
            )
        self.restore_issuer(replace(issuer, revision=revision))

    def restore_issuer(self, issuer: TrustedIssuer) -> None:
        """Store an issuer as it is."""
        self.issuers = {**self.issuers, issuer.name: issuer}

    def delete_issuer(self, name: str) -> None:
        """Delete an issuer, or raise ISSUER_NOT_FOUND."""
        if name not in self.issuers:
            raise ErrorKind.ISSUER_NOT_FOUND.error()
        self.issuers = {key: issuer for key, issuer in self.issuers.items() if key != name}

    def drop_role(self, role: str, revision: int) -> None:
        """Take a deleted role from all tokens and mappings, so that a later one is not granted."""

        def without(roles: list[str]) -> list[str]:
            return [other for other in roles if other != role]

        for token in list(self.tokens.values()):
            if role in token.roles or role in token.grantors:
                roles, grantors = without(token.roles), without(token.grantors)
                self._store(replace(token, roles=roles, grantors=grantors))
        for issuer in self.issuers.values():
            if any(role in mapping.roles for mapping in issuer.mappings):
                mappings = (replace(each, roles=without(each.roles)) for each in issuer.mappings)
                remaining = [mapping for mapping in mappings if mapping.roles]
                self.restore_issuer(replace(issuer, mappings=remaining, revision=revision))


def token_principal(name: str, position: int | None = None) -> str:
    """Return the principal of a token, or of the retired secret at a position."""
    return name + SEPARATOR + ("" if position is None else str(position))


def subject_principal(issuer: TrustedIssuer, subject: str, matches: Iterable[int]) -> str:
    """Return the principal of a JWT, given the positions of the mappings that it matched."""
    bits = sum(1 << position for position in matches)
    return SEPARATOR.join((f"{issuer.name}:{subject}", str(issuer.revision), f"{bits:x}"))


def check_token(token: ServiceToken) -> None:
    """Raise INVALID_CREDENTIAL unless a new token is well-formed."""
    _check_name(token.name)
    if token.permissions:
        _require(not token.roles, "a token has either roles or its own permissions, but not both")
        _check_permissions(token.permissions)
    else:
        _check_roles(token.roles, "a token")


def check_issuer(issuer: TrustedIssuer | None) -> TrustedIssuer:
    """Return an issuer if it is well-formed, or raise INVALID_CREDENTIAL. Keys are not parsed."""
    if issuer is None:
        raise ErrorKind.INVALID_CREDENTIAL.detailed("the request has no issuer")
    _check_name(issuer.name)
    _require(bool(issuer.issuer), "the issuer is required; set it to the JWTs' 'iss' claim")
    # Otherwise a JWT for any other application would be accepted (RFC 8725 §3.9).
    _require(
        bool(issuer.audiences) and all(issuer.audiences),
        "an audience is required; set it to the 'aud' claim of JWTs for this cluster",
    )
    _require(
        len(issuer.mappings) <= MAPPINGS_MAX
        and len(msgspec.msgpack.encode(issuer)) <= ISSUER_BYTES_MAX,
        f"an issuer is limited to {MAPPINGS_MAX} mappings and {ISSUER_BYTES_MAX} bytes",
    )
    for mapping in issuer.mappings:
        _check_mapping(mapping)
    return issuer


def _check_mapping(mapping: RoleMapping) -> None:
    _check_roles(mapping.roles, "a mapping")
    _require(
        len({claim.name for claim in mapping.claims if claim.name and claim.pattern})
        == len(mapping.claims),
        "each claim in a mapping needs a distinct name and a pattern",
    )
    # A public issuer, such as a CI system, signs JWTs with any audience for all of its customers.
    patterns = [claim.pattern for claim in mapping.claims if claim.name not in _SHARED_CLAIMS]
    _require(
        any(pattern.strip("*") for pattern in (mapping.subject, *patterns)),
        "this mapping would match every JWT of the issuer; restrict it to a subject or a claim",
    )


def _check_name(name: str) -> None:
    _require(
        _NAME.fullmatch(name) is not None,
        "a name must have 1 to 128 characters, and no spaces, colons or slashes",
    )


def _check_roles(roles: list[str], holder: str) -> None:
    _require(
        0 < len(roles) <= ROLES_MAX and len("".join(roles).encode()) <= ROLES_BYTES_MAX,
        f"{holder} needs 1 to {ROLES_MAX} roles, with at most {ROLES_BYTES_MAX} bytes in all",
    )


def _check_permissions(permissions: list[Permission]) -> None:
    _require(
        len(permissions) <= PERMISSIONS_MAX
        and sum(len(each.key + each.range_end) for each in permissions) <= PERMISSIONS_BYTES_MAX,
        f"a token is limited to {PERMISSIONS_MAX} permissions and {PERMISSIONS_BYTES_MAX} bytes",
    )
    for each in permissions:
        _require(not each.admin, "a token gets the admin permission only through a role")
        _require(
            each.permType in list(PermissionType) and is_range(each.key, each.range_end),
            "each permission needs the type READ, WRITE or READWRITE, and a valid range",
        )


def _require(condition: bool, problem: str) -> None:
    if not condition:
        raise ErrorKind.INVALID_CREDENTIAL.detailed(problem)

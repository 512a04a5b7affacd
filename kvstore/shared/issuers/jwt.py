"""Verification of JSON Web Tokens (RFC 7519), following RFC 8725.

The token only selects an issuer. That issuer's document sets the audience, algorithms and keys.
"""

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from kvstore.shared.issuers.issuer import Issuer
from kvstore.shared.issuers.jwks import KeySet, candidates, canonical
from kvstore.util import jws

KEYS_TRIED_MAX: Final = 4
"""The limit if the token or the keys have no key ID. Each key costs a signature verification."""

NAME_CHARACTERS_MAX: Final = 256
GROUPS_MAX: Final = 200

_SECONDS_MAX: Final = 1 << 53
_EVENT_TYPES: Final = ("logout+jwt", "secevent+jwt")
_LOGOUT_EVENT: Final = "http://schemas.openid.net/event/backchannel-logout"
_ADDRESS_CLAIM: Final = re.compile(
    r"(?:^|[./:])(emails?|mail|email_address|preferred_username|phone|phone_number)$"
)
"""The claims that users can set themselves, also when they are nested or have a namespace."""
_EMAIL_FLAGS: Final[tuple[str, ...]] = (
    "email_verified",
    "emailVerified",
    "verified_email",  # Google's OAuth 2.0 API
    "xms_edov",  # Microsoft Entra ID: "email domain owner verified"
)
_PHONE_FLAGS: Final = ("phone_number_verified", "phone_verified")


class InvalidTokenError(Exception):
    """A rejected token. The message is sent to the client.

    Attributes:
        issuer: The issuer whose refreshed keys might verify the token, or None.
    """

    def __init__(self, reason: str, issuer: Issuer | None = None) -> None:
        super().__init__(reason)
        self.issuer = issuer


class Token(msgspec.Struct, frozen=True, gc=False):
    """A verified token.

    Attributes:
        subject: The client's name at that issuer.
        expires_at: The expiration time in Unix time, including the leeway.
        claims: All of its claims.
    """

    issuer: Issuer
    subject: str
    groups: tuple[str, ...]
    expires_at: float
    claims: Mapping[str, Any] = {}


def verify_token(
    token: bytes, issuers: Mapping[str, Issuer], keys: Mapping[str, KeySet], now: float
) -> Token:
    """Verify a bearer token.

    Args:
        token: The credential after ``Bearer``.
        issuers: The trusted issuers, by ``iss`` claim.
        keys: The fetched key sets, by issuer name.
        now: The current Unix time.

    Raises:
        InvalidTokenError: The token is rejected.
    """
    if token.count(b".") != 2:
        raise InvalidTokenError("The credential is neither a known API key nor a JWT.")
    try:
        header, claims = jws.decode_unverified(token)
    except jws.MalformedTokenError as error:
        raise InvalidTokenError(f"The token is malformed: {error}.") from error
    claimed = claims.get("iss")
    issuer = issuers.get(claimed) if isinstance(claimed, str) else None
    if issuer is None:
        raise InvalidTokenError(f"The issuer {_quote(claimed)} is not trusted.")
    if _is_event(header, claims):
        raise InvalidTokenError("A logout or security event token is not a credential.")
    expires_at = _check_claims(issuer, claims, now)
    _check_signature(issuer, header, token, keys.get(issuer.name, ()))
    subject = subject_of(claims, issuer.name_claim)
    return Token(issuer, subject, _groups(issuer, claims), expires_at, claims)


def subject_of(claims: Mapping[str, Any], name: str) -> str:
    """Return the subject in a claim.

    Raises:
        InvalidTokenError: It is missing, too long, or an unverified address.
    """
    subject = claim_at(claims, name)
    if not isinstance(subject, str) or not 0 < len(subject) <= NAME_CHARACTERS_MAX:
        raise InvalidTokenError(f"The token has no valid subject in claim {name!r}.")
    if is_unverified(claims, name):
        raise InvalidTokenError(
            f"The issuer has not verified the token's {name!r}. Verify it there, and "
            "request a new token."
        )
    return subject


def _is_event(header: Mapping[str, Any], claims: Mapping[str, Any]) -> bool:
    """Return whether a JWT reports a logout or another security event (RFC 8417).

    It has the signature, audience and subject of an ID token, but is not a credential.
    """
    kind, events = str(header.get("typ")).lower().removeprefix("application/"), claims.get("events")
    return kind in _EVENT_TYPES or (isinstance(events, dict) and _LOGOUT_EVENT in events)


def _check_claims(issuer: Issuer, claims: Mapping[str, Any], now: float) -> float:
    audience = claims.get("aud")
    names = audience if isinstance(audience, list) else [audience]
    if not any(isinstance(name, str) and name in issuer.audience for name in names):
        raise InvalidTokenError(
            f"Invalid audience {_quote(audience)}; expected {' or '.join(sorted(issuer.audience))}."
        )
    expires, not_before = unix_time_of(claims.get("exp")), unix_time_of(claims.get("nbf", 0))
    if expires is None:
        raise InvalidTokenError("The token has no valid expiration time ('exp').")
    if not_before is None:
        raise InvalidTokenError("The token has an invalid start time ('nbf').")
    if now >= expires + issuer.leeway_seconds:
        raise InvalidTokenError(f"The token expired at {_format_time(expires)}.")
    if now < not_before - issuer.leeway_seconds:
        raise InvalidTokenError(
            f"The token is not valid until {_format_time(not_before)}; check for clock skew."
        )
    return expires + issuer.leeway_seconds


def _check_signature(
    issuer: Issuer, header: Mapping[str, Any], token: bytes, fetched: KeySet
) -> None:
    algorithm, key_id = header.get("alg"), header.get("kid", "")
    if not isinstance(algorithm, str) or canonical(algorithm) not in issuer.algorithms:
        raise InvalidTokenError(
            f"Unsupported signing algorithm {_quote(algorithm)}; expected "
            f"{' or '.join(sorted(issuer.algorithms))}."
        )
    keys = candidates(issuer.keys or fetched, key_id, canonical(algorithm))
    refreshable = issuer if issuer.keys_url else None
    if not keys:
        raise InvalidTokenError("The issuer does not publish the token's signing key.", refreshable)
    if len(keys) > KEYS_TRIED_MAX:
        raise InvalidTokenError(
            f"More than {KEYS_TRIED_MAX} keys match; the token and its key need a unique key ID "
            "('kid')."
        )
    if not any(jws.has_valid_signature(token, key.public, algorithm) for key in keys):
        # The issuer may have replaced the key, and kept its ID or given it none.
        raise InvalidTokenError("The signature is invalid.", refreshable)


def claim_at(claims: Mapping[str, Any], path: str) -> Any:
    """Return the claim at a dotted path, or None.

    A name may itself contain dots, as in ``kubernetes.io.namespace``. The longest name wins.
    """
    pending = [(claims, path)]
    while pending:
        members, rest = pending.pop()
        if members.get(rest) is not None:
            return members[rest]
        for end, character in enumerate(rest):
            if character == "." and isinstance(members.get(rest[:end]), dict):
                pending.append((members[rest[:end]], rest[end + 1 :]))
    return None


def is_address(path: str) -> bool:
    """Return whether a claim can hold an email address or phone number that a user entered."""
    return _ADDRESS_CLAIM.search(path) is not None


def is_unverified(claims: Mapping[str, Any], path: str) -> bool:
    """Return whether a claim is an email address or phone number that is marked as unverified.

    Anyone can enter such a value, so it must not grant access (OpenID Connect Core §5.1, §5.7). As
    in kube-apiserver, a token without a flag passes, because many issuers never send one. Some
    send it as a string.
    """
    return any(flag != "1" and str(flag).lower() != "true" for flag in _flags_of(claims, path))


def lacks_verification(claims: Mapping[str, Any], path: str) -> bool:
    """Return whether a claim is an email address or phone number without a verification flag."""
    value = claim_at(claims, path)
    is_name = path.endswith("preferred_username") and "@" not in str(value)
    return is_address(path) and value is not None and not is_name and not _flags_of(claims, path)


def _flags_of(claims: Mapping[str, Any], path: str) -> list[Any]:
    address = _ADDRESS_CLAIM.search(path)
    if address is None:
        return []
    name, parent = address[1], path[: address.start(1)]
    flags = _PHONE_FLAGS if name.startswith("phone") else _EMAIL_FLAGS
    if name == "preferred_username":
        # Some providers use the address as the user name.
        email = claim_at(claims, parent + "email")
        if email is None or str(email).lower() != str(claim_at(claims, path)).lower():
            flags = ()
    siblings = (claim_at(claims, parent + flag) for flag in (*flags, f"{name}_verified"))
    values = [claims[flag] for flag in flags if flag in claims]
    return values + [value for value in siblings if value is not None]


def _groups(issuer: Issuer, claims: Mapping[str, Any]) -> tuple[str, ...]:
    if not issuer.groups_claim or is_unverified(claims, issuer.groups_claim):
        return ()
    value = claim_at(claims, issuer.groups_claim)
    # The ``scope`` claim is a space-separated string (RFC 8693 §4.2).
    groups = value.split() if isinstance(value, str) else value
    if groups is None:
        return ()
    if not isinstance(groups, list) or not all(isinstance(name, str) and name for name in groups):
        raise InvalidTokenError(f"The claim {issuer.groups_claim!r} is not a list of groups.")
    if len(groups) > GROUPS_MAX:
        raise InvalidTokenError(
            f"The token has {len(groups)} groups; the limit is {GROUPS_MAX}. Configure the issuer "
            "to omit groups that no route uses."
        )
    return tuple(groups)


def unix_time_of(value: object) -> float | None:
    """Return the time in a claim, or None if it is not a valid one."""
    if isinstance(value, int | float) and value is not True and 0 <= value < _SECONDS_MAX:
        return float(value)
    return None


def _format_time(seconds: float) -> str:
    try:
        return datetime.fromtimestamp(seconds, UTC).isoformat(" ", "seconds")
    except ValueError, OverflowError:
        return f"Unix time {seconds}"


def _quote(value: object) -> str:
    text = repr(value)
    return text if len(text) <= 100 else f"{text[:100]}…"

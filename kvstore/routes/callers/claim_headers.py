"""Request headers that pass a token's verified claims to instances.

With ``claims: {headers: {tenant: org.id}}`` in its issuer's document, a token that contains
``{"org": {"id": "acme"}}`` yields ``x-consumer-claim-tenant: acme``.
"""

import re
from typing import Final

import msgspec

from kvstore.routes.callers.headers import CLAIM_PREFIX, Fields, as_lines, encoded_list
from kvstore.routes.sections import Section
from kvstore.shared.issuers.jwt import InvalidTokenError, Token, claim_at, is_unverified

CLAIM_HEADERS_MAX: Final = 16
CLAIM_BYTES_MAX: Final = 4096
"""For all claim headers of a request. gRPC servers accept 8 KiB of metadata by default."""

_NAME: Final = re.compile(r"(?![Xx]-)[A-Za-z0-9][A-Za-z0-9-]{0,63}")


def read_claim_headers(claims: Section) -> tuple[tuple[bytes, str], ...]:
    """Parse an issuer's ``claims.headers`` into full header names and claim paths."""
    section = claims.section("headers", "{tenant: org.id}")
    if section is None:
        return ()
    paths: dict[bytes, str] = {}
    for name in claims.plain("headers")[0]:
        if not _NAME.fullmatch(name):
            section.reject(
                name,
                "expected up to 64 letters, digits and hyphens without x-, such as tenant for "
                f"{CLAIM_PREFIX.decode()}tenant",
            )
        header = CLAIM_PREFIX + name.lower().encode()
        if header.endswith(b"-bin"):
            section.reject(name, "gRPC would decode this header as base64; rename it")
        if header in paths:
            section.reject(name, "duplicate header")
        paths[header] = section.text(name)
        if not paths[header]:
            section.reject(name, "expected the name of a claim")
    if len(paths) > CLAIM_HEADERS_MAX:
        claims.reject("headers", f"at most {CLAIM_HEADERS_MAX} headers are allowed")
    return tuple(paths.items())


def claim_fields(token: Token) -> Fields:
    """Return the claim headers for a verified token.

    Raises:
        InvalidTokenError: They are too long. Omitting one could lift a restriction.
    """
    fields = tuple(
        (name, value)
        for name, path in token.issuer.claim_headers
        if not is_unverified(token.claims, path)
        and (value := _header_value(claim_at(token.claims, path)))
    )
    if len(as_lines(fields)) > CLAIM_BYTES_MAX:
        raise InvalidTokenError(
            f"The token's claim headers exceed {CLAIM_BYTES_MAX} bytes. Shorten the claims, or "
            f"remove some from claims.headers of issuer {token.issuer.name}."
        )
    return fields


def _header_value(claim: object) -> bytes:
    """Encode a scalar or a list of scalars. An object might hide an unverified address."""
    items = claim if isinstance(claim, list) else [claim]
    if not all(isinstance(item, str | int | float) for item in items):
        return b""
    return encoded_list(
        item if isinstance(item, str) else msgspec.json.encode(item).decode() for item in items
    )

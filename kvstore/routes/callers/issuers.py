"""Issuer documents under ``gateway/issuers/``: the trusted sources of JWTs, and auth services.

::

    issuer: https://id.example.org/
    audience: shop
    groups: [staff]

Without ``keys``, they are found by OpenID Connect discovery.

A valid token authenticates the consumer ``<document name>:<token subject>``, unless a consumer
document claims that subject.

A document with ``service`` instead of ``issuer`` is an auth service (``auth_service.py``).
"""

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kvstore.routes.callers.auth_service import AuthService, is_auth_service, read_auth_service
from kvstore.routes.callers.claim_headers import read_claim_headers
from kvstore.routes.sections import Section, reading
from kvstore.shared.issuers.issuer import DEFAULT_ALGORITHMS, LEEWAY_SECONDS, Issuer
from kvstore.shared.issuers.jwks import (
    ALGORITHMS,
    KeySet,
    UnusableKeySetError,
    canonical,
    is_private,
    read_key,
    read_keys,
)
from kvstore.shared.issuers.key_source import DISCOVERY_PATH, context_trusting, is_url, url_problem
from kvstore.shared.issuers.public_issuers import (
    can_name_groups,
    customer_claims,
    identifies_customer,
    is_public,
)
from kvstore.types.prefixes import ISSUERS_TEXT
from kvstore.util.durations import nanoseconds

LEEWAY_SECONDS_MAX: Final = 300.0


def read_issuer(name: str, data: bytes, source: str = "") -> Issuer | AuthService:
    """Parse an issuer document.

    Raises:
        ConfigError: The document is invalid. The message gives the line and the reason.
    """
    with reading(name, data, source or ISSUERS_TEXT + name) as document:
        if is_auth_service(document):
            return read_auth_service(name, document)
        return _issuer(name, document)


def _issuer(name: str, document: Section) -> Issuer:
    issuer = document.text("issuer")
    if not issuer:
        document.reject("issuer", "required; set it to the tokens' 'iss' claim")
    if document.has("service"):
        document.reject("service", "a document has either issuer (for JWTs) or service; remove one")
    audience = document.strings("audience")
    if not audience:
        # Otherwise a token issued for any other application would be accepted (RFC 8725 §3.9).
        document.reject(
            "audience", "required; set it to the 'aud' claim of tokens for this gateway"
        )
    algorithms = tuple(map(canonical, document.strings("algorithms"))) or DEFAULT_ALGORITHMS
    for algorithm in algorithms:
        if algorithm not in ALGORITHMS:
            document.reject(
                "algorithms",
                f"unsupported algorithm {algorithm}; expected one of {', '.join(ALGORITHMS)}",
            )
    values = document.plain("keys")
    url = _keys_url(document, issuer, values)
    keys, keys_problem = ((), "") if url else _inline_keys(document, values)
    claims = document.section("claims")
    parsed = Issuer(
        name=name,
        issuer=issuer,
        audience=frozenset(audience),
        algorithms=frozenset(algorithms),
        leeway_seconds=_leeway(document),
        keys_url=url,
        keys=keys,
        groups=document.strings("groups"),
        name_claim=(claims.text("name") if claims else "") or "sub",
        groups_claim=claims.text("groups") if claims else "",
        ca=_ca(document, url),
        keys_problem=keys_problem,
        claim_headers=read_claim_headers(claims) if claims else (),
    )
    if claims:
        claims.end()
    document.end()
    return _without_void_grants(parsed) if is_public(issuer) else parsed


def _without_void_grants(issuer: Issuer) -> Issuer:
    """Remove the groups that any customer of a public issuer would get, and record why."""
    iss, reason = issuer.issuer, ""
    example = customer_claims(iss)
    if not identifies_customer(iss, issuer.name_claim):
        reason = (
            f"claims: other customers of {iss} can have the same {issuer.name_claim}, so it "
            f"cannot be the name; use sub, or {example}"
        )
    if issuer.groups_claim and not can_name_groups(iss, issuer.groups_claim):
        reason = (
            f"claims: any customer of {iss} can choose its {issuer.groups_claim}, so it cannot "
            f"name groups; use {example}"
        )
        issuer = replace(issuer, groups_claim="")
    if issuer.groups:
        reason = (
            f"groups: any customer of {iss} would get them; list your subjects under a consumer's "
            f"tokens, or take the groups from a claim such as {example}"
        )
    return replace(issuer, groups=(), void_reason=reason)


def _leeway(document: Section) -> float:
    text = document.text("leeway")
    if not text:
        return LEEWAY_SECONDS
    duration_ns = nanoseconds(text)
    if duration_ns is None or duration_ns > LEEWAY_SECONDS_MAX * 1e9:
        document.reject(
            "leeway", f"expected a duration up to {LEEWAY_SECONDS_MAX:.0f}s, such as 30s"
        )
    return duration_ns / 1e9


def _keys_url(document: Section, issuer: str, values: tuple[Any, ...]) -> str:
    """Return the URL from which the keys are fetched, or an empty string if they are inline."""
    if not document.has("keys"):
        # A bare ``keys:`` is what remains after deleting the last key, so it enables nothing.
        if "keys" in document.empty_fields() or not is_url(issuer) or set(issuer) & set("?#"):
            document.reject(
                "keys",
                "required; set it to the issuer's jwks_uri or a list of keys, or omit it if "
                "'issuer' is the URL of an OpenID Connect provider",
            )
        return issuer.removesuffix("/") + DISCOVERY_PATH
    text = values[0] if len(values) == 1 else None
    if not isinstance(text, str) or "-----BEGIN" in text or text.lstrip().startswith("{"):
        return ""
    if problem := url_problem(text, issuer):
        document.reject("keys", problem)
    return text


def _inline_keys(document: Section, values: tuple[Any, ...]) -> tuple[KeySet, str]:
    """Return the pasted keys, and the reason if a complete JWKS provides none."""
    # Allow an empty list, so that the last key can be withdrawn. Rejecting the document would leave
    # that key in effect.
    if not values:
        return (), ""
    first, entries = values[0], list(values)
    is_jwks = False
    try:
        if len(values) == 1 and isinstance(first, str) and first.lstrip().startswith("{"):
            first = entries[0] = msgspec.json.decode(first)
        is_jwks = len(values) == 1 and isinstance(first, dict) and "keys" in first
        entries = first["keys"] if is_jwks else entries
        for entry in entries if isinstance(entries, list) else ():
            # Never ignore a private key, which would leak, or a key that was added by hand.
            if is_private(entry) or (not is_jwks and (isinstance(entry, str) or len(entries) == 1)):
                read_key(entry)
        return read_keys(entries), ""
    except ValueError as error:
        if is_jwks and isinstance(error, UnusableKeySetError):
            # It withdraws the previous keys, as it would if it were fetched.
            return (), str(error)
        document.reject("keys", str(error))


def _ca(document: Section, url: str) -> str:
    ca = "\n".join(document.strings("ca"))
    if ca and not url.startswith("https://"):
        document.reject("ca", "applies only to keys that are fetched over https; remove it")
    try:
        if ca:
            context_trusting(ca)
    except ValueError as error:
        document.reject("ca", str(error))
    return ca

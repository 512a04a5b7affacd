"""The store's trusted issuers: their verification settings, and the matching of role mappings."""

from kvstore.issuers.issuer import Issuer
from kvstore.issuers.jwks import ALGORITHMS, read_key_text
from kvstore.issuers.jwt import Token, claim_at, is_unverified
from kvstore.issuers.key_source import DISCOVERY_PATH, context_trusting, is_url, url_problem
from kvstore.types import RoleMapping, TrustedIssuer


def settings_of(trusted: TrustedIssuer) -> Issuer:
    """Return the settings that verify a trusted issuer's JWTs.

    Raises:
        ValueError: The keys, their URL or the CA are unusable.
    """
    url = trusted.keys_url
    if url and trusted.keys:
        raise ValueError("give either the keys or their URL, not both")
    if not url and not trusted.keys:
        if not is_url(trusted.issuer) or set(trusted.issuer) & set("?#"):
            raise ValueError(
                "give the keys or their URL, because the issuer is not the URL of an OpenID "
                "Connect provider"
            )
        url = trusted.issuer.removesuffix("/") + DISCOVERY_PATH
    if url and (problem := url_problem(url, trusted.issuer)):
        raise ValueError(f"keys URL: {problem}")
    if trusted.ca:
        if not url.startswith("https://"):
            raise ValueError("a CA applies only to keys that are fetched over https; remove it")
        context_trusting(trusted.ca)
    return Issuer(
        trusted.name,
        trusted.issuer,
        frozenset(trusted.audiences),
        # Each key is bound to its own algorithms.
        frozenset(ALGORITHMS),
        keys_url=url,
        keys=read_key_text(trusted.keys) if trusted.keys else (),
        name_claim=trusted.subject_claim or "sub",
        ca=trusted.ca,
    )


def matches(mapping: RoleMapping, token: Token) -> bool:
    """Return whether a verified JWT meets all conditions of a mapping."""
    if mapping.subject and not matches_pattern(mapping.subject, token.subject):
        return False
    return all(
        not is_unverified(token.claims, claim.name)
        and any(
            matches_pattern(claim.pattern, text)
            for text in _strings(claim_at(token.claims, claim.name))
        )
        for claim in mapping.claims
    )


def matches_pattern(pattern: str, text: str) -> bool:
    """Match a whole text, without backtracking. ``*`` is the only special character."""
    if "*" not in pattern:
        return text == pattern
    first, *middle, last = pattern.split("*")
    position, end = len(first), len(text) - len(last)
    if position > end or not (text.startswith(first) and text.endswith(last)):
        return False
    for part in middle:
        position = text.find(part, position, end)
        if position < 0:
            return False
        position += len(part)
    return True


def _strings(claim: object) -> list[str]:
    """Return a claim's strings, integers and Booleans as text. Other values never match."""
    values = claim if isinstance(claim, list) else [claim]
    return [
        value if isinstance(value, str) else str(value).lower()
        for value in values
        if isinstance(value, str | int)
    ]

"""The settings that an issuer's tokens are verified against."""

from typing import Final

import msgspec

from kvstore.shared.issuers.jwks import KeySet

DEFAULT_ALGORITHMS: Final = ("RS256", "ES256")
LEEWAY_SECONDS: Final = 30.0


class Issuer(msgspec.Struct, frozen=True, gc=False):
    """A trusted token issuer.

    Attributes:
        issuer: The expected ``iss`` claim.
        audience: The accepted ``aud`` values. A token must have at least one.
        keys_url: The URL of the JWKS or the discovery document, or empty if the keys are inline.
        groups: The groups granted to every token from this issuer.
        name_claim: The claim that holds the subject.
        groups_claim: The claim that holds additional groups, or empty.
        ca: The PEM certificates to trust when fetching keys, or empty for the system's.
        keys_problem: Why a pasted JWKS provides no keys, or empty.
        claim_headers: The request headers that a gateway sets, each with the claim that it holds.
        void_reason: Why a part of a public issuer's document has no effect, or empty.
    """

    name: str
    issuer: str
    audience: frozenset[str]
    algorithms: frozenset[str] = frozenset(DEFAULT_ALGORITHMS)
    leeway_seconds: float = LEEWAY_SECONDS
    keys_url: str = ""
    keys: KeySet = ()
    groups: tuple[str, ...] = ()
    name_claim: str = "sub"
    groups_claim: str = ""
    ca: str = ""
    keys_problem: str = ""
    claim_headers: tuple[tuple[bytes, str], ...] = ()
    void_reason: str = ""

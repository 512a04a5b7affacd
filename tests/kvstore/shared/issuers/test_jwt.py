"""JWT verification and key set parsing."""

import hashlib
import hmac
import json
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import given
from hypothesis import strategies as st

from kvstore.shared.issuers.jwks import ALGORITHMS, read_key_set
from kvstore.shared.issuers.jwt import InvalidTokenError, Token, verify_token
from tests.kvstore.routes.callers.support import (
    NOW,
    encoded,
    issuer,
    private_key,
    public_jwk,
    token,
)


def verified(text: bytes, now: float = NOW, **document: Any) -> Token:
    trusted = issuer(**document)
    return verify_token(text, {trusted.issuer: trusted}, {}, now)


def reason(text: bytes, now: float = NOW, **document: Any) -> str:
    with pytest.raises(InvalidTokenError) as raised:
        verified(text, now, **document)
    return str(raised.value)


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_valid_token_is_accepted_with_every_algorithm(algorithm: str) -> None:
    keys = [public_jwk("ES256", 1), public_jwk(algorithm)]
    result = verified(token(algorithm), keys=keys, algorithms=[algorithm], leeway="10s")
    assert (result.subject, result.expires_at) == ("ada", NOW + 70)


INVALID = {
    "expired": ({"exp": NOW - 31}, "The token expired at"),
    "missing exp": ({"exp": None}, "no valid expiration time"),
    "string exp": ({"exp": "tomorrow"}, "no valid expiration time"),
    "boolean exp": ({"exp": True}, "no valid expiration time"),
    "future nbf": ({"nbf": NOW + 31}, "not valid until"),
    "string nbf": ({"nbf": "today"}, "invalid start time"),
    "other audience": ({"aud": ["billing", 7]}, "Invalid audience ['billing', 7]; expected shop"),
    "missing audience": ({"aud": None}, "Invalid audience None; expected shop"),
    "other issuer": ({"iss": "https://id.test"}, "is not trusted"),
    "list issuer": ({"iss": ["https://id.test/"]}, "is not trusted"),
    "missing subject": ({"sub": None}, "no valid subject"),
    "empty subject": ({"sub": ""}, "no valid subject"),
    "numeric subject": ({"sub": 7}, "no valid subject"),
    "too large": ({"padding": "x" * 16 * 1024}, "exceeds 16384 bytes"),
}


@pytest.mark.parametrize(("claims", "message"), INVALID.values(), ids=INVALID.keys())
def test_invalid_claims_are_rejected(claims: dict[str, Any], message: str) -> None:
    assert message in reason(token(**claims))


def test_clock_skew_is_limited_to_the_leeway() -> None:
    assert verified(token(exp=NOW - 29, nbf=NOW + 29)).expires_at == NOW + 1
    assert "expired" in reason(token(exp=NOW), NOW + 30)


def test_token_cannot_choose_the_algorithm() -> None:
    # RFC 8725 §2.1: no signature, and the public key used as an HMAC secret.
    unsigned = token(header={"alg": "none"}).rpartition(b".")[0]
    assert "neither a known API key nor a JWT" in reason(unsigned)
    assert "signing algorithm 'none'" in reason(unsigned + b".")
    assert "signing algorithm 'none'" in reason(unsigned + b".AA")
    signed = token(header={"alg": "HS256"}).rpartition(b".")[0]
    public = json.dumps(public_jwk("ES256")).encode()
    forged = signed + b"." + encoded(hmac.digest(public, signed, hashlib.sha256))
    assert "Unsupported signing algorithm 'HS256'; expected ES256 or RS256." in reason(forged)
    # An allowed algorithm with a key that is bound to a different one.
    allowed = ["RS256", "PS256"]
    both = [public_jwk("RS256"), public_jwk("ES256")]
    other = token("RS256", header={"kid": "ES256-0"})
    assert "does not publish" in reason(other, keys=both, algorithms=allowed)
    only = [public_jwk("RS256", alg="RS256")]
    other = token("PS256", header={"kid": "RS256-0"})
    assert "does not publish" in reason(other, keys=only, algorithms=allowed)


def test_unsupported_header_is_rejected() -> None:
    assert "unsupported" in reason(token(header={"crit": ["b64"], "b64": False}))
    assert "unsupported" in reason(token(header={"kid": 7}))


def test_token_without_a_key_id_is_tried_with_a_limited_number_of_keys() -> None:
    nameless = token(header={"kid": None})
    few = [public_jwk("ES256", number) for number in (3, 2, 1, 0)]
    assert verified(nameless, keys=few).subject == "ada"
    assert "'kid'" in reason(nameless, keys=[*few, public_jwk("ES256", 4)])


def test_key_without_an_id_is_tried_for_any_key_id() -> None:
    pem = (
        private_key("ES256", 0)
        .public_key()
        .public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    )
    for key in (pem.decode(), public_jwk("ES256", kid=None)):
        keys = [public_jwk("ES256", 1), key]
        assert verified(token(), keys=keys).subject == "ada"
        assert reason(token(number=2), keys=keys) == "The signature is invalid."
        assert reason(token(header={"kid": "ES256-1"}), keys=keys) == "The signature is invalid."


def test_subject_can_be_a_nested_claim() -> None:
    claims: dict[str, Any] = {"kubernetes.io": {"serviceaccount": {"name": "api"}}}
    path = "kubernetes.io.serviceaccount.name"
    assert verified(token(**claims), claims={"name": path}).subject == "api"


def test_noncanonical_token_is_rejected() -> None:
    valid = token()
    alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_="
    for char in alphabet:
        if char != valid[-1]:
            assert reason(valid[:-1] + bytes([char]))
    assert reason(valid + b"=")


@given(st.data())
def test_modified_token_is_rejected(data: st.DataObject) -> None:
    valid = token()
    index = data.draw(st.integers(0, len(valid) - 1))
    char = data.draw(st.sampled_from(b"A.-_=+ \x00\xff9z"))
    changed = valid[:index] + bytes([char]) + valid[index + 1 :]
    if changed != valid:
        assert reason(changed)


@given(st.binary(max_size=40) | st.lists(st.binary(max_size=9).map(encoded)).map(b".".join))
def test_arbitrary_bytes_are_rejected(text: bytes) -> None:
    assert reason(text)


@pytest.mark.parametrize(
    ("claim", "claims", "groups"),
    [
        ("groups", {"groups": ["a", "Domain Users"]}, ("a", "Domain Users")),
        ("groups", {}, ()),
        ("scope", {"scope": "read write"}, ("read", "write")),
        ("realm_access.roles", {"realm_access": {"roles": ["a"]}}, ("a",)),
        ("kubernetes.io.namespace", {"kubernetes.io": {"namespace": "pay"}}, ("pay",)),
        ("access.a.b.roles", {"access": {"a": {"b": {}}, "a.b": {"roles": ["a"]}}}, ("a",)),
        ("a.b.c", {"a.b": {}, "a": {"b": {"c": "nested"}}}, ("nested",)),
        ("a.b.c", {"a": {"b.c": "short"}, "a.b": {"c": "long"}}, ("long",)),
        ("a.b", {"a": ["b"]}, ()),
        ("https://id.test/roles", {"https://id.test/roles": ["a"]}, ("a",)),
    ],
)
def test_groups_come_from_the_configured_claim(
    claim: str, claims: dict[str, Any], groups: tuple[str, ...]
) -> None:
    assert verified(token(**claims), claims={"groups": claim}).groups == groups
    assert verified(token(**claims)).groups == ()


@pytest.mark.parametrize("groups", [7, {"a": 1}, ["a", 7], [""], ["a"] * 201])
def test_invalid_groups_are_rejected(groups: object) -> None:
    assert "groups" in reason(token(groups=groups), claims={"groups": "groups"})


def test_unusable_keys_in_a_key_set_are_ignored() -> None:
    small = {"kty": "RSA", "n": encoded(b"\xff" * 128).decode(), "e": "AQAB"}
    others = [small, {"kty": "oct", "k": "AA"}, public_jwk("ES256", use="enc"), 7, {}]
    published = {"keys": [*others, public_jwk("EdDSA")]}
    (key,) = read_key_set(json.dumps(published).encode())
    assert (key.id, key.algorithms) == ("EdDSA-0", ("EdDSA",))
    for text in (b"", b"[]", b"<html>", b'{"keys": 7}', b"\xff", json.dumps({"keys": others})):
        with pytest.raises(ValueError, match=r"not a JWKS|no usable key"):
            read_key_set(text if isinstance(text, bytes) else text.encode())


ANY = st.recursive(
    st.none() | st.booleans() | st.integers() | st.sampled_from(["", "RSA", "verify", "AQAB"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=5,
)


@given(
    st.sampled_from(["ES256", "EdDSA"]),
    st.dictionaries(st.sampled_from(["kty", "crv", "x", "use", "key_ops", "alg", "kid"]), ANY),
)
def test_malformed_key_does_not_break_the_key_set(algorithm: str, odd: dict[str, Any]) -> None:
    published = {"keys": [public_jwk(algorithm, **odd), public_jwk("ES256", 1)]}
    assert read_key_set(json.dumps(published).encode())[-1].id == "ES256-1"


@pytest.mark.parametrize("algorithm", ["RS256", "PS256", "ES512", "EdDSA"])
@pytest.mark.parametrize("signature", [b"", b"\0", b"x" * 64, b"\xff" * 256, b"x" * 1_000])
def test_malformed_signature_is_rejected(algorithm: str, signature: bytes) -> None:
    forged = token(algorithm).rpartition(b".")[0] + b"." + encoded(signature)
    keys = [public_jwk(algorithm)]
    assert "signature is invalid" in reason(forged, keys=keys, algorithms=[algorithm])


def test_private_key_is_rejected() -> None:
    with pytest.raises(ValueError, match="private key"):
        read_key_set(json.dumps({"keys": [public_jwk("ES256", d="AA")]}).encode())


@pytest.mark.parametrize("flag", [False, "false", "False", 0, 1, "", [True]])
@pytest.mark.parametrize("claim", ["email", "phone_number", "https://shop.test/email"])
def test_unverified_address_is_no_subject_or_group(claim: str, flag: object) -> None:
    claims: dict[str, Any] = {claim: "ada@example.org", f"{claim}_verified": flag}
    assert "has not verified" in reason(token(**claims), claims={"name": claim})
    result = verified(token(**claims), claims={"groups": claim})
    assert (result.subject, result.groups) == ("ada", ())


@pytest.mark.parametrize("flag", [True, "true", None])
def test_address_is_the_subject_if_verified_or_without_the_flag(flag: object) -> None:
    text = token(email="ada@example.org", email_verified=flag)
    assert verified(text, claims={"name": "email"}).subject == "ada@example.org"


@pytest.mark.parametrize("flag", ["email_verified", "emailVerified", "verified_email", "xms_edov"])
@pytest.mark.parametrize("claim", ["email", "mail", "preferred_username"])
def test_every_spelling_of_the_flag_counts(claim: str, flag: str) -> None:
    claims: dict[str, Any] = {"email": "ada@example.org", claim: "ada@example.org"}
    claims[flag] = False
    assert "has not verified" in reason(token(**claims), claims={"name": claim})
    for value in (True, "1"):
        claims[flag] = value
        assert verified(token(**claims), claims={"name": claim}).subject == "ada@example.org"


def test_user_name_that_is_not_the_address_needs_no_verification() -> None:
    text = token(email="ada@example.org", email_verified=False, preferred_username="ada")
    assert verified(text, claims={"name": "preferred_username"}).subject == "ada"


def test_nested_address_follows_its_own_flag_and_the_standard_one() -> None:
    profile = {"email": "ada@example.org"}
    for text in (
        token(profile={**profile, "email_verified": False}, email_verified=True),
        token(profile=profile, email_verified=False),
    ):
        assert "has not verified" in reason(text, claims={"name": "profile.email"})


@pytest.mark.parametrize("in_key", [None, "EdDSA", "Ed25519"])
@pytest.mark.parametrize("allowed", ["EdDSA", "Ed25519"])
@pytest.mark.parametrize("in_token", ["EdDSA", "Ed25519"])
def test_ed25519_has_two_names(in_key: str | None, allowed: str, in_token: str) -> None:
    trusted = issuer(keys=[public_jwk("EdDSA", alg=in_key)], algorithms=[allowed])
    text = token("EdDSA", header={"alg": in_token})
    assert verify_token(text, {trusted.issuer: trusted}, {}, NOW).subject == "ada"


def test_logout_tokens_are_rejected() -> None:
    trusted = issuer()
    for text in (
        token(header={"typ": "logout+jwt"}),
        token(header={"typ": "application/SecEvent+JWT"}),
        token(events={"http://schemas.openid.net/event/backchannel-logout": {}}),
    ):
        with pytest.raises(InvalidTokenError, match="not a credential"):
            verify_token(text, {trusted.issuer: trusted}, {}, NOW)

"""Parsing of consumer and issuer documents."""

import json
import re
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.callers.consumer import Consumer, ConsumerDocument, read_consumer
from kvstore.routes.callers.issuers import read_issuer
from kvstore.util.jws import has_valid_signature
from tests.kvstore.routes.callers.support import jwt_issuer, private_key, public_jwk, token

HASH = "6b51d431df5d7f141cbececcf79edf3dd861c3b4069f0b11661a3eefacbba918"
BCRYPT = "$2y$05$qpLvnP0ALxPY0KYGgn5VTucgXj7hL1oDVpMiy3sKuyzyEfuZpG7rW"

CONSUMER = f"""\
# The build server
groups: [builders, no, 0123]
keys:
  - sha256: {HASH}
    note: made for Ada
    expires: 2027-12-31
password: {BCRYPT}
certificates:
  - subject: CN=ci, O="Example, Inc."
  - dns: CI.example.org
tokens:
  - issuer: staff
    subject: ada@example.org
"""

ISSUER = """\
issuer: https://id.example.org/
audience: shop
keys: https://id.example.org/jwks.json
"""


def test_consumer_document_is_parsed() -> None:
    parsed = read_consumer("ci", CONSUMER.encode())
    assert parsed.consumer == Consumer("ci", ("builders", "no", "0123"))
    assert parsed.keys[0].digest.hex() == HASH
    assert parsed.keys[0].expires_at == 1_830_211_200
    assert parsed.password == BCRYPT
    assert "dns:ci.example.org" in parsed.certificates
    assert parsed.tokens == (("staff", "ada@example.org"),)


def test_json_is_accepted_and_all_fields_are_optional() -> None:
    fields = {"groups": "builders", "keys": {"sha256": HASH}}
    parsed = read_consumer("ci", json.dumps(fields, indent="\t").encode())
    assert parsed.consumer.groups == ("builders",)
    assert len(parsed.keys) == 1
    assert read_consumer("ci", b"{}") == ConsumerDocument(Consumer("ci"))


INVALID = {
    "grups: [a]": 'line 1: unknown field "grups"; did you mean "groups"?',
    "groups: [a]\ngroups: [b]": 'line 2: duplicate field "groups"; first defined on line 1',
    "groups: [a, [b]]": "line 1: groups: expected a non-empty string",
    "groups: [a,": "line 1: invalid YAML or JSON",
    "groups:\n  - a\n - b": "line 3: invalid YAML or JSON",
    "": "line 1: expected a mapping of 'name: value' fields",
    "[a]": "line 1: expected a mapping of 'name: value' fields",
    '{"groups": &a [b], "keys":*a}': "line 1: invalid YAML or JSON: aliases are not supported",
    "groups: &a [b]\nkeys: [*a]": "line 2: invalid YAML or JSON: aliases are not supported",
    "groups: " + "[" * 500: "nested more than 64 levels",
    "#" * 70_000: "larger than 64 KiB",
    "password: open sesame": "line 1: password: expected a bcrypt hash",
    "password: " + BCRYPT.replace("$05$", "$31$"): "line 1: password: the bcrypt cost must be 4 to",
    "keys:\n  - sha256: kvg_secret": "line 2: sha256: expected the key's SHA-256",
    "keys:\n  - kvg_secret": "line 2: keys: expected a mapping",
    f"keys:\n  - sha256: {HASH}\n    expires: soon": "line 3: expires: expected a date",
    f"keys:\n  - sha256: {HASH}\n    expire: 2027-01-01": 'line 3: unknown field "expire"',
    "certificates:\n  - dns: a\n    uri: b": "certificates: each entry requires exactly one of",
    "certificates:\n  - subject: shop": "line 2: subject: expected a subject such as CN=shop",
    "certificates:\n  - subject: XY=shop": "line 2: subject: unknown attribute XY; expected one of",
    "tokens:\n  - issuer: staff": "line 2: tokens: each entry requires issuer",
}


@pytest.mark.parametrize(("text", "message"), INVALID.items(), ids=range(len(INVALID)))
def test_invalid_document_error_has_the_line_but_no_secret(text: str, message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        read_consumer("ci", text.encode())
    assert str(raised.value).startswith("gateway/consumers/ci")
    assert message in str(raised.value)
    assert "sesame" not in str(raised.value)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("name", ["", "a:b", "a/b", "*", "jörg", "a b", "a\n", "-a", "a" * 129])
def test_ambiguous_names_are_rejected(name: str) -> None:
    with pytest.raises(ConfigError, match="letters, digits"):
        read_consumer(name, b"{}")
    with pytest.raises(ConfigError, match="letters, digits"):
        jwt_issuer(name, ISSUER.encode())


@given(st.binary() | st.text("ab:-[]{}#&*!|>'\"\n \t").map(str.encode))
def test_arbitrary_bytes_parse_or_raise_config_error(data: bytes) -> None:
    with suppress(ConfigError):
        read_consumer("ci", data)


def test_issuer_requires_only_three_fields() -> None:
    parsed = jwt_issuer("staff", ISSUER.encode())
    assert parsed.keys_url == "https://id.example.org/jwks.json"
    assert parsed.algorithms == {"RS256", "ES256"}
    assert (parsed.name_claim, parsed.groups_claim, parsed.leeway_seconds) == ("sub", "", 30)


def test_issuer_keys_can_be_inline() -> None:
    public = private_key("ES256", 0).public_key()
    pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    for keys in (pem, [pem], public_jwk("ES256"), {"keys": [public_jwk("ES256")]}):
        document = {"issuer": "a", "audience": "b", "keys": keys}
        (key,) = jwt_issuer("staff", json.dumps(document).encode()).keys
        assert key.algorithms == ("ES256",)
        assert has_valid_signature(token(), key.public, "ES256")
        assert not has_valid_signature(token(number=1), key.public, "ES256")


PRIVATE = (
    private_key("ES256").private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
)

INVALID_ISSUERS = [
    ({"issuer": None}, "issuer: required; set it to the tokens' 'iss' claim"),
    ({"audience": None}, "audience: required"),
    ({"algorithms": ["HS256"]}, "algorithms: unsupported algorithm HS256; expected one of RS256"),
    ({"algorithms": ["none"]}, "algorithms: unsupported algorithm none; expected one of RS256"),
    ({"keys": None}, "keys: required"),
    ({"keys": "jwks.json"}, "expected a URL such as"),
    ({"keys": "file:///etc/passwd"}, "expected a URL such as"),
    ({"keys": "https://ada:secret@id.example.org/"}, "expected a URL such as"),
    ({"keys": "https://[::1/"}, "expected a URL such as"),
    ({"keys": "http://id.example.org/jwks.json"}, "keys: use https"),
    ({"keys": [PRIVATE]}, "keys: this is a private key"),
    ({"keys": ["-----BEGIN PUBLIC KEY-----"]}, "keys: not a PEM public key or certificate"),
    ({"keys": [{"kty": "oct", "k": "AA"}]}, "key type (kty) 'oct'; expected RSA, EC, OKP"),
    ({"keys": [{"kty": "EC"}]}, "keys: malformed EC key"),
    ({"keys": {"keys": [public_jwk("ES256"), public_jwk("ES256", d="AA")]}}, "a private key"),
    ({"keys": [public_jwk("ES256"), "-----BEGIN PUBLIC KEY-----"]}, "not a PEM public key"),
    ({"keys": {"keys": "x"}}, "keys: not a JWKS"),
    ({"keys": "{x"}, "keys: JSON is malformed"),
    ({"ca": "/etc/ca.pem"}, "ca: expected PEM certificates"),
    ({"ca": PRIVATE}, "ca: this includes a private key"),
    ({"ca": "x", "keys": []}, "ca: applies only to keys that are fetched over https"),
    ({"leeway": "1h"}, "leeway: expected a duration up to 300s"),
    ({"claims": [{"name": "a"}, {"name": "b"}]}, "claims: expected a mapping, not a list"),
    ({"claims": {"group": "a"}}, 'unknown field "group"; did you mean "groups"?'),
]


@pytest.mark.parametrize(("change", "message"), INVALID_ISSUERS, ids=range(len(INVALID_ISSUERS)))
def test_invalid_issuer_error_gives_the_reason(change: dict[str, object], message: str) -> None:
    valid = {"issuer": "https://id.example.org", "audience": "a", "keys": "https://id.example.org"}
    with pytest.raises(ConfigError) as raised:
        jwt_issuer("staff", json.dumps({**valid, **change}).encode())
    assert str(raised.value).startswith("gateway/issuers/staff, line 1: ")
    assert message in str(raised.value)


def test_documented_issuer_example_is_valid() -> None:
    page = (Path(__file__).parents[4] / "docs/gateway/authentication.md").read_text("utf-8")
    example, with_headers = re.findall(r"```yaml\n(issuer:.*?)```", page, re.DOTALL)
    assert jwt_issuer("staff", with_headers.encode()).claim_headers
    assert jwt_issuer("staff", example.encode()).groups == ("staff",)


def test_documented_auth_services_set_their_path() -> None:
    page = (Path(__file__).parents[4] / "docs/gateway/authentication.md").read_text("utf-8")
    examples = re.findall(r"```yaml\n(service:[^`]*user_header:.*?)```", page, re.DOTALL)
    assert len(examples) == 3
    for example in examples:
        assert isinstance(read_issuer("sso", example.encode()), AuthService)
        assert "\npath: /" in example


def test_http_key_url_is_allowed_for_an_http_issuer() -> None:
    fields = {"issuer": "http://keycloak:8080/", "audience": "a", "keys": "http://keycloak:8080/"}
    assert jwt_issuer("staff", json.dumps(fields).encode()).keys_url == "http://keycloak:8080/"

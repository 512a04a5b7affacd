"""The store's JWTs: signing methods, invalid tokens and the ``--auth-token`` setting."""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any

import jwt as pyjwt
import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.jwt import JwtTokens
from kvstore.store.auth.token_config import METHODS, JwtSetting, parse
from tests.support.certificates import Authority

NOW = 1_800_000_000.0
SECRET = b"a secret that is shared by all members and long enough for SHA-512..."
_CURVES = {"ES256": ec.SECP256R1(), "ES384": ec.SECP384R1(), "ES512": ec.SECP521R1()}
_RSA = [rsa.generate_private_key(public_exponent=65537, key_size=2048) for _ in range(2)]


def key_of(method: str, number: int = 0) -> Any:
    if method in _CURVES:
        return ec.generate_private_key(_CURVES[method])
    return ed25519.Ed25519PrivateKey.generate() if method == "EdDSA" else _RSA[number]


def files_of(key: Any) -> dict[str, bytes]:
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return {"priv": private, "pub": public}


def read_from(files: dict[str, bytes]) -> Callable[[str], bytes]:
    def read(path: str) -> bytes:
        if path not in files:
            raise FileNotFoundError(2, "No such file or directory", path)
        return files[path]

    return read


def tokens(
    text: str, files: dict[str, bytes], wall_clock: Callable[[], float] = lambda: NOW
) -> JwtTokens:
    setting = parse(text)
    assert setting is not None
    return JwtTokens(setting, read_from(files), wall_clock)


def forge(jwts: JwtTokens, token: str, **claims: object) -> str:
    """Replace a token's claims but keep its signature."""
    header, _, signature = token.split(".")
    body = urlsafe_b64encode(msgspec.json.encode(claims)).rstrip(b"=").decode()
    return f"{header}.{body}.{signature}"


def assert_invalid(jwts: JwtTokens, token: str) -> None:
    with pytest.raises(KvError) as raised:
        jwts.identify(token, 1)
    assert raised.value == ErrorKind.INVALID_AUTH_TOKEN.error()


@pytest.mark.parametrize("method", METHODS)
def test_every_method_round_trips_and_produces_standard_tokens(method: str) -> None:
    if method.startswith("HS"):
        files = {"priv": SECRET}
        text = f"jwt,sign-method={method},priv-key=priv,ttl=10m"
        public: Any = SECRET
    else:
        files = files_of(key_of(method))
        text = f"jwt,sign-method={method},pub-key=pub,priv-key=priv,ttl=10m"
        public = files["pub"]
    jwts = tokens(text, files)
    token = jwts.sign("alice", 7)
    assert jwts.identify(token, 99) == Identity("alice", 7)
    claims = pyjwt.decode(token, pyjwt.Key.load(public, method), options={"verify_exp": False})
    assert claims == {"username": "alice", "revision": 7, "exp": int(NOW) + 600}
    assert_invalid(jwts, forge(jwts, token, username="root", revision=7))
    assert_invalid(jwts, token[:-2])


def test_certificate_can_replace_the_public_key(tmp_path: Path) -> None:
    cert, key = Authority(tmp_path).pair("signer")
    files = {"pub": Path(cert).read_bytes(), "priv": Path(key).read_bytes()}
    signer = tokens("jwt,sign-method=ES256,pub-key=pub,priv-key=priv", files)
    verifier = tokens("jwt,sign-method=ES256,pub-key=pub", files)
    assert verifier.identify(signer.sign("root", 7), 7).user == "root"


def test_member_with_only_the_public_key_verifies_but_does_not_sign() -> None:
    files = files_of(key_of("ES256"))
    signer = tokens("jwt,sign-method=ES256,priv-key=priv", files)
    verifier = tokens("jwt,sign-method=ES256,pub-key=pub", files)
    assert signer.signing_error() is None
    assert verifier.identify(signer.sign("alice", 1), 1) == Identity("alice", 1)
    raised = verifier.signing_error()
    assert raised is not None
    assert "verify-only key" in raised.message


def test_cached_token_expires() -> None:
    now = [NOW]
    jwts = tokens("jwt,sign-method=HS256,priv-key=priv,ttl=1h30m", {"priv": SECRET}, lambda: now[0])
    token = jwts.sign("alice", 1)
    now[0] += 5399.0
    assert jwts.identify(token, 1).user == "alice"
    now[0] += 1.0
    assert_invalid(jwts, token)


def test_token_cannot_choose_the_algorithm() -> None:
    # The public key is not secret, so using it as an HMAC key must not work.
    files = files_of(key_of("RS256"))
    jwts = tokens("jwt,sign-method=RS256,pub-key=pub,priv-key=priv", files)
    header = urlsafe_b64encode(b'{"alg":"HS256","typ":"JWT"}').rstrip(b"=")
    claims = urlsafe_b64encode(b'{"username":"root","revision":1}').rstrip(b"=")
    algorithm: Any = pyjwt.algorithms.HMACAlgorithm(pyjwt.algorithms.HMACAlgorithm.SHA256)
    signature = urlsafe_b64encode(algorithm.sign(header + b"." + claims, files["pub"])).rstrip(b"=")
    assert_invalid(jwts, b".".join([header, claims, signature]).decode())
    none = urlsafe_b64encode(b'{"alg":"none"}').rstrip(b"=")
    assert_invalid(jwts, b".".join([none, claims, b""]).decode())


@pytest.mark.parametrize(
    "claims",
    [
        {"revision": 1},
        {"username": 5, "revision": 1},
        {"username": "alice"},
        {"username": "alice", "revision": "1"},
        {"username": "alice", "revision": True},
        # Revision -1 marks the members' own proposals and bypasses all checks.
        {"username": "alice", "revision": -1},
        {"username": "", "revision": -1},
        {"username": "alice", "revision": -1.5},
        {"username": "alice", "revision": 1e300},
        {"username": "alice", "revision": 1, "exp": "never"},
        {"username": "alice", "revision": 1, "exp": NOW - 1},
        {"username": "alice", "revision": 1, "nbf": NOW + 1},
    ],
)
def test_invalid_claims_are_rejected(claims: dict[str, Any]) -> None:
    jwts = tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": SECRET})
    assert_invalid(jwts, pyjwt.encode(claims, pyjwt.Key.from_secret(SECRET)))


def test_noncanonical_signature_is_rejected() -> None:
    jwts = tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": SECRET})
    token = jwts.sign("alice", 1)
    header, claims, signature = token.split(".")
    for other in (f"{signature}=", f"{signature[:5]}!{signature[5:]}", f" {signature}"):
        assert_invalid(jwts, f"{header}.{claims}.{other}")
    assert jwts.identify(token, 1) == Identity("alice", 1)


@pytest.mark.parametrize("token", ["", "a.b", "a.b.c", "....", "é.é.é", "VhgmAvJOCAQwJQxb.44"])
def test_malformed_token_is_rejected(token: str) -> None:
    assert_invalid(tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": SECRET}), token)


def test_deeply_nested_token_is_rejected() -> None:
    jwts = tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": SECRET})
    header, claims, signature = jwts.sign("alice", 1).split(".")
    deep = urlsafe_b64encode(b'{"a":' + b"[" * 5000).rstrip(b"=").decode()
    assert_invalid(jwts, f"{deep}.{claims}.{signature}")
    assert_invalid(jwts, f"{header}.{deep}.{signature}")


def test_setting_accepts_simple_and_all_jwt_options() -> None:
    assert parse("simple") is None
    assert parse("jwt,sign-method=PS384,pub-key=a,priv-key=b,ttl=90s") == JwtSetting(
        "PS384", "a", "b", 90.0
    )
    assert parse("jwt,sign-method=EdDSA,pub-key=a") == JwtSetting("EdDSA", "a", "", 300.0)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "simple"),
        ("plain", "simple"),
        ("jwt", "sign-method must be one of RS256"),
        ("jwt,sign-method=none,priv-key=k", "'none'"),
        ("jwt,sign-method=RS256", "needs priv-key=FILE"),
        ("jwt,sign-method=HS256,pub-key=k", "shared secret"),
        ("jwt,sign-method=RS256,priv-key=k,ttl=5", "ttl must be a duration"),
        ("jwt,sign-method=RS256,priv-key=k,ttl=0s", "ttl must be a duration"),
        ("jwt,sign-method=RS256,key=k", "priv-key=…"),
        ("jwt,sign-method=RS256,priv-key", "priv-key=…"),
        ("jwt,sign-method=RS256,priv-key=a,priv-key=b", "duplicate option"),
    ],
)
def test_invalid_setting_names_the_valid_values(text: str, message: str) -> None:
    with pytest.raises(ConfigError, match=r"^--auth-token: ") as raised:
        parse(text)
    assert message in str(raised.value)


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({}, "priv: No such file"),
        ({"priv": b"secret stuff", "pub": b""}, "priv does not contain a valid RS256 key"),
        ({**files_of(_RSA[0]), "pub": files_of(_RSA[1])["pub"]}, "is not the public key of"),
        ({**files_of(_RSA[0]), "priv": files_of(_RSA[0])["pub"]}, "does not contain a private key"),
        (files_of(key_of("ES256")), "does not contain a valid RS256 key"),
    ],
)
def test_key_errors_name_the_file_but_not_its_contents(
    files: dict[str, bytes], message: str
) -> None:
    with pytest.raises(ConfigError) as raised:
        tokens("jwt,sign-method=RS256,pub-key=pub,priv-key=priv", files)
    assert message in str(raised.value)
    assert "secret stuff" not in str(raised.value)


def test_short_secret_is_reported_but_works() -> None:
    weak = tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": b"short"})
    assert weak.weakness
    assert weak.identify(weak.sign("alice", 1), 1) == Identity("alice", 1)
    assert not tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": SECRET}).weakness


def test_token_has_etcd_claims() -> None:
    jwts = tokens("jwt,sign-method=HS256,priv-key=priv", {"priv": SECRET})
    body = jwts.sign("alice", 3).split(".")[1]
    assert msgspec.json.decode(urlsafe_b64decode(body + "==")) == {
        "username": "alice",
        "revision": 3,
        "exp": int(NOW) + 300,
    }

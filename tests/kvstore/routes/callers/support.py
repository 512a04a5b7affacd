"""Test issuers, keys, tokens and passwords."""

import json
from base64 import urlsafe_b64encode
from functools import cache
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from jwt.algorithms import get_default_algorithms

from kvstore.routes.callers.api_keys import RANDOM_BYTES, new_key
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.shared.issuers.issuer import Issuer

NOW = 1_800_000_000.0
KEY = new_key(b"k" * RANDOM_BYTES)


@cache
def private_key(algorithm: str, number: int = 0) -> Any:
    """Return a private key, the same one for the same arguments."""
    if algorithm.startswith("ES"):
        curves = {"ES256": ec.SECP256R1(), "ES384": ec.SECP384R1(), "ES512": ec.SECP521R1()}
        return ec.generate_private_key(curves[algorithm])
    if algorithm == "EdDSA":
        return ed25519.Ed25519PrivateKey.generate()
    if algorithm != "RSA":
        # RSA keys are slow to generate, and one serves all RSA algorithms.
        return private_key("RSA")
    return rsa.generate_private_key(65537, 2048)


def public_jwk(algorithm: str, number: int = 0, **more: object) -> dict[str, Any]:
    """Return the public key as a JWK."""
    public = private_key(algorithm, number).public_key()
    jwk = get_default_algorithms()[algorithm].to_jwk(public, as_dict=True)
    return {**jwk, "kid": f"{algorithm}-{number}", **more}


def issuer(name: str = "staff", **more: object) -> Issuer:
    """Return an issuer with an inline ES256 key."""
    document = {
        "issuer": "https://id.test/",
        "audience": ["shop"],
        "keys": [public_jwk("ES256")],
        **more,
    }
    return jwt_issuer(name, json.dumps(document).encode())


def jwt_issuer(name: str, data: bytes) -> Issuer:
    """Parse an issuer document that is not an auth service."""
    parsed = read_issuer(name, data)
    assert isinstance(parsed, Issuer)
    return parsed


def token(
    algorithm: str = "ES256",
    number: int = 0,
    header: dict[str, object] | None = None,
    **claims: object,
) -> bytes:
    """Return a valid token with these overrides. None removes a claim or header."""
    head = {"alg": algorithm, "kid": f"{algorithm}-{number}", **(header or {})}
    defaults = {"iss": "https://id.test/", "aud": "shop", "sub": "ada", "exp": NOW + 60}
    payload = {name: value for name, value in (defaults | claims).items() if value is not None}
    signed = b".".join(
        encoded(json.dumps({k: v for k, v in part.items() if v is not None}).encode())
        for part in (head, payload)
    )
    signature = get_default_algorithms()[algorithm].sign(signed, private_key(algorithm, number))
    return signed + b"." + encoded(signature)


def encoded(data: bytes) -> bytes:
    """Encode data as unpadded base64url."""
    return urlsafe_b64encode(data).rstrip(b"=")


@cache
def hashed(password: str) -> str:
    return hash_of_password(password, 4)

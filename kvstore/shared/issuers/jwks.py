"""Public keys for token verification, in JSON Web Key (RFC 7517) or PEM format.

Each key is bound to its algorithms, which prevents algorithm confusion (RFC 8725 §3.1). Shared
secrets (``HS256``) are not supported, because anyone who can read the documents could then sign
tokens.
"""

import re
from collections.abc import Iterable
from functools import cache
from typing import Any, Final

import msgspec
lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
lazy from cryptography.hazmat.primitives.serialization import load_pem_public_key
lazy from jwt.algorithms import get_default_algorithms

RSA: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
CURVES: Final = {"P-256": "ES256", "P-384": "ES384", "P-521": "ES512", "Ed25519": "EdDSA"}
ALGORITHMS: Final = (*RSA, *CURVES.values())

RSA_BITS_MIN: Final = 2048
KEYS_MAX: Final = 100
KEY_SET_BYTES_MAX: Final = 1 << 20

_ABSENT: Final = (None, "null")
"""Some issuers write unused members as null, which a pasted document reads as a string."""
_FAMILIES: Final = {"RSA": "RS256", "EC": "ES256", "OKP": "EdDSA"}
"""An algorithm for each key type, used only to parse the key."""


class Key(msgspec.Struct, frozen=True, gc=False):
    """A public key.

    Attributes:
        id: The key ID (``kid``), or empty.
        algorithms: The algorithms it may be used with.
        public: The ``cryptography`` key object.
    """

    id: str
    algorithms: tuple[str, ...]
    public: Any


type KeySet = tuple[Key, ...]


class UnusableKeySetError(ValueError):
    """A well-formed JWKS that provides no keys. It still withdraws the previous keys."""


def canonical(algorithm: str) -> str:
    """Return an algorithm's name in ``ALGORITHMS``. RFC 9864 replaces EdDSA with Ed25519."""
    return "EdDSA" if algorithm == "Ed25519" else algorithm


def read_key_set(data: bytes) -> KeySet:
    """Parse the keys of a published JWKS.

    Unsupported keys are ignored, as RFC 7517 §5 recommends.

    Raises:
        UnusableKeySetError: The set has no usable key, or too many keys.
        ValueError: The data is not a JWKS.
    """
    try:
        jwks = msgspec.json.decode(data, type=dict[str, Any])
        entries = jwks["keys"]
    except msgspec.DecodeError, KeyError, RecursionError, UnicodeDecodeError:
        entries = None
    return read_keys(entries)


def read_key_text(text: str) -> KeySet:
    """Parse pasted keys: a JWKS, or any number of PEM public keys and certificates.

    Raises:
        ValueError: There is no usable key, or there is a private one.
    """
    if text.lstrip().startswith("{"):
        keys = read_key_set(text.encode())
        for entry in filter(is_private, msgspec.json.decode(text)["keys"]):
            # Ignoring it would leave a secret in the store.
            read_key(entry)
        return keys
    blocks = re.split("(?=-----BEGIN )", text)[1:] or [text]
    if len(blocks) > KEYS_MAX:
        raise ValueError(f"there are {len(blocks)} keys; the limit is {KEYS_MAX}")
    return tuple(map(read_key, blocks))


def read_keys(entries: object) -> KeySet:
    """Parse the ``keys`` member of a JWKS, whether it was fetched or pasted.

    Raises:
        UnusableKeySetError: The set has no usable key, or too many keys.
        ValueError: The value is not a list.
    """
    if not isinstance(entries, list):
        raise ValueError(  # noqa: TRY004 - invalid data, not a wrong argument type
            'not a JWKS; expected JSON such as {"keys": [...]}'
        )
    if len(entries) > KEYS_MAX:
        raise UnusableKeySetError(f"the JWKS has {len(entries)} keys; the limit is {KEYS_MAX}")
    keys, reasons = [], []
    for entry in entries:
        try:
            keys.append(read_key(entry))
        except ValueError as error:
            reasons.append(str(error))
    if not keys:
        reason = "; ".join(dict.fromkeys(reasons)) or "the list is empty"
        raise UnusableKeySetError(f"the JWKS has no usable key: {reason}")
    return tuple(keys)


def is_private(value: object) -> bool:
    """Return whether a JSON Web Key or PEM string holds a private key."""
    if isinstance(value, dict):
        return value.get("d") not in _ABSENT
    return isinstance(value, str) and "PRIVATE KEY" in value


def read_key(value: object) -> Key:
    """Parse a JSON Web Key or a PEM string.

    Raises:
        ValueError: The key is unusable. The message never quotes key material.
    """
    if isinstance(value, str):
        return Key("", *_checked(_load_pem(value.encode())))
    if not isinstance(value, dict):
        raise ValueError(  # noqa: TRY004 - as above
            "expected a JSON Web Key or a PEM public key"
        )
    value = {member: entry for member, entry in value.items() if entry not in _ABSENT}
    kind = value.get("kty")
    if not isinstance(kind, str) or kind not in _FAMILIES:
        raise ValueError(f"unsupported key type (kty) {kind!r}; expected {', '.join(_FAMILIES)}")
    if "d" in value:
        raise ValueError(
            "this is a private key; keep it with the signer and publish only the public key"
        )
    uses = value.get("key_ops", ["verify"])
    if value.get("use", "sig") != "sig" or not isinstance(uses, list) or "verify" not in uses:
        raise ValueError("the key is not a signature verification key")
    # This can fail to load a library, which does not mean that the key is malformed.
    family = _algorithm(_FAMILIES[kind])
    try:
        public = family.from_jwk(value)
    except Exception as error:
        # PyJWT raises many undocumented exception types here.
        raise ValueError(f"malformed {kind} key") from error
    algorithms, public = _checked(public)
    only = value.get("alg")
    if only is not None:
        algorithms = tuple(name for name in algorithms if name == canonical(str(only)))
        if not algorithms:
            raise ValueError(f"this {kind} key cannot be used with algorithm {only!r}")
    return Key(str(value.get("kid", "")), algorithms, public)


def _load_pem(data: bytes) -> Any:
    if b"PRIVATE KEY" in data:
        raise ValueError(
            "this is a private key; extract the public key with 'openssl pkey -pubout'"
        )
    try:
        if b"BEGIN CERTIFICATE" in data:
            return x509.load_pem_x509_certificate(data).public_key()
        return load_pem_public_key(data)
    except Exception as error:
        raise ValueError("not a PEM public key or certificate") from error


def _checked(public: Any) -> tuple[tuple[str, ...], Any]:
    if isinstance(public, rsa.RSAPublicKey):
        if public.key_size < RSA_BITS_MIN:
            raise ValueError(
                f"RSA keys require at least {RSA_BITS_MIN} bits, not {public.key_size}"
            )
        return RSA, public
    if isinstance(public, ec.EllipticCurvePublicKey):
        curve = {"secp256r1": "P-256", "secp384r1": "P-384", "secp521r1": "P-521"}
        if public.curve.name in curve:
            return (CURVES[curve[public.curve.name]],), public
    if isinstance(public, ed25519.Ed25519PublicKey):
        return ("EdDSA",), public
    raise ValueError(f"unsupported key; expected RSA or one of the curves {', '.join(CURVES)}")


def candidates(keys: Iterable[Key], key_id: str, algorithm: str) -> list[Key]:
    """Return the keys that may have signed a token.

    The key ID is only a hint (RFC 7515 §4.1.4), so a key without one, such as a PEM key, is tried
    if no key has that ID.
    """
    usable = [key for key in keys if algorithm in key.algorithms]
    if not key_id:
        return usable
    return [key for key in usable if key.id == key_id] or [key for key in usable if not key.id]


@cache
def _algorithm(name: str) -> Any:
    return get_default_algorithms()[name]

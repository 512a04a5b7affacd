"""Strict JWT decoding on top of PyJWT, shared by the store and the gateway.

PyJWT parses tokens and verifies signatures. This module adds the rules that it does not enforce: a
size limit, a single encoding per token, no critical extensions, and strict JSON in the claims.
Callers validate the claims themselves, because they cache tokens and use an injected clock.
"""

import re
from functools import cache
from typing import Any, Final

import msgspec
lazy from jwt import Key, PyJWS, PyJWTError

TOKEN_BYTES_MAX: Final = 16 * 1024

# Base64url without padding or stray trailing bits (RFC 4648 §3.5). Otherwise one token would have
# many spellings, each taking up an entry in a cache of verified tokens.
_SEGMENT: Final = rb"(?:[\w-]{4})*(?:[\w-][AQgw]|[\w-]{2}[AEIMQUYcgkosw048])?"
_COMPACT: Final = re.compile(rb"\.".join([_SEGMENT] * 3))

# Unlike the json module that PyJWT uses, msgspec rejects NaN, Infinity and lone surrogates.
_decode_claims: Final = msgspec.json.Decoder(dict[str, Any]).decode


class MalformedTokenError(ValueError):
    """A token that is not an acceptable JWT, regardless of its signature."""


def decode_unverified(token: bytes) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return a token's header and claims. Do not trust them until ``has_valid_signature`` passes.

    Raises:
        MalformedTokenError: The token is too large or malformed, or it has a ``crit`` header.
    """
    if len(token) > TOKEN_BYTES_MAX:
        raise MalformedTokenError(f"it exceeds {TOKEN_BYTES_MAX} bytes")
    if not _COMPACT.fullmatch(token):
        raise MalformedTokenError("it is not three canonical base64url segments")
    try:
        decoded = _jws().decode_complete(token, options={"verify_signature": False})
        header, claims = decoded["header"], _decode_claims(decoded["payload"])
    except (PyJWTError, msgspec.DecodeError, ValueError, RecursionError) as error:
        # PyJWT's messages may quote the token at any length.
        raise MalformedTokenError("its header or claims are invalid or unsupported") from error
    if "crit" in header:
        # No extensions are supported (RFC 7515 §4.1.11), not even the one that PyJWT accepts.
        raise MalformedTokenError("critical header extensions ('crit') are unsupported")
    return header, claims


def has_valid_signature(token: bytes, key: Any, algorithm: str) -> bool:
    """Return whether a token that passed ``decode_unverified`` is signed with this key.

    The algorithm must come from an allow-list for the key. If the token could choose it, anyone
    could sign with a public key as if it were a shared secret (RFC 8725 §3.1).
    """
    try:
        _jws().decode_complete(token, _bind(key, algorithm), algorithms=[algorithm])
    except PyJWTError, RecursionError:
        return False
    return True


def sign(claims: dict[str, Any], key: Any, algorithm: str) -> str:
    """Return a signed token with the given claims."""
    return _jws().encode(msgspec.json.encode(claims), _bind(key, algorithm))


def _bind(key: Any, algorithm: str) -> Key:
    return Key.load(key, algorithm, jws=_jws())


@cache
def _jws() -> PyJWS:
    decoder = PyJWS()
    # The name from RFC 9864.
    decoder.register_algorithm("Ed25519", decoder.get_algorithm_by_name("EdDSA"))
    return decoder

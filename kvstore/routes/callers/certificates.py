"""Client certificate names, from consumer documents and from Python's ``ssl`` module.

The TLS layer has already verified the certificate. A document identifies it by any of::

    certificates:
      - subject: CN=shop,O=Example
      - dns: shop.internal
      - uri: spiffe://example.org/shop
      - email: shop@example.org
      - ip: 10.0.0.7

Both sources are normalized to strings such as ``dns:shop.internal``.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from kvstore.routes.sections import Section

SUBJECT_CHARACTERS_MAX: Final = 1_000

_ATTRIBUTES: Final = {
    "C": "countryName",
    "CN": "commonName",
    "DC": "domainComponent",
    "EMAILADDRESS": "emailAddress",
    "L": "localityName",
    "O": "organizationName",
    "OU": "organizationalUnitName",
    "S": "stateOrProvinceName",
    "ST": "stateOrProvinceName",
    "STREET": "streetAddress",
    "UID": "userId",
}
_ALTERNATIVES: Final = {"DNS": "dns", "URI": "uri", "email": "email", "IP Address": "ip"}

_ATTRIBUTE: Final = re.compile(
    r"""\s*([A-Za-z]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|((?:[^,+"\\]|\\.)*?))\s*(?:[,+]|$)"""
)
_ESCAPED: Final = re.compile(r"((?:\\[0-9A-Fa-f]{2})+)|\\(.)")
"""Hex-escaped UTF-8 bytes, or an escaped special character."""


def names_of_certificate(certificate: Mapping[str, Any] | None) -> tuple[str, ...]:
    """Return the normalized names of a client certificate.

    Args:
        certificate: The result of ``getpeercert()``, which is empty if it was not verified.
    """
    if not certificate:
        return ()
    subject = [
        (attribute, value) for rdn in certificate.get("subject", ()) for attribute, value in rdn
    ]
    names = [_subject(subject)] if subject else []
    for kind, value in certificate.get("subjectAltName", ()):
        if kind in _ALTERNATIVES:
            names.append(_name(_ALTERNATIVES[kind], value))
    return tuple(dict.fromkeys(names))


def read_certificates(document: Section) -> tuple[str, ...]:
    """Parse the certificate names of a consumer document.

    Raises:
        ConfigError: An entry is invalid.
    """
    names = []
    for entry in document.sections("certificates"):
        named = [kind for kind in ("subject", *_ALTERNATIVES.values()) if entry.text(kind)]
        entry.end()
        if len(named) != 1:
            document.reject(
                "certificates", "each entry requires exactly one of subject, dns, uri, email or ip"
            )
        kind, text = named[0], entry.text(named[0])
        if kind == "subject":
            names.append(_subject(_attributes(entry, text)))
        else:
            names.append(_name(kind, text))
    return tuple(names)


def _attributes(entry: Section, text: str) -> list[tuple[str, str]]:
    """Parse a subject in RFC 4514 format or as printed by any OpenSSL version."""
    parts, end = [], 0
    if len(text) > SUBJECT_CHARACTERS_MAX:
        entry.reject("subject", f"longer than {SUBJECT_CHARACTERS_MAX} characters")
    while end < len(text):
        part = _ATTRIBUTE.match(text, end)
        if part is None:
            entry.reject("subject", f"expected a subject such as CN=shop,O=Example, not {text!r}")
        name = _ATTRIBUTES.get(part.group(1).upper())
        if name is None:
            entry.reject(
                "subject",
                f"unknown attribute {part.group(1)}; expected one of {', '.join(_ATTRIBUTES)}",
            )
        quoted = part.group(2)
        value = part.group(3) if quoted is None else quoted
        parts.append((name, _ESCAPED.sub(_unescaped, value)))
        end = part.end()
    return parts


def _unescaped(match: re.Match[str]) -> str:
    digits, character = match.groups()
    return character or bytes.fromhex(digits.replace("\\", "")).decode(errors="replace")


def _subject(parts: Iterable[tuple[str, str]]) -> str:
    """Sort the attributes, because RFC 4514 and OpenSSL list them in opposite orders."""
    return f"subject:{sorted(parts)}"


def _name(kind: str, value: str) -> str:
    if kind == "dns":
        value = value.lower()
    elif kind == "ip":
        # An invalid address matches only the identical string.
        with suppress(ValueError):
            value = str(ipaddress.ip_address(value.strip()))
    return f"{kind}:{value}"

"""The parser for the route fields that shape responses: ``cors`` and ``response_headers``."""

import re
from typing import Final

from kvstore.routes.headers.response_headers import HOP_BY_HOP
from kvstore.routes.parsing.condition_parser import FIELD_NAME, HOST, read_fields, read_methods
from kvstore.routes.sections import Section
from kvstore.routes.table.cors import ANY_ORIGIN, CORS_HEADERS, Cors
from kvstore.routes.table.policy import ResponsePolicy
from kvstore.util.durations import nanoseconds

MAX_AGE_SECONDS_MAX: Final = 24 * 3600
"""No browser caches a preflight for longer."""

_ORIGIN: Final = re.compile(r"([a-z][a-z0-9+.-]*://)([^/?#]+?)(:[0-9]{1,5})?", re.ASCII)
_DEFAULT_PORTS: Final = {"http://": ":80", "https://": ":443"}
_MANAGED: Final = HOP_BY_HOP | {b"grpc-message", b"grpc-status", b"sec-websocket-accept"}


def read_response_policy(cors: Section | None, headers: Section | None) -> ResponsePolicy | None:
    """Parse a route's ``cors`` and ``response_headers``, or return None if it has neither."""
    if cors is None and headers is None:
        return None
    removed, lines = _edits(headers, has_cors=bool(cors)) if headers else (frozenset[bytes](), b"")
    return ResponsePolicy(removed, lines, _cors(cors) if cors else None)


def _edits(section: Section, *, has_cors: bool) -> tuple[frozenset[bytes], bytes]:
    section.only(("set", "remove"))
    if len(section.sections("set")) > 1:
        section.reject("set", "expected a mapping, not a list")
    fields, removed = dict(read_fields(section, "set")), _names(section, "remove")
    for name in (*fields, *removed):
        field = "set" if name in fields else "remove"
        if b"*" in name:
            section.reject(field, "wildcards are not supported; list each header")
        if name in _MANAGED:
            section.reject(field, f"{name.decode()} is managed by the gateway; remove it")
        if has_cors and name in CORS_HEADERS:
            section.reject(field, f"{name.decode()} is managed by the route's cors; remove it")
        if name in fields and name in removed:
            section.reject(field, f"{name.decode()} is both set and removed; setting it is enough")
    lines = b"".join(b"%b: %b\r\n" % field for field in fields.items())
    return frozenset([*fields, *removed]), lines


def _cors(section: Section) -> Cors:
    section.only(("origins", "methods", "headers", "expose_headers", "credentials", "max_age"))
    origins = dict.fromkeys(_origin(section, text) for text in section.strings("origins"))
    if not origins:
        section.reject("origins", "required; list origins such as https://app.example.com, or '*'")
    credentials = section.boolean("credentials") or False
    headers, exposed = _names(section, "headers"), _names(section, "expose_headers")
    if credentials and ANY_ORIGIN in origins:
        section.reject(
            "credentials", "with the origin '*', any site could act as your users; list the origins"
        )
    if credentials and b"*" in exposed:
        section.reject("expose_headers", "browsers ignore '*' with credentials; list the headers")
    patterns = [origin.partition(b"*") for origin in origins]
    return Cors(
        frozenset(origin for origin in origins if b"://*" not in origin),
        tuple((scheme, domain) for scheme, _, domain in patterns if domain),
        frozenset() if "*" in section.strings("methods") else read_methods(section),
        frozenset(() if b"*" in headers else headers),
        tuple(exposed),
        credentials,
        _max_age(section),
    )


def _origin(section: Section, text: str) -> bytes:
    """Return an origin as browsers serialize it."""
    if text == "*":
        return ANY_ORIGIN
    match = _ORIGIN.fullmatch(text.lower())
    if not text.isascii():
        section.reject("origins", f"use the Punycode (xn--) form of {text!r}")
    if match is None or not HOST.fullmatch(match[2]):
        section.reject(
            "origins",
            "expected an origin without a path or trailing slash, such as https://app.example.com "
            f"or https://*.example.com, not {text!r}",
        )
    scheme, host, port = match.groups("")
    return (scheme + host + ("" if port == _DEFAULT_PORTS.get(scheme) else port)).encode()


def _names(section: Section, field: str) -> dict[bytes, None]:
    """Return a list's header names in lowercase, in order and without duplicates."""
    names = section.strings(field)
    for name in names:
        if not FIELD_NAME.fullmatch(name):
            section.reject(field, f"invalid header name {name!r}")
    return dict.fromkeys(name.lower().encode() for name in names)


def _max_age(section: Section) -> int | None:
    text = section.text("max_age")
    if not text:
        return None
    # The header counts seconds, so users expect a bare number to work.
    duration_ns = nanoseconds(f"{text}s" if text.isdecimal() else text)
    if duration_ns is None or not 0 <= duration_ns <= MAX_AGE_SECONDS_MAX * 10**9:
        section.reject("max_age", f"expected a duration up to 24h, such as 10m, not {text!r}")
    return duration_ns // 10**9

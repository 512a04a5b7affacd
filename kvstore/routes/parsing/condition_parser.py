"""The parser for a route's match conditions: host, path, methods and headers."""

import difflib
import re
from typing import Final

from kvstore.routes.callers.headers import CONSUMER, GROUPS
from kvstore.routes.sections import Section
from kvstore.routes.table.matchers import METHODS, Conditions, Fields, read_path

HOST: Final = re.compile(r"(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\]")
FIELD_NAME: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")  # RFC 9110 §5.6.2


def read_conditions(document: Section) -> Conditions:
    """Parse the match conditions of a route document."""
    hosts = tuple(dict.fromkeys(_host(document, text) for text in document.strings("host")))
    try:
        path = read_path(document.text("path") or "/*")
    except ValueError as error:
        document.reject("path", str(error))
    headers = read_fields(document, "headers")
    for name, _ in headers:
        if name == b"host":
            document.reject("headers", "match the host with the top-level host field instead")
        if name in (CONSUMER, GROUPS):
            document.reject("headers", f"any client can send {name.decode()}; use allow instead")
    return Conditions(hosts, path, read_methods(document), headers)


def read_methods(section: Section) -> frozenset[bytes]:
    """Parse a section's ``methods``. The result is empty if the field is absent."""
    methods = {text.upper() for text in section.strings("methods")}
    for method in sorted(methods.difference(METHODS)):
        close = difflib.get_close_matches(method, METHODS, 1)
        hint = f'; did you mean "{close[0]}"?' if close else ""
        section.reject("methods", f'unknown HTTP method "{method}"{hint}')
    if "GET" in methods:
        # HEAD is GET without the body (RFC 9110 §9.3.2).
        methods.add("HEAD")
    return frozenset(method.encode() for method in methods)


def read_fields(section: Section, name: str) -> Fields:
    """Parse a mapping of headers into sorted pairs with lowercase names."""
    fields: dict[bytes, bytes] = {}
    for entry, names in zip(section.sections(name), section.plain(name), strict=True):
        for header in names:
            key, value = header.lower().encode(), entry.text(header)
            if not FIELD_NAME.fullmatch(header):
                entry.reject(header, "invalid header name")
            if not value or value != value.strip() or not value.isprintable():
                entry.reject(
                    header, "expected a value without line breaks or surrounding whitespace"
                )
            if key in fields:
                entry.reject(header, "duplicate header")
            fields[key] = value.encode()
    return tuple(sorted(fields.items()))


def _host(document: Section, text: str) -> bytes:
    host = text.lower().removesuffix(".")
    if not HOST.fullmatch(host):
        reason = f"expected a host such as shop.example.com or *.example.com, not {text!r}"
        if re.fullmatch(r".+:[0-9]+", host):
            reason = f"a host must not include a port; use {host.rpartition(':')[0]}"
        elif not host.isascii():
            reason = f"use the Punycode (xn--) form of {text!r}"
        document.reject("host", reason)
    return host.encode()

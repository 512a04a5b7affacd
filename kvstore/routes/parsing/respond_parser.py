"""The parser for a route's ``respond``."""

import re
from typing import Final

from kvstore.routes.headers.response_headers import HOP_BY_HOP
from kvstore.routes.parsing.condition_parser import read_fields
from kvstore.routes.sections import Section
from kvstore.routes.table.fixed_response import FixedResponse, Location
from kvstore.routes.table.matchers import PathPattern

_REDIRECTS: Final = (301, 302, 303, 307, 308)
_WITHOUT_BODY: Final = (204, 205, 304)
_PARAMETER: Final = re.compile(rb"\{([^{}]*)\}")
_URL: Final = re.compile(rb"[\x21-\x7e]+")
# Browsers read a backslash as a slash, and //name as a host.
_FIXED_HOST: Final = re.compile(rb"(?:[A-Za-z][A-Za-z0-9+.-]*://[^/\\?#{}*]+)?/(?![/\\])")


def read_respond(section: Section, path: PathPattern, replaced: frozenset[bytes]) -> FixedResponse:
    """Parse a route's ``respond``, given the headers that its ``response_headers`` replace."""
    section.only(("status", "headers", "body"))
    text = section.text("status")
    if not re.fullmatch(r"[2-5][0-9][0-9]", text, re.ASCII):
        actual = f", not {text!r}" if text else ""
        section.reject("status", f"expected a status from 200 to 599, such as 503{actual}")
    status, body = int(text), section.text("body").encode()
    if body and status in _WITHOUT_BODY:
        section.reject("body", f"a response with status {status} has no body; remove it")
    fields = dict(read_fields(section, "headers"))
    for name in fields:
        if name in HOP_BY_HOP or name == b"date":
            section.reject("headers", f"{name.decode()} is managed by the gateway; remove it")
        if name in replaced:
            section.reject("headers", f"{name.decode()} is also in response_headers; remove one")
    url = fields.pop(b"location", b"")
    if status in _REDIRECTS and not url:
        section.reject("headers", "a redirect needs a location, such as {location: /new}")
    if body:
        fields.setdefault(b"content-type", b"text/plain; charset=utf-8")
    lines = b"".join(b"%b: %b\r\n" % field for field in fields.items())
    return FixedResponse(status, lines, body, _location(section, url, path) if url else None)


def _location(section: Section, url: bytes, path: PathPattern) -> Location:
    if not _URL.fullmatch(url):
        section.reject("headers", "percent-encode the spaces and non-ASCII letters in location")
    has_rest = url.endswith(b"/*")
    if (has_rest or _PARAMETER.search(url)) and not _FIXED_HOST.match(url):
        section.reject(
            "headers",
            "a client must not choose the host of a redirect; start location with one / or with "
            "a fixed host, as in https://example.com/{id}",
        )
    if has_rest and not path.is_open:
        section.reject("headers", f"location ends in *, but the path {path.text!r} does not")
    if has_rest and (b"?" in url or b"#" in url):
        section.reject("headers", "* includes the query, so it must end the path of location")
    indexes = {name.encode(): index for name, index in path.names}
    chunks: list[bytes | int] = []
    for position, chunk in enumerate(_PARAMETER.split(url.removesuffix(b"/*"))):
        is_name = position % 2
        if is_name and chunk not in indexes:
            section.reject("headers", f"the route's path {path.text!r} has no {{{chunk.decode()}}}")
        chunks.append(indexes[chunk] if is_name else chunk)
    return Location(tuple(chunks), len(path.parts) if has_rest else None)

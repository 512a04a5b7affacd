"""Reuse of parsed HTTP/1 request heads that differ only in their target, IDs and user.

A client sends the same headers with most requests, but a new path and a new trace each time::

    GET /orders/17 HTTP/1.1                 GET ... HTTP/1.1
    Host: shop                      ->      Host: shop
    traceparent: 00-4bf92f35...             traceparent: ...

Users of one application also differ in their cookies and tokens. Those are substituted too, so that
any number of users share a template, but they remain part of ``Request.template``.

``read_request`` parses the first such head, which becomes the template of the later ones. Only
printable ASCII is substituted, which is always valid in these places. Every other byte must equal
the template's, so the result is always that of ``read_request``.
"""

import re
from typing import Final

import msgspec

from kvstore.shared.http.head_parser import HeadCache, Request, read_request
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.trace_headers import HEADER_NAMES

ID_HEADERS: Final = HEADER_NAMES | {b"x-request-id"}
"""The headers whose values may differ from the template's. They must not affect framing,
authentication or the gateway's ``forwarded_request_headers``.
"""
USER_HEADERS: Final = frozenset({b"authorization", b"cookie"})
TEMPLATES_MAX: Final = 1024
TEMPLATE_BYTES_MAX: Final = 4096

_match_line: Final = re.compile(
    rb"(GET|POST|PUT|PATCH|DELETE|HEAD|OPTIONS) (/[!-~]*+)( HTTP/1\.[01]\r\n.*)", re.DOTALL
).match
_split_at_values: Final = re.compile(
    rb"\r\n((?i:%b)): ([!-~][ -~]*+)(?<! )(?=\r\n)" % b"|".join(sorted(ID_HEADERS | USER_HEADERS))
).split
"""Returns the text before each ID or user header, its name and value, and then the rest."""


class _Template(msgspec.Struct, frozen=True, gc=False):
    """A parsed head, with the index and name of each header whose value is substituted."""

    request: Request
    substituted: tuple[tuple[int, bytes], ...]


class HeadTemplates:
    """A parser of request heads for a proxy, which reuses the results for similar heads.

    Attributes:
        known: Returns the cached request for an identical head, or None.
    """

    def __init__(self) -> None:
        self._templates: dict[tuple[bytes, ...], _Template] = {}
        self._identical: HeadCache[Request] = HeadCache()
        self.known = self._identical.known

    def read(self, raw: bytes) -> Request:
        """Parse a complete request head.

        Raises:
            HttpError: The request is invalid or ambiguous.
        """
        line = _match_line(raw) if len(raw) <= TEMPLATE_BYTES_MAX else None
        if line is None:
            return self._identical.keep(raw, read_request(raw))
        method, target, rest = line.groups()
        parts = _split_at_values(rest)
        values = parts[2::3]
        del parts[2::3]
        key = (method, *parts)
        template = self._templates.get(key)
        if template is None:
            template = _Template(read_request(raw), _positions(parts))
            template.request.template = object()
            if len(self._templates) >= TEMPLATES_MAX:
                self._templates.clear()
            self._templates[key] = template
        first = template.request
        headers, identity, has_id = first.head.headers, first.template, False
        if values:
            fields = list(headers)
            for index, name in template.substituted:
                value = values.pop(0)
                fields[index] = (name, value)
                if name in USER_HEADERS:
                    identity = (identity, value)
                else:
                    has_id = True
            headers = tuple(fields)
        head = RequestHead(method, target, headers, first.head.minor)
        request = msgspec.structs.replace(first, head=head, template=identity)
        # A head with an ID is not sent again.
        return request if has_id else self._identical.keep(raw, request)


def _positions(parts: list[bytes]) -> tuple[tuple[int, bytes], ...]:
    """Locate the substituted headers in a split head without values. Each has exactly one line."""
    positions = []
    index = -1
    for at in range(1, len(parts), 2):
        index += parts[at - 1].count(b"\r\n") + 1
        positions.append((index, parts[at].lower()))
    return tuple(positions)

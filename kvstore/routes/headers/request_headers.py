"""The request headers and trailers forwarded to an instance."""

import re
from typing import Final

from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.headers import ReservedHeaders, as_lines, normalized, without_claims
from kvstore.routes.errors import GatewayError
from kvstore.routes.headers.client_ip import Origin
from kvstore.routes.headers.response_headers import NOT_FORWARDED
from kvstore.routes.table.policy import Decision, Policy
from kvstore.shared.http.head_parser import named_by_connection
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.trace_headers import HEADER_NAMES
from kvstore.shared.http.trailers import read_trailers, trailer_lines

_PATH_HEADERS: Final = frozenset({b"script_name", b"path_info"})
"""gunicorn lets its proxy change the path with these, which would bypass a route's path rules."""
NOT_FORWARDED_IN_REQUESTS: Final = (
    NOT_FORWARDED | HEADER_NAMES | _PATH_HEADERS | {b"cdn-loop", b"expect", b"forwarded", b"host"}
)
_FORWARDED_HOST: Final = re.compile(rb"(?<=\nX-Forwarded-Host: )[^\r]*")
_OWN_NAME: Final = b"kvstore-gateway"
GATEWAYS_MAX: Final = 10
"""A request that has passed through this many gateways is considered to be in a loop."""

has_connection_login: Final = re.compile(rb"\nauthorization: (?i:ntlm|nego|kerberos)").search
"""Finds credentials in a forwarded head that authenticate the whole connection (RFC 4559 §6)."""


def forwarded_request_headers(
    head: RequestHead,
    decision: Decision,
    consumer: Consumer | None,
    reserved: ReservedHeaders,
    *,
    has_password: bool = False,
) -> bytes | GatewayError:
    """Return the header lines to forward, starting with ``Host``.

    The result is the same for every request with this head. ``CDN-Loop`` (RFC 8586) detects
    forwarding loops. ``has_password`` says that ``Authorization`` may hold a consumer's password.
    """
    first = dict(reversed(head.headers))
    fields = reserved.strip(head.headers) if any(map(reserved.__getitem__, first)) else head.headers
    if isinstance(fields, GatewayError):
        return fields
    policy = decision.policy
    client_host = first.get(b"host") or decision.service.encode()
    removed = policy.without
    if b"connection" in first:
        removed |= named_by_connection(head.headers)
    if consumer is not None:
        removed |= consumer.secrets
    if has_password:
        removed |= {b"authorization"}
    # Do not use Via, which makes servers such as nginx disable compression.
    loop = first.get(b"cdn-loop", b"")
    if loop.count(_OWN_NAME) >= GATEWAYS_MAX:
        return GatewayError(
            508,
            "Forwarding loop detected",
            f"The request passed through {GATEWAYS_MAX} gateways. Check whether an instance of "
            f"{decision.service!r} is registered with a gateway's address.",
        )
    removed = NOT_FORWARDED_IN_REQUESTS | removed if removed else NOT_FORWARDED_IN_REQUESTS
    kept = [b"Host: " + (policy.host or client_host)]
    kept += [b": ".join(field) for field in fields if field[0] not in removed]
    if b"content-length" in first and not int(first[b"content-length"]):
        # The client connection adds every other length. Some servers respond 411 without this one.
        kept.append(b"Content-Length: 0")
    if b"te" in first and b"trailers" in first[b"te"].lower():
        kept.append(b"TE: trailers")
    kept.append(b"CDN-Loop: %b%b" % (loop + b", " if loop else b"", _OWN_NAME))
    # Send the client's host even if the route rewrites it, because links are built from it.
    kept.append(b"X-Forwarded-Host: " + client_host)
    if decision.prefix and not decision.base:
        kept.append(b"X-Forwarded-Prefix: " + decision.prefix)
    kept.append(_consumer_lines(consumer, policy) + policy.headers)
    return b"\r\n".join(kept)


def _consumer_lines(consumer: Consumer | None, policy: Policy) -> bytes:
    """Return a consumer's header lines, except for the claims that the route sets or removes."""
    if consumer is None:
        return b""
    if consumer.claims and policy.without:
        return as_lines(without_claims(consumer.fields, policy.without))
    return consumer.lines


def forwarded_trailers(
    lines: bytes, policy: Policy, trusted: frozenset[bytes] = frozenset()
) -> bytes:
    """Return the request trailers to forward.

    Some servers merge trailers into the headers, so a client cannot send a field here that it
    cannot send as a header.
    """
    reserved = ReservedHeaders(policy.without, policy.passed | trusted)
    fields = [field for field in read_trailers(lines) if not reserved[field[0]]]
    return trailer_lines(fields, NOT_FORWARDED_IN_REQUESTS)


def trusted_lines(
    head: RequestHead, names: frozenset[bytes], overridden: frozenset[bytes]
) -> bytes:
    """Return a trusted proxy's identity headers, except those overridden in any spelling."""
    omitted = {normalized(name) for name in overridden | named_by_connection(head.headers)}
    fields = [each for each in head.headers if each[0] in names]
    return as_lines(tuple([each for each in fields if normalized(each[0]) not in omitted]))


def with_origin(lines: bytes, origin: Origin, trace_id: bytes) -> bytes:
    """Complete the result of ``forwarded_request_headers`` with a request's origin."""
    if origin.host:
        lines = _FORWARDED_HOST.sub(lambda _: origin.host, lines, count=1)
    if origin.prefix:
        before, name, after = lines.partition(b"\nX-Forwarded-Prefix: ")
        if name:
            lines = before + name + origin.prefix + after
        else:
            lines += b"X-Forwarded-Prefix: %b\r\n" % origin.prefix
    if origin.port:
        lines += b"X-Forwarded-Port: %b\r\n" % origin.port
    return b"%bX-Forwarded-Proto: %b\r\nX-Forwarded-For: %b\r\nX-Request-Id: %b\r\n" % (
        lines,
        b"https" if origin.is_tls else b"http",
        origin.chain,
        origin.request_id or trace_id,
    )

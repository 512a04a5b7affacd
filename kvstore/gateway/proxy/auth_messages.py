"""The request that an auth service receives, and the meaning of its response.

The protocol is that of Traefik's ForwardAuth, which oauth2-proxy and Authelia implement.
"""

from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from kvstore.routes.callers.auth_service import CREDENTIAL_HEADERS, Admission, AuthService
from kvstore.routes.callers.authenticator import AUTHORIZATION
from kvstore.routes.callers.headers import IDENTITY_PREFIXES, ReservedHeaders, as_lines
from kvstore.routes.errors import GatewayError
from kvstore.routes.headers.cookies import AuthCookies
from kvstore.routes.headers.request_headers import NOT_FORWARDED_IN_REQUESTS
from kvstore.routes.headers.response_edits import NOT_ON_OWN_RESPONSES, PRIVATE
from kvstore.routes.headers.response_headers import HeaderEdits, forwarded_response_head
from kvstore.routes.path_normalization import split_target
from kvstore.shared.http.head_parser import ResponseHead, named_by_connection
from kvstore.shared.http.request_head import RequestHead

if TYPE_CHECKING:
    from kvstore.gateway.proxy.relay import Relay

DENIAL_BYTES_MAX: Final = 256 * 1024
"""The limit on the body of a denial, such as a login page."""

_WITHHELD: Final = NOT_FORWARDED_IN_REQUESTS | {
    b"trailer",
    # These concern the client's resource. A web framework would respond to them with 304 or 416.
    *(b"if-match", b"if-modified-since", b"if-none-match", b"if-range", b"if-unmodified-since"),
    b"range",
}
_WITHHELD_PREFIXES: Final = (b"x-forwarded-", b"x-original-", *IDENTITY_PREFIXES)
"""Auth services trust these."""

_AMBIENT_SCHEMES: Final = (b"basic", b"digest", b"negotiate", b"ntlm")
"""The logins that a browser repeats automatically."""


def check_head(service: AuthService, waiting: Relay, secrets: frozenset[bytes]) -> bytes:
    """Return the head of a request's check, without the trace context."""
    head = waiting.request.head
    withheld = _withheld(service.headers, service.user_header)
    removed = secrets | named_by_connection(head.headers)
    kept = [
        b"%b: %b\r\n" % field
        for field in head.headers
        if not withheld[field[0]] and field[0] not in removed
    ]
    # The client's address and no chain, because oauth2-proxy trusts the leftmost entry.
    origin = waiting.origin or waiting.client.peer
    request_id = waiting.origin and waiting.origin.request_id
    return (
        b"GET %b HTTP/1.1\r\nHost: %b\r\n%bX-Forwarded-Method: %b\r\nX-Forwarded-Proto: %b\r\n"
        b"X-Forwarded-Host: %b\r\nX-Forwarded-Uri: %b\r\nX-Forwarded-For: %b\r\n"
        b"X-Request-Id: %b\r\n"
    ) % (
        service.path,
        service.service.encode(),
        b"".join(kept),
        head.method,
        b"https" if origin.is_tls else b"http",
        _routed_host(head),
        b"".join(split_target(head.target)),
        origin.address,
        request_id or waiting.context.trace_id,
    )


def _routed_host(head: RequestHead) -> bytes:
    """Return the host that chose the route, in its one spelling and with its port.

    A trusted proxy's ``X-Forwarded-Host`` is not used, because many pass on the client's own.
    """
    return (head.first(b"host") or b"").lower().replace(b".:", b":").removesuffix(b".")


@lru_cache(maxsize=64)
def _withheld(passed: frozenset[bytes], user_header: bytes) -> ReservedHeaders:
    """Return the client's headers that an auth service must not see, and so cannot echo."""
    identity = (passed | {user_header}) - CREDENTIAL_HEADERS
    return ReservedHeaders(passed=_WITHHELD | identity, prefixes=_WITHHELD_PREFIXES)


def admission(
    service: AuthService, response: ResponseHead, head: RequestHead, secrets: frozenset[bytes]
) -> Admission:
    """Read the response that admits a request."""
    subjects, passed, cookies = [], [], []
    for field in response.headers:
        name = field[0]
        if name == service.user_header:
            subjects.append(field[1])
        if name in service.headers:
            passed.append(field)
        elif name == b"set-cookie":
            cookies.append(field)
    subject = b", ".join(subjects).decode(errors="backslashreplace")
    consumer = service.consumer(subject, secrets, _is_ambient(head, secrets), tuple(passed))
    return Admission(service, consumer, bool(subject), as_lines(tuple(cookies)))


def with_cookies(edits: HeaderEdits | None, cookies: AuthCookies) -> HeaderEdits:
    """Add an auth service's cookies to a route's edits, and keep the response out of shared caches.

    The instance does not know of these cookies, so its response may be cacheable. A shared cache
    may store ``Set-Cookie`` too (RFC 9111 §7.3), and would give this session to other clients.
    """
    edits = edits or HeaderEdits()
    return HeaderEdits(edits.removed | PRIVATE.removed, PRIVATE.apply(edits.lines), cookies)


def _is_ambient(head: RequestHead, secrets: frozenset[bytes]) -> bool:
    """Return whether the auth service may have relied on a credential that a browser added."""
    for name, value in head.headers:
        if name == b"cookie":
            return True
        is_login = name == AUTHORIZATION and name not in secrets
        if is_login and value.lower().startswith(_AMBIENT_SCHEMES):
            return True
    return False


def denial(
    service: AuthService, response: ResponseHead, body: bytes, waiting: Relay
) -> GatewayError:
    """Return the auth service's own response for the client."""
    head = forwarded_response_head(response, b"GET")
    if waiting.edits is not None:
        head = HeaderEdits(waiting.edits.removed - NOT_ON_OWN_RESPONSES.removed).apply(head)
    status = response.status
    if waiting.request.is_grpc and status < HTTPStatus.BAD_REQUEST:
        # A gRPC client cannot follow a redirect to a login page.
        status = HTTPStatus.UNAUTHORIZED.value
    title = f"Auth service {service.name} denied the request"
    detail = f"It responded with status {response.status}."
    return GatewayError(status, title, detail, foreign=(head, body))


def failure_error(service: AuthService, reason: str) -> GatewayError:
    """Return the error for a request whose check got no usable response."""
    return GatewayError(
        503,
        f"Auth service {service.name} is unavailable",
        f"{reason}. Try again later, or check the instances of {service.service}.",
    )

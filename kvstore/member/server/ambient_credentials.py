"""Protection against other sites that write with the credentials stored in a browser.

``kvstore/member/console/csrf.py`` has stricter rules for the console's cookie. A page can send a
gRPC call only after a preflight request, which is checked here.
"""

from typing import Final

from multidict import MultiMapping

from kvstore.errors import Code
from kvstore.member.api.caller_headers import caller_of
from kvstore.member.api.response import HttpStatusError
from kvstore.member.api.rest.basic_auth import is_basic
from kvstore.member.api.rest.router import ROOT
from kvstore.member.console.csrf import PROXY_HINT
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.member.server.cors import AccessRules
from kvstore.member.server.websocket_headers import token_cookie, wants_websocket, websocket_caller
from kvstore.shared.http.origins import is_read
from kvstore.shared.http.peer import Peer
from kvstore.types.calls import PREFIXES

_CORS_HINT: Final = (
    "For a development cluster, run 'kvstore cluster -- --cors=ORIGIN', or set CORS=ORIGIN for "
    "Docker Compose"
)


def reject_forged(
    method: str,
    path: str,
    headers: MultiMapping[str],
    peer: Peer,
    access: AccessRules,
    *,
    has_auth: bool,
) -> None:
    """Reject a write or a WebSocket from an untrusted page that uses the browser's credentials.

    Without authentication, reaching the member is the only credential, so other sites may not read
    either.

    Args:
        method: The request's method.
        path: Its path.
        headers: Its headers.
        peer: The client.
        access: Lists the trusted origins.
        has_auth: Whether authentication is enabled.

    Raises:
        KvError: The request is rejected, or a header is malformed.
    """
    if not has_auth:
        _reject_other_sites(method, headers, peer, access)
    origin = access.untrusted_origin(headers)
    if origin is None or is_read(method, headers):
        return
    is_preflight = method == "OPTIONS" and path.startswith((ROOT, *PREFIXES))
    credential = _ambient_credential(headers, peer, is_preflight=is_preflight, has_auth=has_auth)
    if credential:
        message = (
            f"cross-origin request rejected: the origin {origin!r} may not use {credential}; "
            "add it to --cors by name"
        )
        raise HttpStatusError(403, Code.PERMISSION_DENIED, message, hint=PROXY_HINT)


def _reject_other_sites(
    method: str, headers: MultiMapping[str], peer: Peer, access: AccessRules
) -> None:
    if (site := access.rejected_site(method, headers)) is not None:
        message = (
            f"cross-origin request rejected: the origin {site!r} may not use a cluster without "
            "authentication; add it to --cors"
        )
        hint = f"{_CORS_HINT}. {PROXY_HINT}"
        raise HttpStatusError(403, Code.PERMISSION_DENIED, message, hint=hint)
    if (host := access.rejected_host(headers, peer)) is not None:
        message = (
            f"a browser may not use the host name {host!r} for a cluster without authentication, "
            "because another site may own it; use localhost, or add the page's origin to --cors"
        )
        raise HttpStatusError(403, Code.PERMISSION_DENIED, message, hint=_CORS_HINT)


def _ambient_credential(
    headers: MultiMapping[str], peer: Peer, *, is_preflight: bool, has_auth: bool
) -> str:
    """Name a request credential that a browser adds implicitly, or return an empty string."""
    caller = caller_of(headers)
    if is_basic(caller):
        return "Basic credentials"
    # A token follows the preflight, except over gRPC, where the certificate itself names a user.
    has_token = caller.token is not None or is_preflight
    if wants_websocket(headers):
        if has_auth and token_cookie(headers) is not None:
            return "the token cookie"
        has_token |= websocket_caller(headers, ANONYMOUS_CALLER).token is not None
    if has_auth and has_token:
        return ""
    return "a client certificate" if peer.certificate else ""

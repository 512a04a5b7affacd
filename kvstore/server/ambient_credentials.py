"""Protection against other sites that write with the credentials stored in a browser.

``kvstore/console/csrf.py`` has stricter rules for the console's cookie. A page can send a gRPC call
only after a preflight request, which is checked here.
"""

from aiohttp import web

from kvstore.api.caller_headers import caller_of
from kvstore.api.response import HttpStatusError
from kvstore.api.rest.basic_auth import is_basic
from kvstore.api.rest.router import ROOT
from kvstore.console.csrf import PROXY_HINT
from kvstore.errors import Code
from kvstore.http.origins import is_read
from kvstore.http.peer import peer_of
from kvstore.rpc.context import ANONYMOUS_CALLER
from kvstore.server.cors import AccessRules
from kvstore.server.websocket import wants_websocket, websocket_caller
from kvstore.types.calls import PREFIXES


def reject_forged(request: web.BaseRequest, access: AccessRules, *, has_auth: bool) -> None:
    """Reject a write or a WebSocket from an untrusted page that uses the browser's credentials.

    Args:
        request: The request.
        access: Lists the trusted origins.
        has_auth: Whether authentication is enabled.

    Raises:
        KvError: The request is rejected, or a header is malformed.
    """
    origin = access.untrusted_origin(request.headers)
    if origin is None or is_read(request.method, request.headers):
        return
    if credential := _ambient_credential(request, has_auth=has_auth):
        message = (
            f"cross-origin request rejected: the origin {origin!r} may not use {credential}; "
            "add it to --cors by name"
        )
        raise HttpStatusError(403, Code.PERMISSION_DENIED, message, hint=PROXY_HINT)


def _ambient_credential(request: web.BaseRequest, *, has_auth: bool) -> str:
    """Name a credential of the request that a browser adds by itself, or return an empty string."""
    caller = caller_of(request.headers)
    if is_basic(caller):
        return "Basic credentials"
    has_token = caller.token is not None
    if wants_websocket(request):
        if has_auth and "token" in request.cookies:
            return "the token cookie"
        has_token |= websocket_caller(request, ANONYMOUS_CALLER).token is not None
    # A token follows the preflight, except over gRPC, where the certificate itself names a user.
    has_token |= request.method == "OPTIONS" and request.path.startswith((ROOT, *PREFIXES))
    if has_auth and has_token:
        return ""
    transport = request.transport
    # A closed connection may have had a certificate.
    return "a client certificate" if transport is None or peer_of(transport).certificate else ""

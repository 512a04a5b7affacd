"""The headers of a WebSocket request, which are read before aiohttp has loaded."""

import msgspec
from multidict import MultiMapping

from kvstore.member.rpc.context import CallContext


def wants_websocket(headers: MultiMapping[str]) -> bool:
    """Return whether a request is a WebSocket upgrade."""
    return headers.get("Upgrade", "").lower() == "websocket"


def token_cookie(headers: MultiMapping[str]) -> str | None:
    """Return the value of the last ``token`` cookie, if there is one."""
    pairs = [part.partition("=") for part in headers.get("Cookie", "").split(";")]
    return {name.strip(): value.strip().strip('"') for name, _, value in pairs}.get("token")


def websocket_caller(headers: MultiMapping[str], caller: CallContext) -> CallContext:
    """Return the caller, preferring a token from the cookie or the subprotocol header."""
    token = token_cookie(headers)
    if token is None:
        _, separator, text = headers.get("Sec-WebSocket-Protocol", "").partition("Bearer,")
        token = text.strip(" ") if separator else None
    return caller if token is None else msgspec.structs.replace(caller, token=token)

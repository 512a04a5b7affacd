"""The request handler for addresses that are public or redirect to HTTPS."""

from kvstore.gateway.listeners import ListenOptions
from kvstore.gateway.proxy.handler import Proxy
from kvstore.gateway.proxy.relay import Relay
from kvstore.routes.headers.client_ip import origin_of
from kvstore.routes.table.redirects import https_redirect
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange


class ListenerHandler:
    """Applies an address's options, so that addresses without any do not pay for them.

    Each handler needs its own ``Server``, because a server caches routing decisions by head.
    """

    def __init__(self, proxy: Proxy, options: ListenOptions) -> None:
        self._proxy = proxy
        self._options = options

    def on_request(self, exchange: Exchange, request: Request) -> Relay:
        """Redirect or proxy a request."""
        proxy, port = self._proxy, self._options.redirect_port
        if port:
            origin = origin_of(exchange.peer, request.head, proxy.trusted_proxies)
            # A request that a trusted proxy received over HTTPS would be redirected forever.
            if not origin.is_tls:
                redirect = https_redirect(request.head, port, origin.prefix)
                return proxy.reject(exchange, request, redirect, self._options.is_public)
        return proxy.on_request(exchange, request, self._options.is_public)

    def error_response(self, error: HttpError) -> bytes:
        """Return the response to a malformed request."""
        return self._proxy.error_response(error)

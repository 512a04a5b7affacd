"""Caller identification for HTTP requests, by token or console session."""

import msgspec
from multidict import MultiMapping
lazy from aiohttp import web

from kvstore.errors import Code
from kvstore.member.api.caller_headers import caller_of
from kvstore.member.api.response import HttpStatusError
from kvstore.member.console.csrf import CsrfPolicy
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.service import Service
from kvstore.shared.http.peer import address_of
from kvstore.shared.tracing.propagation import read


class RequestCallers:
    """A factory for the call contexts of HTTP requests.

    Args:
        service: Determines which caller details are needed.
        browsers: Identifies browser sessions.
    """

    def __init__(self, service: Service, browsers: CsrfPolicy) -> None:
        self._service = service
        self._browsers = browsers

    def identify(
        self, method: str, headers: MultiMapping[str], waited_seconds: float = 0.0
    ) -> CallContext:
        """Return the caller that headers name, deducting ``waited_seconds`` from its timeout.

        Raises:
            KvError: A header is malformed, or a cross-origin page used the console's session.
        """
        caller = caller_of(headers, waited_seconds)
        claim = self._browsers.claim(method, headers)
        if claim.rejection and caller.token is None and self._service.machine.auth.enabled:
            raise HttpStatusError(403, Code.PERMISSION_DENIED, claim.rejection)
        return self._browsers.caller(claim, caller)

    def of(self, request: web.BaseRequest) -> CallContext:
        """Like ``identify`` for an aiohttp request, adding its address and trace."""
        return self._detailed(self.identify(request.method, request.headers), request)

    def nameless(self, request: web.BaseRequest) -> CallContext:
        """Return an anonymous call context for a login request."""
        return self._detailed(ANONYMOUS_CALLER, request)

    def _detailed(self, caller: CallContext, request: web.BaseRequest) -> CallContext:
        transport = request.transport
        if transport is None:
            return caller
        address = address_of(transport)
        if not self._service.needs_details:
            return msgspec.structs.replace(caller, address=address)
        trace = read([(name.lower(), value) for name, value in request.raw_headers])
        return msgspec.structs.replace(caller, address=address, trace=trace)

"""The token, parameters and path of a request, and the declaration of a route."""

import re
from collections.abc import Awaitable, Callable, Collection
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

import msgspec
from aiohttp import web

from kvstore.agent.default_token import DefaultToken
from kvstore.agent.errors import AgentError, unsupported
from kvstore.util.durations import nanoseconds

_COMMON: Final = ("token", "dc", "pretty")
_SCOPES: Final = ("ns", "partition", "X-Consul-Namespace", "X-Consul-Partition")
"""Parameters and headers that are supported only with Consul's default value."""
SELECTORS: Final = ("filter", "node-meta", "peer", "sameness-group")
"""Unsupported parameters that narrow a list of services, nodes or checks."""
_BOOLEANS: Final = {"": True, "1": True, "true": True, "0": False, "false": False}


class Route(NamedTuple):
    """An endpoint. A path that ends with a slash takes the rest of the URL as its argument.

    Attributes:
        parameters: The parameters that the handler reads.
        rejected: The parameters that would change Consul's result. All others are ignored.
    """

    method: str
    path: str
    handler: Callable[[Call], Awaitable[web.Response]]
    parameters: Collection[str] = ()
    rejected: Collection[str] = ()


class Call:
    """A request to a route.

    Attributes:
        token: The caller's token, the default token, or ``ANONYMOUS``.
        argument: The decoded rest of the path.

    Raises:
        AgentError: The request has an unsupported parameter that would change its result.
    """

    def __init__(self, request: web.BaseRequest, route: Route, default_token: DefaultToken) -> None:
        self.request = request
        self._query = request.query
        self._declared = {*route.parameters, *_COMMON}
        self.argument = unquote_to_bytes(request.rel_url.raw_path.removeprefix(route.path))
        for name, value in request.query.items():
            if value and name in route.rejected:
                raise unsupported(f"the parameter {name!r} of {route.method} {route.path}")
        for name in _SCOPES:
            if (request.query.get(name) or request.headers.get(name, "")) not in ("", "default"):
                raise unsupported(f"namespaces and partitions ({name})")
        scheme, _, bearer = request.headers.get("Authorization", "").partition(" ")
        self.token = (
            self.text("token")
            or request.headers.get("X-Consul-Token", "")
            or (bearer.strip() if scheme.lower() == "bearer" else "")
        )
        if scheme and not self.token and scheme.lower() != "bearer":
            raise unsupported("this Authorization scheme", "send a token in X-Consul-Token")
        self.token = self.token or default_token.current()

    def name(self, what: str) -> str:
        """Return the path's argument, which must be text and not empty."""
        try:
            if self.argument:
                return self.argument.decode()
        except UnicodeDecodeError:
            raise AgentError(f"the {what} must be UTF-8") from None
        raise AgentError(f"Missing {what}")

    def has(self, name: str) -> bool:
        """Return whether a parameter is present."""
        return name in self._declared and name in self._query

    def text(self, name: str) -> str:
        """Return a parameter, or an empty string."""
        return self._query[name] if self.has(name) else ""

    def repeated(self, name: str) -> tuple[str, ...]:
        """Return the non-empty values of a repeatable parameter."""
        return tuple(filter(None, self._query.getall(name))) if self.has(name) else ()

    def flag(self, name: str) -> bool:
        """Return a Boolean parameter, which is true if it has no value."""
        value = _BOOLEANS.get(self.text(name).lower()) if self.has(name) else False
        if value is None:
            raise AgentError(f"{name} must be true or false, not {self.text(name)!r}")
        return value

    def number(self, name: str) -> int | None:
        """Return a non-negative integer parameter, or None if it is absent or empty."""
        text = self.text(name)
        if text and not re.fullmatch(r"[0-9]{1,20}", text):
            raise AgentError(f"{name} must be a non-negative integer, not {text!r}")
        return int(text) if text else None

    def seconds(self, name: str) -> float:
        """Return a duration parameter, or 0 if it is absent."""
        return parse_seconds(name, self.text(name))


def parse_seconds(name: str, duration: str | int) -> float:
    """Parse a Go duration, or a number of nanoseconds. An empty string is 0."""
    value = duration if isinstance(duration, int) else nanoseconds(duration or "0")
    if value is None or not 0 <= value < 2**63:
        raise AgentError(f"{name} must be a duration such as 10s or 5m, not {duration!r}")
    return value / 1e9


def json_response(value: object, headers: dict[str, str] | None = None) -> web.Response:
    """Return a JSON response."""
    body = msgspec.json.encode(value)
    return web.Response(body=body, headers=headers, content_type="application/json")

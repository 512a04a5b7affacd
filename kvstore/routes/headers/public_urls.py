"""The mapping from an instance's URLs to public ones, for ``Location`` and cookies' paths.

A request's path changes twice on its way. For a route from ``/shop/*`` to ``/v1/*``, behind a
trusted proxy that removes ``/api``::

    public path      /api /shop /cart       proxy prefix, prefix, rest
    requested path        /shop /cart
    forwarded path        /v1   /cart       base, rest

The mapping reverses that in two steps. ``_own_path`` removes a prefix that the instance has added
itself, so that it makes no difference whether it honors ``X-Forwarded-Prefix``. ``_public_path``
then replaces the base with both prefixes.
"""

import re
from typing import Final

import msgspec

from kvstore.routes.headers.client_ip import Origin
from kvstore.routes.path_normalization import PathError, normal_path, parts_of, split_target
from kvstore.routes.table.matchers import host_of
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.head_parser import host_name
from kvstore.shared.http.request_head import RequestHead

find_urls: Final = re.compile(rb"\n(?:location|set-cookie): ").search
has_full_location: Final = re.compile(rb"\nlocation: (?i:https?:)?//").search
"""Finds the only kind of URL that may change if the request's path did not."""

_LOCATION_VALUE: Final = re.compile(rb"\nlocation: ([^\r]*)")
_COOKIE_LINE: Final = re.compile(
    rb"(\nset-cookie: [^\r]*;[ \t]*(?i:path)[ \t]*=[ \t]*)(/[^; \t\r]+)([^\r]*)"
)
"""A cookie around its last ``Path`` other than ``/``, which covers every public path already."""
_URL: Final = re.compile(rb"([A-Za-z][A-Za-z0-9+.-]*:)?(?://([^/?#]*))?([^?#]*)(.*)", re.DOTALL)
"""A URL's scheme, authority and path, and the rest (RFC 3986, appendix B)."""
_DEFAULT_PORTS: Final = frozendict({b"http:": b":80", b"https:": b":443", b"": b""})
_KEEPS_METHOD: Final = (307, 308)
_SEMICOLON: Final = ord(";")
_DOT: Final = ord(".")


class PublicUrls(msgspec.Struct, frozen=True, gc=False):
    """The mapping for the response to one request.

    Attributes:
        address: The address of the instance that responded.
        origin: The request's origin, or None if the gateway trusts no proxies.
        is_public: Whether the request arrived on a public address.
    """

    table: RoutingTable
    request: RequestHead
    decision: Decision
    address: str
    origin: Origin | None = None
    is_public: bool = False

    def apply(self, head: bytes, status: int) -> bytes:
        """Map the URLs in a forwarded response head."""
        if location := _LOCATION_VALUE.search(head):
            start, end = location.span(1)
            head = head[:start] + self._url(location[1], status) + head[end:]
        # The client chooses a prefix that has parameters, and a semicolon would start an attribute.
        if _SEMICOLON in self.decision.prefix:
            return head
        return _COOKIE_LINE.sub(self._cookie_lines, head)

    # --- Paths ------------------------------------------------------------------------------------

    @property
    def _proxy_prefix(self) -> bytes:
        return b"" if self.origin is None else self.origin.prefix

    @property
    def _forwarded_path(self) -> bytes:
        return self.decision.target.partition(b"?")[0]

    @property
    def _requested_path(self) -> bytes:
        return split_target(self.request.target)[0]

    def _own_path(self, path: bytes) -> bytes:
        """Remove a prefix that the instance has added to a path.

        The instance's own paths may start with the prefix too, as the forwarded path then shows. An
        instance that is configured with the route's prefix does not know of the proxy's.
        """
        ours = b"" if self.decision.base else self.decision.prefix
        for prefix in (self._proxy_prefix + ours, ours):
            is_candidate = prefix and path.startswith(prefix)
            if is_candidate and _repeats(path, prefix) > _repeats(self._forwarded_path, prefix):
                return path.removeprefix(prefix)
        return path

    def _public_path(self, path: bytes) -> bytes:
        """Return the public path of an instance's own path. One outside the base is not moved."""
        base = self.decision.base
        if not base or _is_under(path, base):
            path = self.decision.prefix + path.removeprefix(base)
        # Browsers would read a path that starts with two slashes as another host.
        return b"/" + (self._proxy_prefix + path).lstrip(b"/\\\t")

    # --- Location ---------------------------------------------------------------------------------

    def _url(self, url: bytes, status: int) -> bytes:
        """Return the public form of a ``Location``."""
        match = _URL.fullmatch(url)
        assert match is not None, "every part is optional"
        scheme, authority, path, rest = match.groups()
        if authority is None:
            if scheme or not path:
                return url
            is_absolute = path.startswith(b"/")
            return (self._absolute_path(path) if is_absolute else self._relative_path(path)) + rest
        default_port = _DEFAULT_PORTS.get((scheme or b"").lower())
        if default_port is None or not authority:
            return url
        public = self._absolute_path(path)
        if not self._is_public_host(authority.lower(), default_port):
            return public + rest if self._is_instance(authority.lower()) else url
        if public == (path or b"/") or self._is_for_other_route(path, status):
            return url
        # Keep the URL absolute, because the redirect may be to another scheme.
        return url[: match.start(3)] + public + rest

    def _absolute_path(self, path: bytes) -> bytes:
        return self._public_path(self._own_path(_resolved(b"/", path)))

    def _relative_path(self, reference: bytes) -> bytes:
        """Resolve a relative path against the forwarded path, unless the client gets it right."""
        own = _resolved(self._forwarded_path, reference)
        public = self._public_path(own)
        requested = self.request.target.partition(b"?")[0]
        if _resolved(self._proxy_prefix + requested, reference) == public:
            return reference
        # A rewrite without * has no base, but its parameters may still lead to the same path.
        route = self.table.routes.by_name.get(self.decision.route)
        if route and route.rewrite and route.rewrite.rest_from is None:
            followed = _resolved(requested, reference)
            is_match = route.conditions.path.matches(parts_of(followed))
            if is_match and route.rewrite.path(followed) == own:
                return reference
        return public

    def _is_public_host(self, authority: bytes, default_port: bytes) -> bool:
        hosts = [self.request.first(b"host") or b""]
        if self.origin is not None and self.origin.host:
            hosts += [self.origin.host, b"%b:%b" % (host_name(self.origin.host), self.origin.port)]
        authority = authority.removesuffix(default_port)
        return any(host.lower().removesuffix(default_port) == authority for host in hosts)

    def _is_instance(self, authority: bytes) -> bool:
        sent = (self.decision.policy.host or self.request.first(b"host") or b"").lower()
        address = self.address.encode().lower()
        # Servers such as nginx use their own listening port, which clients may not reach.
        return authority in (sent, address, host_name(sent) + b":" + address.rpartition(b":")[2])

    def _is_for_other_route(self, path: bytes, status: int) -> bool:
        """Return whether a public path belongs to a route that does not cover the request's path.

        A route that encloses this one, such as ``/*``, also matches the instance's own paths.
        """
        if not _is_under(path, self._proxy_prefix):
            return False
        try:
            parts = parts_of(normal_path(path.removeprefix(self._proxy_prefix) or b"/"))
        except PathError:
            return False
        method = self.request.method if status in _KEEPS_METHOD else b"GET"
        host, head = host_of(self.request), RequestHead(method, path, self.request.headers)
        called = "" if self.is_public else self.table.called_host(host)
        route = self.table.routes.find(host, parts, head, called)
        if route is None:
            return False
        return not route.conditions.path.matches(parts_of(self._requested_path))

    # --- Cookies ----------------------------------------------------------------------------------

    def _cookie_lines(self, cookie: re.Match[bytes]) -> bytes:
        before, path, after = cookie.groups()
        return b"\r".join([before + each + after for each in self._cookie_paths(path)])

    def _cookie_paths(self, path: bytes) -> tuple[bytes, ...]:
        """Return the public paths under which a cookie is set."""
        own = self._own_path(path)
        public = self._public_path(own)
        if not _is_under(self._forwarded_path, own.rstrip(b"/")):
            return (public,)
        requested = self._requested_path
        if _is_under(self._proxy_prefix + requested, public.rstrip(b"/")):
            return (public,)
        # The path lies above the rewrite's target, so the cookie covers all that the route serves.
        scope = self.decision.prefix if self.decision.base else requested.partition(b";")[0]
        moved = self._proxy_prefix + scope or b"/"
        # A route without a rewrite may share the session, and needs the cookie where it was.
        routes = self.table.routes.by_service.get(self.decision.service, ())
        is_also_unmoved = any(not (route.rewrite or route.is_by_name) for route in routes)
        return (moved, public) if is_also_unmoved else (moved,)


def with_proxy_prefix(lines: bytes, prefix: bytes) -> bytes:
    """Put a trusted proxy's prefix before the path to which the gateway itself redirects."""
    return re.sub(rb"(?im)^location: (?=/(?!/))", lambda name: name[0] + prefix, lines)


def _is_under(path: bytes, prefix: bytes) -> bool:
    return path.startswith(prefix) and path[len(prefix) : len(prefix) + 1] in (b"", b"/", b";")


def _repeats(path: bytes, prefix: bytes) -> int:
    """Count how often a prefix occurs at the start of a path."""
    count = 0
    while _is_under(path, prefix):
        path = path.removeprefix(prefix)
        count += 1
    return count


def _resolved(base: bytes, reference: bytes) -> bytes:
    """Resolve a path against an absolute one (RFC 3986 §5.2). ``urljoin`` drops empty segments."""
    path = reference if reference.startswith(b"/") else base[: base.rfind(b"/") + 1] + reference
    if _DOT not in path:
        return path
    parts = path.split(b"/")[1:]
    segments: list[bytes] = []
    for part in parts:
        if part == b"..":
            del segments[-1:]
        elif part != b".":
            segments.append(part)
    if parts[-1] in (b".", b".."):
        segments.append(b"")
    return b"/" + b"/".join(segments)

"""An HTTP client that sends cookies and headers the way a browser does, ignoring ports for
cookies.
"""

import json
import ssl
from http.client import HTTPResponse
from http.cookiejar import CookieJar
from typing import Any, Final
from urllib import request

SECONDS: Final = 15.0


class Response:
    """A fully read response."""

    def __init__(self, response: HTTPResponse) -> None:
        self.status = response.status
        self.headers = response.headers
        self.body = response.read()

    @property
    def json(self) -> Any:
        """The body, parsed as JSON."""
        return json.loads(self.body)


class Browser:
    """A browser with its own cookie jar.

    Args:
        authority: The CA certificate file to trust.
    """

    def __init__(self, authority: str = "") -> None:
        self.cookies = CookieJar()
        self._opener = request.OpenerDirector()
        # Omit urllib's other handlers, so that errors and redirects are returned as responses.
        for handler in (
            request.HTTPHandler(),
            request.HTTPSHandler(context=ssl.create_default_context(cafile=authority or None)),
            request.HTTPCookieProcessor(self.cookies),
        ):
            self._opener.add_handler(handler)

    def send(
        self,
        url: str,
        path: str,
        method: str = "GET",
        body: str = "",
        *,
        page: str | None = None,
        **headers: str,
    ) -> Response:
        """Send a request.

        Args:
            url: The base URL of the node or proxy.
            path: The path and query.
            method: The HTTP method. Browsers send Origin with every method except GET and HEAD.
            body: The request body.
            page: The Origin header. None uses the URL's origin, and an empty string omits it.
            headers: Additional headers, with ``_`` in place of ``-``.
        """
        sent = {name.replace("_", "-"): text for name, text in headers.items()}
        origin = url if page is None and method not in ("GET", "HEAD") else page
        if origin:
            sent["Origin"] = origin
        if body:
            sent["Content-Type"] = "text/plain;charset=UTF-8"
        outgoing = request.Request(url + path, body.encode() or None, sent, method=method)
        response = self._opener.open(outgoing, timeout=SECONDS)
        assert response is not None, url
        with response:
            return Response(response)

    def log_in(self, url: str, name: str, password: str, **more: str) -> Response:
        """Log in from the node's own origin; ``more`` is passed to ``send``."""
        login = json.dumps({"name": name, "password": password})
        return self.send(url, "/ui/session", "POST", login, **more)

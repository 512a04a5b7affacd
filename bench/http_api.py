"""A minimal HTTP client for setting up clusters and sampling their responses."""

import http.client
import json
import ssl
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from bench.figures import BenchError

TIMEOUT_SECONDS: Final = 30.0


class Request(NamedTuple):
    """An HTTP request."""

    method: str
    target: str
    body: str = ""


class HttpApi(NamedTuple):
    """The HTTP API of one node, as one user."""

    url: str
    ca_file: str = ""
    token: str = ""

    @property
    def headers(self) -> dict[str, str]:
        """The headers that identify the user."""
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def send(self, request: Request) -> bytes:
        """Send a request over a new connection and return the response body.

        Raises:
            BenchError: The connection failed, or the status is not 2xx.
        """
        address = urlsplit(self.url).netloc
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
        if self.ca_file:
            context = ssl.create_default_context(cafile=self.ca_file)
            connection = http.client.HTTPSConnection(
                address, timeout=TIMEOUT_SECONDS, context=context
            )
        name = f"{request.method} {self.url}{request.target}"
        try:
            connection.request(request.method, request.target, request.body or None, self.headers)
            response = connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise BenchError(f"{name}: {error!r}") from error
        finally:
            connection.close()
        if not 200 <= response.status < 300:
            raise BenchError(f"{name}: {response.status} {body[:200].decode(errors='replace')}")
        return body

    def call(self, method: str, target: str, **fields: object) -> Any:
        """Send the fields as a JSON object, and return the decoded response."""
        body = "" if method == "GET" else json.dumps(fields)
        return json.loads(self.send(Request(method, target, body)))

"""The data that ``make.py`` stores in an archive, and the requests that read it back."""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from kvstore.client import Client
from tests.e2e.cluster import HOST

ARCHIVES: Final = Path(__file__).parent
PEER_PORTS: Final = (10_001, 10_002, 10_003)
BACKEND_PORT: Final = 10_004
"""The archives contain these ports, which are below the range of ``free_ports``."""
ROOT_LOGIN: Final = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}

SHOP: Final = {"port": 8080, "zip": "01234", "debug": False, "db": {"pool": 5, "hosts": ["b", "a"]}}
"""The document under ``shop/``. Format 6 stores its types as markers, and later ones as hints."""
PLAIN: Final = {"name": "Grüße", "count": "007", "conf/site.conf": "a = 1\nb = 2\n"}
"""The keys under ``plain/``, which the exports contain."""
ROUTES: Final = {
    "open": "{host: open.test, service: web}",
    "spelling": "{host: spelling.test, service: web, timeouts: {answer: 20s}, "
    "encoded_slashes: refuse}",
    "closed": "{host: closed.test, service: web, allow: {groups: [staff]}}",
    "claims": "{host: claims.test, service: web, "
    'rate_limit: {requests: 100, per: 1s, by: "header:X-Consumer-Claim-Tenant"}}',
}


class Record(msgspec.Struct):
    """The results that a release served while it wrote an archive, stored as ``record.json``.

    Attributes:
        state_format: The cluster's format.
        revisions: Every key at each uncompacted revision.
        backup_revision: The last of these revisions that the backup has.
        responses: The body of each read, by its path, followed by a JSON body for a POST.
        tokens: Secrets that may read ``shop/``.
        revoked_token: A secret that was revoked.
        team_token: A secret that ``lead``, an admin of the team ``team.``, created.
        agent_token: The secret that registered a service with the agent.
        api_key: The key of the gateway's consumer, who belongs to ``staff``.
    """

    state_format: int
    revisions: dict[int, Any] = {}
    backup_revision: int = 0
    responses: dict[str, Any] = {}
    tokens: list[str] = []
    revoked_token: str = ""
    team_token: str = ""
    agent_token: str = ""
    api_key: str = ""


def request(
    url: str, target: str, headers: Mapping[str, str], method: str = "GET", body: str | None = None
) -> tuple[int, bytes]:
    """Return the status and the body of a response. The status is 0 if there is none."""
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=30)) as connection:
        try:
            connection.request(method, target, body, dict(headers))
            response = connection.getresponse()
            return response.status, response.read()
        except OSError:
            return 0, b""


def read(url: str, query: str) -> Any:
    """Make one of the reads in ``Record.responses``."""
    path, _, body = query.partition(" ")
    headers = dict(ROOT_LOGIN)
    if body:
        login = '{"name": "root", "password": "secret"}'
        _, session = request(url, "/v3/auth/authenticate", {}, "POST", login)
        headers = {"Authorization": json.loads(session)["token"]}
    status, response = request(url, path, headers, "POST" if body else "GET", body or None)
    assert status == 200, (query, response)
    return json.loads(response)


def keys_at(db: Client, revisions: Iterable[int]) -> dict[int, Any]:
    """Return every key at each revision, as JSON would hold it."""
    keys = {each: db.get(b"\0", b"\0", revision=each).kvs for each in revisions}
    return msgspec.json.decode(msgspec.json.encode(keys), type=dict[int, Any])


class _Backend(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = self.headers.get("X-Consumer", "anonymous").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def backend() -> Iterator[None]:
    """Serve the instance of ``web``, which responds with its caller's name."""
    with ThreadingHTTPServer((HOST, BACKEND_PORT), _Backend) as server:
        Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield
        finally:
            server.shutdown()


def gateway_responses(url: str, api_key: str) -> dict[str, object]:
    """Send the requests whose results are in ``GATEWAY_RESPONSES``."""
    # The routes without allow lead to the same paths as the closed one, so they inherit its rule.
    served = {it: request(url, "/", {"Host": f"{it}.test", "X-API-Key": api_key}) for it in ROUTES}
    return served | {
        "without the key": request(url, "/", {"Host": "closed.test"})[0],
        "encoded slash": request(url, "/a%2Fb", {"Host": "spelling.test"})[0],
    }


GATEWAY_RESPONSES: Final = {
    **dict.fromkeys(ROUTES, (200, b"ci")),
    "without the key": 401,
    "encoded slash": 400,
}

"""The example verifier behind a gateway, of this release and of the previous one."""

import json
import re
import sys
from contextlib import ExitStack, closing
from hashlib import sha256
from http.client import HTTPConnection
from pathlib import Path

import jwt
import pytest

from kvstore import connect
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Program, wait_for
from tests.e2e.versions import PREVIOUS_RELEASE, ROOT, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 90.0
SECRET = "a shared secret of at least 32 bytes"
YEAR_2100 = 4_102_444_800
BACKEND = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(",".join(self.headers.get_all("X-User-Id", [])).encode())

HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


def get(port: int, path: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Return the status, which is 0 without a response, and the user that the backend saw."""
    with closing(HTTPConnection(HOST, port, timeout=30)) as connection:
        try:
            connection.request("GET", path, headers={"Host": "api.test", **(headers or {})})
            response = connection.getresponse()
            return response.status, response.read().decode() if response.status == 200 else ""
        except OSError:
            return 0, ""


def bearer(secret: str | None = SECRET, **claims: object) -> dict[str, str]:
    payload = {"sub": "ada", "exp": YEAR_2100} | claims
    token = jwt.encode(payload, jwt.Key.from_secret(secret) if secret else "", None)
    return {"Authorization": f"Bearer {token}"}


def test_verifier_decides_who_is_admitted(new_cluster: ClusterMaker, tmp_path: Path) -> None:
    url = new_cluster(size=1).urls[0]
    source = source_of(PREVIOUS_RELEASE, tmp_path / "former")
    former = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]
    guide = (ROOT / "docs/gateway/authentication.md").read_text("utf-8")
    (document,) = re.findall(r"(?s)```yaml\n(service: verifier.*?)```", guide)
    (keys := tmp_path / "keys.json").write_text(json.dumps({sha256(b"key").hexdigest(): "acme"}))
    old, new, backend, verifier_port = free_ports(4)

    def start(name: str, *command: object) -> Program:
        program = Program(name, list(map(str, command)), tmp_path / f"{name}.log")
        program.start()
        stack.callback(program.discard)
        return program

    def expect(port: int, path: str, status: int, headers: dict[str, str] | None = None) -> None:
        wait_for(
            f"{status} for {path}", lambda: get(port, path, headers)[0] == status, WAIT_SECONDS
        )

    with ExitStack() as stack, connect(url) as db:
        start("backend", sys.executable, "-c", BACKEND, backend)
        example = ROOT / "examples/verifier.py"
        verifier = start(
            "verifier", "env", f"JWT_SECRET={SECRET}", sys.executable, example, verifier_port, keys
        )
        for name, prefix, port in (("old", former, old), ("new", [], new)):
            command = [sys.executable, "-m", "kvstore", f"--endpoints={url}", "gateway"]
            options = [f"--listen={HOST}:{port}", "--workers=1", "--shutdown-delay=0s"]
            stack.callback(start(name, *prefix, *command, *options).stop)
        expect(backend, "/", 200)
        expect(verifier_port, "/", 401)
        db.put("services/api/1", f"{HOST}:{backend}")
        db.put("services/verifier/1", f"{HOST}:{verifier_port}")
        db.put("gateway/routes/api", "{host: api.test, service: api}")
        for port in (old, new):
            expect(port, "/", 200)

        # An open route that is edited to ask an auth service must close on both gateways.
        db.put("gateway/issuers/partners", document)
        db.put("gateway/routes/api", "{host: api.test, service: api, allow: {groups: [partners]}}")
        for port in (old, new):
            expect(port, "/", 401)
            expect(port, "/", 200, {"apikey": "key"})
        forged = {"X-User-Id": "root"}
        valid = {"acme": {"apikey": "key"}, "ada": bearer(), "a%0D%0Ab": bearer(sub="a\r\nb")}
        for user, headers in valid.items():
            assert [get(port, "/", headers | forged) for port in (old, new)] == [(200, user)] * 2
        for headers in ({}, {"apikey": "wrong"}, bearer(SECRET * 2), bearer(None), bearer(exp=1)):
            assert [get(port, "/", headers | forged) for port in (old, new)] == [(401, "")] * 2
        for port in (old, new):
            assert get(port, "/api/", {"Host": "gateway"}) == (403, "")
            assert get(port, "/", {"Host": "api.internal"}) == (403, "")
        status = "{host: api.test, path: /status, service: api, allow: anyone}"
        db.put("gateway/routes/status", status)
        for port in (old, new):
            expect(port, "/status", 200)
            assert get(port, "/status", forged) == (200, "")

        verifier.kill()
        assert [get(port, "/", {"apikey": "key"}) for port in (old, new)] == [(503, "")] * 2

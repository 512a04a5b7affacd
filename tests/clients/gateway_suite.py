"""Tests of the gateway backed by etcd as well as kvstore: ``make gateway-suite``.

A Go program registers itself with etcd's ``client/v3/naming/endpoints`` package.
"""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from kvstore import connect
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Program, wait_for

SECONDS: Final = 30.0


@pytest.fixture(scope="module")
def port(urls: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Start a gateway and yield its port."""
    (port_number,) = free_ports(1)
    command = [*KVSTORE, "gateway", f"--listen={HOST}:{port_number}", f"--endpoints={urls}"]
    log = tmp_path_factory.mktemp("gateway") / "log"
    gateway = Program("gateway", [*command, "--workers=1"], log)
    gateway.start()
    wait_for("the gateway responds", lambda: get(port_number, "/")[0], SECONDS)
    yield port_number
    gateway.stop()


def get(port: int, path: str) -> tuple[int, str]:
    """Return the status and body; the status is 0 if there is no response."""
    try:
        with urlopen(f"http://{HOST}:{port}{path}", timeout=SECONDS) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        with error:
            return error.code, ""
    except OSError:
        return 0, ""


def test_routes_to_go_service_registered_with_etcd_endpoints_package(
    urls: str, port: int, go_programs: Path, tmp_path: Path
) -> None:
    program = Program("go", [str(go_programs / "service"), urls, "shop"], tmp_path / "log")
    for end in (program.stop, program.kill):
        program.start()
        wait_for(
            "the service is routed", lambda: get(port, "/shop/a") == (200, "Go saw /a"), SECONDS
        )
        end()
        # The lease of a killed service expires.
        wait_for("the service is removed", lambda: get(port, "/shop/a")[0] in (404, 503), SECONDS)


def test_deregistration_and_stored_routes(urls: str, port: int, tmp_path: Path) -> None:
    (own,) = free_ports(1)
    server = [sys.executable, "-m", "http.server", f"--bind={HOST}", str(own)]
    backend = Program("backend", server, tmp_path / "log")
    backend.start()
    try:
        wait_for("the backend responds", lambda: get(own, "/")[0], SECONDS)
        with connect(urls) as db:
            db.put("gateway/routes/files", "path: /files/*\nservice: files\nrewrite: {path: '/*'}")
            with db.register("files", f"{HOST}:{own}") as listed:
                wait_for("the service is routed", lambda: get(port, "/files/")[0] == 200, SECONDS)
                assert listed.leave() == []
                assert get(port, "/files/")[0] == 503
    finally:
        backend.kill()

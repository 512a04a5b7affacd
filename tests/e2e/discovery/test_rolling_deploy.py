"""A rolling deploy of nginx under load, with the units, roles and HAProxy settings of the guides.

The test has its own network, so it can use their ports. It stands in for systemd: it runs each
unit's ``ExecStart``, and signals only the main process, as ``KillMode=mixed`` does.
"""

import re
import shlex
import shutil
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.commands import Foreground
from tests.e2e.discovery.dns_guide import block_with
from tests.e2e.init_site import NAMES, Site, repeating
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import READY_SECONDS, Program, read_url, wait_for
from tests.e2e.rolling_deploy import (
    GATEWAY_PORT,
    GUIDE,
    Load,
    arguments_of,
    create_client,
    nginx,
    wait_for_all_workers,
)

HAPROXY_PORT: Final = 8000
HAPROXY: Final = f"""
global
  maxconn 64
defaults
  mode http
  retries 0
  timeout connect 30s
  timeout client 60s
  timeout server 60s
frontend web
  bind 127.0.0.1:{HAPROXY_PORT}
  default_backend web
"""


def is_gateway_ready() -> bool:
    with suppress(OSError):
        read_url("http://127.0.0.1:9100/readyz")
        return True
    return False


@pytest.mark.release
@pytest.mark.skipif(
    not all(map(shutil.which, ("nginx", "haproxy"))), reason="needs nginx and haproxy"
)
@in_namespaces
def test_rolling_deploy_fails_no_request(tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path / "prod", stack)
        site.start(*NAMES)
        (options,) = re.findall(r"(?m)^GATEWAY_OPTIONS=(.*)", GUIDE)
        values = {"%S": str(tmp_path), "$GATEWAY_OPTIONS": f"{options} --workers=2"}
        arguments = arguments_of("systemd/kvstore-gateway.service", values)
        gateway = site.spawn("gateway", create_client(site, "gateway"), *arguments)
        client = create_client(site, "web")
        wait_for("the gateway is ready", is_gateway_ready, READY_SECONDS)

        def start(port: str) -> Foreground:
            program = shlex.join(nginx(tmp_path, int(port), port))
            values = {"/opt/web/bin/server %i": program, "%i": port}
            return site.spawn(f"web-{port}", client, *arguments_of("services/web@.service", values))

        instances = {port: start(port) for port in ("9001", "9002")}
        (config := tmp_path / "haproxy.cfg").write_text(HAPROXY + block_with("resolvers"))
        haproxy = Program(
            "haproxy", ["haproxy", "-db", "-f", str(config)], tmp_path / "haproxy.log"
        )
        stack.callback(haproxy.discard)
        haproxy.start()
        loads = Load(GATEWAY_PORT), Load(HAPROXY_PORT)
        for load in loads:
            for port in instances:
                wait_for(f"{port} gets requests", partial(load.reaches, port), READY_SECONDS)
        wait_for_all_workers(site.run)

        with repeating(loads[0].send), repeating(loads[1].send):
            for old, new in (("9001", "9003"), ("9002", "9004")):
                instances[new] = start(new)
                # The old instance leaves whether or not HAProxy knows the new one yet.
                wait_for(f"{new} gets requests", partial(loads[0].has_reached, new), READY_SECONDS)
                instances[old].stop()
            for load in loads:
                load.bodies.clear()
            wait_for("more requests", lambda: all(it.bodies.total() > 60 for it in loads), 60)
        assert [set(load.bodies) for load in loads] == [{"9003", "9004"}] * 2
        assert "permission" not in gateway.log()

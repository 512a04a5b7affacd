"""The changelog's upgrade order for gateways with ``allow``, and its rollback."""

import hashlib
import json
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.cluster import free_ports
from tests.e2e.processes import Program, wait_for
from tests.e2e.upgrades.previous_site import PreviousSite
from tests.e2e.versions import START_SECONDS

pytestmark = [pytest.mark.e2e, pytest.mark.long]

API_KEY: Final = "kv_0123456789abcdef0123456789abcdef"
HEALTH: Final = "service: shop\nhost: shop.test\npath: /health\n"
DOCUMENTS: Final = {
    "gateway/routes/health": HEALTH,
    "gateway/routes/shop": "service: shop\nhost: shop.test\nallow: {groups: [staff]}\n",
    "gateway/routes/calls": "service: shop\nby_name: true\nallow: {groups: [staff]}\n",
    "gateway/consumers/ann": json.dumps(
        {"groups": ["staff"], "keys": [{"sha256": hashlib.sha256(API_KEY.encode()).hexdigest()}]}
    ),
}
INTENDED: Final = {"health": 200, "anonymous": 401, "staff": 200, "by name": 200}


class Gateway:
    """A running gateway of either release."""

    def __init__(self, site: PreviousSite, name: str, *, is_upgraded: bool = False) -> None:
        self._address = f"127.0.0.1:{free_ports(1)[0]}"
        arguments = f"gateway --listen={self._address} --workers=1"
        self.program = site.start(name, arguments, is_upgraded=is_upgraded)
        wait_for(f"{name} serves", self._is_serving, START_SECONDS)

    def statuses(self) -> dict[str, int]:
        return {
            "health": self._get("shop.test", "/health"),
            "anonymous": self._get("shop.test", "/"),
            "staff": self._get("shop.test", "/", API_KEY),
            "by name": self._get("shop.internal", "/", API_KEY),
        }

    def _is_serving(self) -> bool:
        try:
            return self._get("shop.test", "/", API_KEY) == 200
        except OSError:
            return False

    def _get(self, host: str, path: str, key: str = "") -> int:
        with closing(HTTPConnection(self._address, timeout=START_SECONDS)) as connection:
            headers = {"Host": host} | ({"X-Api-Key": key} if key else {})
            connection.request("GET", path, headers=headers)
            return connection.getresponse().status


@pytest.mark.timeout(600)
def test_open_route_stays_open_through_an_upgrade_and_a_rollback(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    (tmp_path / "health").write_text("up")
    options = ["--bind=127.0.0.1", f"--directory={tmp_path}", str(port)]
    backend = Program("shop", [sys.executable, "-m", "http.server", *options], tmp_path / "log")
    with PreviousSite(tmp_path) as site:

        def apply_health(text: str) -> None:
            (file := tmp_path / "health.yaml").write_text(text)
            site.run("gateway", "apply", "-f", str(file), "--wait")

        backend.start()
        site.callback(backend.discard)
        site.start_member()
        stored = DOCUMENTS | {"services/shop/1": json.dumps({"address": f"127.0.0.1:{port}"})}
        site.run_previous([["put", key, value] for key, value in stored.items()])
        old = Gateway(site, "old")
        assert old.statuses() == INTENDED

        site.start_member(is_upgraded=True)
        wait_for(
            "the gateway reconnects",
            lambda: json.loads(site.run("gateway", "status", "-w", "json"))["gateways"],
            START_SECONDS,
        )
        inherited = json.loads(site.run("gateway", "status", "-w", "json"))["inherited"]
        assert inherited == [{"route": "health", "from": ["calls"], "whole": True}]
        site.run("upgrade", "status", "--before=gateways", code=1)

        apply_health(f"{HEALTH}allow: anyone\n")
        site.run("upgrade", "status", "--before=gateways")
        assert old.statuses() == INTENDED
        old.program.stop()
        restarted = Gateway(site, "restarted")
        assert restarted.statuses() == INTENDED

        new = Gateway(site, "new", is_upgraded=True)
        restarted.program.stop()
        assert new.statuses() == INTENDED

        with site.member.client() as client:
            client.put("later", "")
            client.compact(client.get("later").kvs[0].mod_revision)
        rolled_back = Gateway(site, "rolled-back")
        # It has no valid version of the route, so it also closes that service's name.
        assert rolled_back.statuses() == INTENDED | {"health": 503, "by name": 503}
        apply_health(HEALTH)
        assert rolled_back.statuses() == INTENDED
        assert new.statuses() == INTENDED | {"health": 401}

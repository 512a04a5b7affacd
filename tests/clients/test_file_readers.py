"""The real Traefik and Spring Boot read the files that ``apply`` and ``curl`` have stored."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.clients.curl import SECONDS, curl
from tests.clients.spring import spring_jar
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Program, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

ROUTES = """
http:
  routers:
    shop: {rule: "PathPrefix(`/`)", service: shop, priority: 10}
  services:
    shop:
      loadBalancer:
        passHostHeader: true
        servers:
          "0": {url: "%s"}
"""
SHOP = """
version: 1.10
regions: [eu, us]
rules:
  "[/internal/**]": staff
  orders: customers
  default: anyone
"""


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    for program in ("curl", "traefik"):
        if shutil.which(program) is None:
            pytest.skip(f"{program} is not installed")
    with ExitStack() as stack:
        yield stack


def test_traefik_routes_to_spring_which_has_the_file_in_order(
    stack: ExitStack, tmp_path: Path
) -> None:
    jar = spring_jar(tmp_path)
    cluster = Cluster(tmp_path, size=1)
    stack.callback(cluster.close)
    cluster.start()
    (url,), (shop, proxy) = cluster.urls, free_ports(2)
    document = f"{url}/v1/config?prefix=config/shop/&format="
    (routes := tmp_path / "routes.yaml").write_text(ROUTES % f"http://{HOST}:{shop}")
    subprocess.run(
        [*KVSTORE, "apply", "-y", "--endpoints", url, "--prefix=traefik/", routes], check=True
    )
    (file := tmp_path / "shop.yaml").write_text(SHOP)
    assert json.loads(curl("-T", file, f"{document}yaml"))["warnings"] == []

    (settings := tmp_path / "application.properties").write_text(
        f"spring.config.import={document}properties[.properties]\n"
        f"server.address={HOST}\nserver.port={shop}\n"
        "spring.cloud.consul.enabled=false\nspring.cloud.inetutils.ignored-interfaces=.*\n"
    )
    java = ["java", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-jar", str(jar)]
    traefik = ["traefik", "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]
    traefik.append(f"--providers.etcd.endpoints={url.removeprefix('http://')}")
    programs = [
        Program(command[0], command, tmp_path / f"{command[0]}.log")
        for command in (
            [*java, f"--spring.config.location={settings}"],
            [*traefik, f"--entryPoints.web.address={HOST}:{proxy}"],
        )
    ]
    for program in programs:
        program.start()
        stack.callback(program.discard)

    def get(path: str) -> str:
        for program in programs:
            assert program.is_running, program.log()
        return curl(f"http://{HOST}:{proxy}{path}")

    rules = wait_for("a route to Spring", lambda: get("/map/rules") or None, SECONDS, interval=0.5)
    assert list(json.loads(rules)) == ["/internal/**", "orders", "default"]
    assert (get("/property/version"), get("/property/regions%5B1%5D")) == ("1.10", "us")

    patch = {"http": {"routers": {"shop": {"rule": "PathPrefix(`/map`)", "priority": 20}}}}
    assert curl("-X", "PATCH", f"{url}/v1/config?prefix=traefik/", "-d", json.dumps(patch))
    wait_for("the patched route", lambda: not get("/property/version"), SECONDS, interval=0.5)
    assert get("/map/rules") == rules

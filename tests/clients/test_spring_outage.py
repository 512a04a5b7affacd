"""Unmodified Spring Boot starts from the agent's URL while the whole cluster is down."""

from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from kvstore import connect
from tests.clients.spring import spring_jar
from tests.e2e.agent import Agent
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.init_site import NAMES, Site
from tests.e2e.processes import Program, read_url, wait_for
from tests.support.tools import require_java

pytestmark = [pytest.mark.e2e, pytest.mark.release]

SECONDS = 180.0


def start_and_read(jar: Path, url: str, name: str) -> str:
    """Start the service with the URL as its only configuration, and return a property."""
    (port,) = free_ports(1)
    settings = {
        "spring.config.name": "none",
        "spring.config.import": url,
        "spring.profiles.active": "prod",
        "spring.cloud.consul.enabled": "false",
        "spring.cloud.inetutils.ignored-interfaces": ".*",
        "server.address": HOST,
        "server.port": port,
    }
    command = ["java", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-jar", str(jar)]
    command += [f"--{key}={value}" for key, value in settings.items()]
    shop = Program("shop", command, jar.with_name("shop.log"))

    def read() -> bytes | None:
        assert shop.is_running, shop.log()
        with suppress(OSError):
            return read_url(f"http://{HOST}:{port}/property/{name}")
        return None

    shop.start()
    try:
        return wait_for("Spring Boot responds", read, SECONDS, interval=0.2).decode()
    finally:
        shop.discard()


def test_spring_boot_starts_while_the_cluster_is_down(tmp_path: Path) -> None:
    require_java()
    jar = spring_jar(tmp_path)
    with ExitStack() as stack:
        site = Site(tmp_path / "site", stack)
        site.start(*NAMES)
        site.run("role", "add", "shop")
        site.run("role", "grant-permission", "shop", "read", "--prefix", "config/shop/")
        token = site.run("token", "create", "shop", "--role=shop").strip()
        with connect(config=site.admin) as db:
            db.put("config/shop/db/host", "db1")
        urls = [f"https://{HOST}:{port}" for port in site.ports.values()]
        (token_file := tmp_path / "token").write_text(token)
        options = [f"--cacert={site.directory / 'ca.pem'}", f"--default-token-file={token_file}"]
        agent = Agent(tmp_path, urls, options=options)
        stack.callback(agent.discard)
        agent.start()
        query = "prefix=config/shop/&required&format=properties[.properties]"
        url = f"http://{HOST}:{agent.port}/v1/config?{query}"
        assert start_and_read(jar, url.replace("//", f"//:{token}@"), "db.host") == "db1"

        for program in (*site.members.values(), agent):
            program.kill()
        agent.start()
        assert start_and_read(jar, url, "db.host") == "db1"
        assert "no member serves configuration" in agent.log()

"""The table and the commands of ``docs/reference/ways.md`` hold on a secure cluster."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from urllib.request import Request, urlopen

import pytest

from kvstore.documents.output import FORMATS
from tests.clients.spring import spring_jar
from tests.e2e.cluster import free_ports
from tests.e2e.init_site import NAMES, Site
from tests.e2e.ways.service import Service
from tests.e2e.ways.situations import FILE_WAYS, TABLE, Situations, for_each, restart, settle
from tests.e2e.week.traffic import get
from tests.support.tools import needs, require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(600), needs("curl", "go")]

SPRING_PROPERTIES = """
server.address=127.0.0.1
spring.cloud.consul.enabled=false
spring.cloud.inetutils.ignored-interfaces=.*
"""
"""Replaces the properties in the jar, which is shared with the tests of Consul's API."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        site = Site(tmp_path_factory.mktemp("ways") / "prod", stack)
        site.start(*NAMES)
        yield site


@pytest.fixture(scope="module")
def situations(site: Site) -> Iterator[Situations]:
    require_node("typescript")
    (port,) = free_ports(1)
    gateway = site.spawn("gateway", site.admin, "gateway", f"--listen=127.0.0.1:{port}")
    with ExitStack() as stack:
        services = [stack.enter_context(closing(Service(site, way, way))) for way in TABLE]
        gateway.wait_output("serving on")
        for_each(services, restart)
        for_each(services, settle)
        yield Situations(site, port, services)


def test_file_has_the_bytes_of_the_url(site: Site) -> None:
    directory = site.directory
    (directory / "a.yaml").write_text('z: 1.10\nlist: [eu, {a: null}]\ndb: {name: "it\'s größe"}\n')
    (directory / "schema.json").write_text('{"properties": {"port": {"type": "integer"}}}')
    site.run("apply", "--yes", "--prefix=bytes/a/", str(directory / "a.yaml"))
    site.run("policy", "set", "bytes/b/", f"--schema={directory / 'schema.json'}")
    site.run("put", "bytes/b/port", "80")
    token = site.run("token", "create", "bytes", "--read=bytes/").strip()
    url = f"https://127.0.0.1:{site.ports['n1']}/v1/config?prefix=bytes/a/&prefix=bytes/b/"
    file, (closed_port,) = directory / "file", free_ports(1)
    run = ("run", "--prefix=bytes/a", "--prefix=bytes/b", f"--file={file}", f"--cache={file}.cache")
    for name in FORMATS:
        request = Request(f"{url}&format={name}", headers={"Authorization": f"Bearer {token}"})
        with urlopen(request, context=site.context) as response:
            expected = response.read()
        for outage in ([], [f"--endpoints=https://127.0.0.1:{closed_port}"]):
            process = site.spawn("bytes", site.admin, *run, *outage, f"--format={name}", "true")
            assert process.wait_end() == 0, process.log()
            assert file.read_bytes() == expected
            file.unlink()


@pytest.mark.release
def test_unmodified_spring_and_go_programs_get_lists_and_a_rollback(site: Site) -> None:
    def check(service: Service) -> None:
        (instance,) = service.instances
        service.shell(f"echo 'server: {{port: {instance.port}}}' >> shop.yaml")
        service.shell("kvstore apply --prefix config/shop/ shop.yaml --yes")
        instance.start()
        service.wait_applied()
        service.shell("echo 'server: {port: eighty}' > shop.yaml")
        output = service.shell("kvstore rollout shop.yaml --prefix config/shop/ --timeout 2m")
        assert re.search("rolled back.*exited with code 1", output), output
        service.wait_applied()
        assert json.loads(get(instance.port, "/lists/regions")[1]) == [["eu", "us"]]

    with (
        closing(Service(site, "spring-boot", "spring", count=1)) as spring,
        closing(Service(site, "restart-with-a-file", "go", count=1)) as go,
    ):
        (instance,) = spring.instances
        spring_jar(instance.directory).rename(instance.directory / "spring.jar")
        (instance.directory / "application.properties").write_text(SPRING_PROPERTIES)
        # These are Spring's default locations outside the jar.
        instance.variables["SPRING_CONFIG_LOCATION"] = "file:./,file:./config/"
        instance.variables["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1 -Xmx256m"
        (instance,) = go.instances
        subprocess.run(["go", "build", "server.go"], cwd=instance.directory, check=True)
        instance.commands = [it.replace("node server.js", "./server") for it in instance.commands]
        for_each([spring, go], check)


@pytest.mark.release
@pytest.mark.parametrize("column", TABLE[FILE_WAYS[0]])
def test_every_way_matches_the_table(situations: Situations, column: str) -> None:
    situations.check(column)


@pytest.mark.release
def test_canary_that_crashes_while_it_bakes_returns_to_the_stable_file(
    situations: Situations,
) -> None:
    def check(service: Service) -> None:
        os.kill(service.start_canary("crashes later").pid, signal.SIGKILL)
        assert "rolled back" in service.shell("kvstore rollout resume config/shop/")
        settle(service)

    for_each([it for it in situations.services if it.name in FILE_WAYS], check)

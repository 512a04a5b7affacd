"""Real Spring Boot binds the same values from a file's profiles as from the configuration URL."""

import http.client
import itertools
import json
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.clients.curl import SECONDS, curl
from tests.clients.spring import spring_jar
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.processes import Program, wait_for
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SPELLINGS = (
    "{db: {url: %s}}",
    "{db.url: %s}",
    "{db: {url: {host: %s}}}",
    "{db: %s}",
    "{db: {url: [%s, b]}}",
    "{db: {url: [%s]}}",
    "{'db.url[0]': %s}",
    "{db: {url: []}}",
    "{db: {url: }}",
    "{db: {url: {}}}",
    "{db: }",
    "{db: {}}",
    "{db: {max-size: %s}}",
    "{DB.maxSize: %s}",
)
PAIRS = list(itertools.product(SPELLINGS, repeat=2))
ROOTS = ("native", "profile", "layers")
NAMES = ("db", "db.url", "db.url.host", "db.max-size")
CONDITION = "---\nspring.config.activate.on-profile: prod\n"


def documents(root: str) -> tuple[str, str]:
    """Return a shared and a later document, with one name under ``root`` for each pair."""
    shared, later = (
        "".join(f"  c{at}: {pair[side].replace('%s', text)}\n" for at, pair in enumerate(PAIRS))
        for side, text in enumerate(("shared", "prod"))
    )
    return f"{root}:\n{shared}", f"{root}:\n{later}"


@needs("curl")
def test_profile_and_layer_override_what_spring_overrides(tmp_path: Path) -> None:
    jar = spring_jar(tmp_path)
    with ExitStack() as stack:
        cluster = Cluster(tmp_path, size=1)
        stack.callback(cluster.close)
        cluster.start()
        url, (port,) = f"{cluster.urls[0]}/v1/config", free_ports(1)
        uploads = zip(
            ("profile/&profile=prod", "base/", "prod/"),
            (CONDITION.join(documents("profile")), *documents("layers")),
            strict=True,
        )
        for query, text in uploads:
            (file := tmp_path / "upload.yaml").write_text(text)
            assert curl("-T", file, f"{url}?prefix={query}&format=yaml")
        (native := tmp_path / "native.yaml").write_text(CONDITION.join(documents("native")))
        imports = (
            f"{url}?{query}&format=properties[.properties]"
            for query in ("prefix=profile/", "prefix=base/&prefix=prod/")
        )
        (settings := tmp_path / "application.properties").write_text(
            f"spring.config.import=file:{native},{','.join(imports)}\n"
            f"spring.profiles.active=prod\nserver.address={HOST}\nserver.port={port}\n"
            "spring.cloud.consul.enabled=false\nspring.cloud.inetutils.ignored-interfaces=.*\n"
        )
        java = ["java", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-jar", str(jar)]
        java.append(f"--spring.config.location={settings}")
        spring = Program("java", java, tmp_path / "java.log")
        spring.start()
        stack.callback(spring.discard)

        def is_ready() -> str | None:
            assert spring.is_running, spring.log()
            return curl(f"http://{HOST}:{port}/lists/a") or None

        wait_for("Spring", is_ready, SECONDS, interval=0.5)
        connection = stack.enter_context(
            closing(http.client.HTTPConnection(HOST, port, timeout=60))
        )

        def bound(at: int) -> list[list[list[str]]]:
            """Return each name's values in each root."""
            names = ",".join(f"{root}.c{at}.{name}" for name in NAMES for root in ROOTS)
            connection.request("GET", f"/lists/{names}")
            lists = json.load(connection.getresponse())
            assert isinstance(lists, list), spring.log()[-2000:]
            return [lists[start : start + len(ROOTS)] for start in range(0, len(lists), len(ROOTS))]

        differences = [
            f"{pair} {name}: {results}"
            for at, pair in enumerate(PAIRS)
            for name, results in zip(NAMES, bound(at), strict=True)
            if results != results[:1] * len(ROOTS)
        ]
        assert not differences, "\n".join(differences)
        assert bound(1)[NAMES.index("db.url")] == [["prod"]] * len(ROOTS)

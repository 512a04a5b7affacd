"""Real DNS, Prometheus and password clients against a real store and gateway."""

import json
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml
from playwright.sync_api import sync_playwright

from kvstore import connect
from kvstore.routes.callers.passwords import hash_of_password
from tests.e2e.chromium import start_chromium
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Program, read_url, wait_for
from tests.e2e.prometheus import PROGRAM, needs_prometheus
from tests.support.tools import needs

pytestmark = pytest.mark.long

WAIT_SECONDS = 60.0
Start = Callable[..., Program]

JAVA = """
import java.net.*;
import java.net.http.*;

class Login {
    public static void main(String[] arguments) throws Exception {
        var login = new Authenticator() {
            protected PasswordAuthentication getPasswordAuthentication() {
                return new PasswordAuthentication("ada", "right".toCharArray());
            }
        };
        var uri = URI.create(arguments[0]);
        var client = HttpClient.newBuilder().authenticator(login).build();
        var request = HttpRequest.newBuilder(uri).build();
        System.out.print(client.send(request, HttpResponse.BodyHandlers.ofString()).body());
        var connection = (HttpURLConnection) uri.toURL().openConnection();
        connection.setAuthenticator(login);
        System.out.print(new String(connection.getInputStream().readAllBytes()));
    }
}
"""


def output_of(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60).stdout


def get(url: str) -> str:
    try:
        return read_url(url, 10).decode()
    except OSError as error:
        return str(error)


@pytest.fixture
def store(new_cluster: Callable[..., Cluster]) -> Cluster:
    return new_cluster(size=1)


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    programs: list[Program] = []

    def start(*command: str) -> Program:
        programs.append(Program(command[0], command, tmp_path / f"{len(programs)}.log"))
        programs[-1].start()
        return programs[-1]

    yield start
    for program in programs:
        program.discard()


@pytest.fixture
def backend(start: Start, tmp_path: Path) -> str:
    """Serve one metric at /metrics.txt, and return the address."""
    (port,) = free_ports(1)
    (site := tmp_path / "site").mkdir()
    (site / "metrics.txt").write_text("orders 7\n")
    start(sys.executable, "-m", "http.server", f"--bind={HOST}", f"--directory={site}", str(port))
    url = f"http://{HOST}:{port}/metrics.txt"
    wait_for("the backend serves", lambda: get(url) == "orders 7\n", WAIT_SECONDS)
    return f"{HOST}:{port}"


@needs("dig")
def test_dig_resolves_services_even_without_the_store(store: Cluster, start: Start) -> None:
    port, dns_port, closed_port = free_ports(3)
    addresses = {f"127.0.1.{n}" for n in range(1, 201)}

    def dig(*query: str) -> set[str]:
        return set(output_of("dig", f"@{HOST}", f"-p{dns_port}", "+short", *query).splitlines())

    with socket.create_server((HOST, 0)) as database, connect(store.urls) as db:
        open_port = database.getsockname()[1]
        for address in addresses:
            db.put(f"services/web/{address}", f"{address}:80")
        for each in (open_port, closed_port):
            db.put(
                f"services/db/{each}", json.dumps({"address": f"{HOST}:{each}", "health": "tcp"})
            )
        listen = f"--listen={HOST}:{port}", f"--listen-dns={HOST}:{dns_port}"
        gateway = start(*KVSTORE, "gateway", f"--endpoints={store.urls[0]}", "--workers=3", *listen)
        healthy = {f"0 256 {open_port} 7f000001.db.internal."}
        wait_for(
            "all workers omit the closed port",
            lambda: all(dig("db.internal", "SRV") == healthy for _ in range(12)),
            WAIT_SECONDS,
        )
    store.members[0].kill()
    for options in ((), ("+noedns",), ("+tcp",)):
        assert dig("web.internal", *options) == addresses
    assert len(dig("_web._tcp.internal", "SRV")) == 200
    assert len(dig("web.internal", "+ignore")) == 74
    assert gateway.stop() == 0
    assert "Traceback" not in gateway.output()


@needs_prometheus
def test_documented_prometheus_job_scrapes_http_instances_through_a_drain(
    store: Cluster, start: Start, backend: str, tmp_path: Path
) -> None:
    guide = (Path(__file__).parents[3] / "docs/guides/service-discovery.md").read_text("utf-8")
    block = guide.partition("```yaml\n")[2].partition("```")[0]
    block = block.replace("http://127.0.0.1:2379", store.urls[0]).replace("10s", "1s")
    job = yaml.safe_load(block)["scrape_configs"][0] | {"metrics_path": "/metrics.txt"}
    config = tmp_path / "prometheus.yaml"
    config.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
    address = f"{HOST}:{free_ports(1)[0]}"
    start(
        str(PROGRAM),
        f"--config.file={config}",
        f"--storage.tsdb.path={tmp_path / 'data'}",
        f"--web.listen-address={address}",
    ).wait_output("Server is ready to receive web requests.", WAIT_SECONDS)
    query = f"http://{address}/api/v1/query?query=orders"
    metadata = {"team-name": "Z\u00fcrich"}
    with (
        connect(store.urls) as db,
        db.register("db", backend, protocol="tcp"),
        db.register("shop", backend, instance="1", zone="b", version="2", metadata=metadata),
    ):
        (sample,) = wait_for(
            "the instance is scraped",
            lambda: json.loads(get(query))["data"]["result"],
            WAIT_SECONDS,
        )

        def targets() -> list[tuple[dict[str, str], str]]:
            active = json.loads(get(f"http://{address}/api/v1/targets"))["data"]["activeTargets"]
            return [
                (each["labels"], each["discoveredLabels"]["__meta_kvstore_draining"])
                for each in active
            ]

        ((labels, _),) = targets()
        output_of(*KVSTORE, f"--endpoints={store.urls[0]}", "service", "drain", "shop", "1")
        wait_for("only the drain is new", lambda: targets() == [(labels, "true")], WAIT_SECONDS)
    assert sample["value"][1] == "7"
    assert sample["metric"] == {
        "__name__": "orders",
        "job": "services",
        "service": "shop",
        "instance": "1",
        "zone": "b",
        "version": "2",
        "metadata_team_name": "Z\u00fcrich",
    }


@pytest.fixture
def protected_url(store: Cluster, start: Start, backend: str) -> str:
    """Return a URL that requires ada's password."""
    with connect(store.urls) as db:
        db.put("services/web/1", backend)
        db.put("gateway/consumers/ada", json.dumps({"password": hash_of_password("right", 4)}))
        db.put("gateway/routes/web", "path: /*\nservice: web\nallow: {consumers: [ada]}")
    address = f"{HOST}:{free_ports(1)[0]}"
    start(*KVSTORE, "gateway", f"--endpoints={store.urls[0]}", "--workers=1", f"--listen={address}")
    url = f"http://{address}/metrics.txt"
    wait_for("the route is protected", lambda: "401" in get(url), WAIT_SECONDS)
    return url


@needs("chromium")
def test_chromium_sends_a_password(protected_url: str) -> None:
    with sync_playwright() as playwright:
        browser = start_chromium(playwright, shutil.which("chromium"), ())
        page = browser.new_page()
        # Chromium uses a URL's credentials only after a challenge that it understands.
        page.goto(protected_url.replace("//", "//ada:right@"))
        assert page.inner_text("body").strip() == "orders 7"


@needs("javac")
def test_java_sends_a_password(protected_url: str, tmp_path: Path) -> None:
    (source := tmp_path / "Login.java").write_text(JAVA)
    assert output_of("java", str(source), protected_url) == "orders 7\n" * 2

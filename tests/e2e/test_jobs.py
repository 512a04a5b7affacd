"""A service, a gateway and an operator each do their job on three real nodes.

These are the only end-to-end tests in ``make test``, so they need no program other than Python.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from urllib.request import Request, urlopen

from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import START_SECONDS, Foreground
from tests.e2e.gateway_requests import get
from tests.e2e.processes import Program, read_url, wait_for


def write(method: str, url: str, body: str = "") -> None:
    urlopen(Request(url, body.encode(), method=method), timeout=START_SECONDS).close()


def test_service_stores_reads_and_follows_its_configuration(shared_cluster: Cluster) -> None:
    first, second, third = (f"{url}/v1/config?prefix=config/shop/" for url in shared_cluster.urls)
    write("PUT", f"{first}&format=yaml", "db:\n  hosts: [a, b]\nworkers: 4\n")
    with urlopen(f"{second}&format=json", timeout=START_SECONDS) as response:
        assert json.load(response) == {"db": {"hosts": ["a", "b"]}, "workers": 4}
        revision = response.headers["X-Kvstore-Revision"]

    with ThreadPoolExecutor() as pool:
        poll = f"{third}&format=json&wait=30s&revision={revision}"
        changed = pool.submit(read_url, poll, START_SECONDS)
        write("PATCH", first, '{"workers": 8}')
        assert json.loads(changed.result()) == {"db": {"hosts": ["a", "b"]}, "workers": 8}


def test_gateway_calls_a_service_while_it_is_registered(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    port, backend_port = free_ports(2)
    (tmp_path / "greeting").write_text("hello")
    server = [sys.executable, "-m", "http.server", f"--bind={HOST}", f"--directory={tmp_path}"]
    backend = Program("backend", [*server, str(backend_port)], tmp_path / "backend.log")
    options = [f"--listen={HOST}:{port}", f"--endpoints={','.join(shared_cluster.urls)}"]
    instance = f"{shared_cluster.urls[1]}/v1/services/web/web-1"
    with ExitStack() as stack:
        backend.start()
        stack.callback(backend.discard)
        arguments = ["gateway", "--workers=1", "--shutdown-delay=0s", *options]
        stack.callback(Foreground(arguments, tmp_path / "gateway.log").discard)
        wait_for("the backend", lambda: get(backend_port, "/greeting") == "hello", START_SECONDS)

        write("PUT", f"{instance}?ttl=10m", f"{HOST}:{backend_port}")
        wait_for("a proxied call", lambda: get(port, "/web/greeting") == "hello", START_SECONDS)
        write("DELETE", instance)
        rejection = "web has no available instances"
        wait_for("a rejected call", lambda: rejection in get(port, "/web/greeting"), START_SECONDS)


def test_cluster_outlives_its_leader_and_restarts_from_its_logs(cluster: Cluster) -> None:
    leader = cluster.leader()
    write("PUT", f"{leader.client_url}/v1/kv/before", "1")
    leader.kill()
    write("PUT", f"{cluster.leader().client_url}/v1/kv/after", "2")

    # With no member left running, the values can come only from the logs.
    for member in cluster.members:
        if member is not leader:
            member.kill()
    cluster.start()
    for url in cluster.urls:
        assert read_url(f"{url}/v1/kv/before?raw") == b"1"
        assert read_url(f"{url}/v1/kv/after?raw") == b"2"

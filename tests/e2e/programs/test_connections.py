"""An instance of ``kvstore run`` holds two connections to the cluster, as documented."""

import sys
import time
from pathlib import Path

import pytest

from kvstore.types import LookupRequest, calls
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Program, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

KEY = b"services/web/a"
HEARTBEAT_SECONDS = 3.5


def connections(program: Program, cluster: Cluster) -> dict[str, int]:
    """Return the member's port for each of a process's sockets to the cluster."""
    ports = {member.node.client_port for member in cluster.members}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    remote = {f"socket:[{row[9]}]": int(row[2].partition(":")[2], 16) for row in rows}
    names = [each.resolve().name for each in Path(f"/proc/{program.pid}/fd").iterdir()]
    return {name: remote[name] for name in names if remote.get(name) in ports}


def test_instance_holds_two_connections_after_a_change_and_a_restart(
    cluster: Cluster, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    command = [
        *(*KVSTORE, "run", f"--endpoints={','.join(cluster.urls)}", "--prefix=config/web/"),
        *(f"--file={tmp_path}/web.json", "--service=web", "--instance=a", "--health=/"),
        *(f"--address={HOST}:{port}", "--min-uptime=0.2s", "--drain-timeout=0.2s", "--"),
        *(sys.executable, "-m", "http.server", f"--bind={HOST}", f"-d{tmp_path}", str(port)),
    ]
    instance = Program("run", command, tmp_path / "run.log")

    def wait_for_two(what: str) -> dict[str, int]:
        """Wait until the instance has held the same two connections for a whole heartbeat."""
        held: dict[str, int] = {}
        since = time.monotonic()

        def is_steady() -> bool:
            nonlocal held, since
            if (current := connections(instance, cluster)) != held:
                held, since = current, time.monotonic()
            return len(held) == 2 and time.monotonic() - since > HEARTBEAT_SECONDS

        wait_for(f"the instance holds two connections {what}", is_steady, 90)
        return held

    with cluster.client() as client:

        def healthy_since() -> int:
            """Return the registration's revision, once the instance has published its health."""
            response = client.call(calls.LOOKUP, LookupRequest(KEY))
            return response.kvs[0].create_revision if response.statuses == ["passing"] else 0

        client.put(b"config/web/release", b"1")
        instance.start()
        try:
            first = wait_for("the instance passes", healthy_since, 60)

            client.put(b"config/web/release", b"2")
            wait_for("the program has restarted", lambda: healthy_since() > first, 60)
            before = wait_for_two("after a change")

            member = next(it for it in cluster.members if it.node.client_port in before.values())
            member.stop()
            member.start()
            cluster.wait_settled()
            wait_for_two("after a member's restart")
            assert healthy_since()
            instance.stop()
        finally:
            instance.discard()

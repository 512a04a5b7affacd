"""The sandbox's network loses packets only when a test injects a fault."""

import socket
import subprocess
from pathlib import Path

import pytest

from tests.chaos import sandbox
from tests.e2e.pods import in_namespaces


@pytest.mark.long
@in_namespaces
def test_member_reaches_the_host_after_another_one_joins(tmp_path: Path) -> None:
    sandbox.make_network("first", 1)
    # UDP, because TCP would hide a loss by retransmitting.
    with socket.socket(type=socket.SOCK_DGRAM) as host:
        host.bind((sandbox.OUR_HOST, 0))
        host.settimeout(sandbox.PROBE_SECONDS)

        def send_from_member(text: str) -> str:
            script = f"printf {text} >/dev/udp/{sandbox.OUR_HOST}/{host.getsockname()[1]}"
            subprocess.run(["ip", "netns", "exec", "first", "bash", "-c", script], check=True)
            return host.recv(64).decode()

        def join(name: str, number: int, mac: str) -> None:
            sandbox.make_network(name, number)
            subprocess.run(["ip", "link", "set", name, "address", mac], check=True)

        # Links get random addresses, so any new link may have the lowest one.
        join("second", 2, "02:00:00:00:00:02")
        assert send_from_member("before") == "before"
        join("third", 3, "02:00:00:00:00:01")
        assert send_from_member("after") == "after"

"""Faults on the node that ``node.sh`` has created. They never run on another cluster."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Final

IS_OWN_NODE: Final = "TEST_OWN_NODE" in os.environ


def _run(*command: str) -> None:
    assert IS_OWN_NODE
    subprocess.run(command, check=True)


@contextmanager
def api_server_outage() -> Iterator[None]:
    """Make the API server unreachable, also over open connections."""
    chain = "type filter hook input priority -1; tcp dport 6443 reject with tcp reset;"
    _run("nft", f"table ip fault {{ chain fault {{ {chain} }}; }}")
    try:
        yield
    finally:
        _run("nft", "delete table ip fault")


def kill_container(container_id: str) -> None:
    """Crash a container, given its ID from the pod's status."""
    task = container_id.removeprefix("containerd://")
    _run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", task)


def is_ready(pod_ip: str) -> bool:
    """Probe a member without the API server."""
    with closing(HTTPConnection(pod_ip, 2381, timeout=3)) as pod, suppress(OSError, HTTPException):
        pod.request("GET", "/readyz")
        return pod.getresponse().status == HTTPStatus.OK
    return False

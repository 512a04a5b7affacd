"""Linux namespaces that isolate a test from the machine."""

import shutil
import subprocess
from collections.abc import Sequence

from tests.e2e.cluster import free_ports

NAMESPACES = (
    *("setpriv", "--pdeathsig=KILL", "unshare", "--map-root-user", "--net", "--mount"),
    *("--pid", "--kill-child", "--mount-proc"),
)


def may_unshare(user: Sequence[str]) -> bool:
    """Return whether this user can create a network namespace and bring up its loopback."""
    if not all(map(shutil.which, ("unshare", "nsenter", "ip"))):
        return False
    command = ["unshare", "--net", *user, "ip", "link", "set", "lo", "up"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def isolate_network() -> tuple[list[str], dict[str, str]]:
    """Return a command prefix that frees the default ports, or variables that select others."""
    own = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-"]
    if shutil.which("unshare") and subprocess.run([*own, "true"], check=False).returncode == 0:
        return own, {}
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    names = ("LISTEN_CLIENT", "ADVERTISE_CLIENT", "LISTEN_PEER", "INITIAL_ADVERTISE_PEER")
    urls = (client, client, peer, peer)
    return [], {f"KVSTORE_{name}_URLS": url for name, url in zip(names, urls, strict=True)}

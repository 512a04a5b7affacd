"""Kernel namespaces for networks, mounts and processes that are cleaned up with the run.

Where the machine allows it, a run starts in its own namespaces. Each member then has a network link
that can go down, and may have a small disk that can fill up. Nothing outlives the run. Without
namespaces, the run reports and skips the faults that need them.
"""

import contextlib
import ctypes
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.e2e.processes import wait_for

ROOT: Final = Path(__file__).resolve().parents[2]
TAMPERED: Final = Path(__file__).parent / "tampered"
"""Added to a member's ``PYTHONPATH`` to inject machine faults."""
INSIDE: Final = "CHAOS_INSIDE"
PROBE_SECONDS: Final = 10.0
END_SECONDS: Final = 60.0
ENDING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""The signals that interrupt a run."""
BRIDGE: Final = "chaos0"
BRIDGE_MAC: Final = "02:77:00:00:00:01"
"""Without its own address, a bridge takes the lowest one among its links. A new link could change
it, and packets to the host would be lost until the members' ARP entries expire.
"""
NETWORK: Final = "10.77.0"
OUR_HOST: Final = f"{NETWORK}.1"
FIRST_HOST: Final = 10
SMALL_DISK_BYTES: Final = 48 * 1024 * 1024
_SET_CHILD_SUBREAPER: Final = 36
"""prctl(2), linux/prctl.h."""

# Killing the run kills unshare, which kills the namespace's init process, which makes the kernel
# kill all other processes in it.
_INTO: Final = shlex.split(
    "setpriv --pdeathsig KILL unshare --mount --net --pid --fork --kill-child --mount-proc"
)
# Network namespace names are files under /run, so a private mount there keeps them private.
_PREPARE: Final = "mount -t tmpfs chaos /run && ip link set lo up"


def _run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, timeout=PROBE_SECONDS)


def _works(*command: str) -> bool:
    try:
        _run(*command)
    except OSError, subprocess.SubprocessError:
        return False
    return True


def lead(module: str, arguments: Sequence[str]) -> int:
    """Run a module in a child process, sandboxed if possible, and return its exit code.

    All of its descendants are killed when it exits.

    Raises:
        KeyboardInterrupt: This process received a termination signal.
    """
    into: list[str] = []
    for user in ((), ("--map-root-user",)):
        if not into and _works(*_INTO, *user, "sh", "-c", _PREPARE):
            into = [*_INTO, *user]
    for number in ENDING:
        signal.signal(number, signal.default_int_handler)
    # Adopt orphaned descendants, so that none escapes cleanup.
    ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1)
    try:
        # Leave the terminal's process group, so that only this process receives its signals.
        return subprocess.run(
            [*into, sys.executable, "-m", module, *arguments],
            env={**os.environ, INSIDE: "1" if into else ""},
            start_new_session=True,
            stdin=subprocess.DEVNULL,
            check=False,
        ).returncode
    finally:
        for number in ENDING:
            signal.signal(number, signal.SIG_IGN)
        wait_for("all child processes have exited", _end_children, END_SECONDS)


def _end_children() -> bool:
    """Kill all child processes and return whether none is left."""
    for pid in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split():
        os.kill(int(pid), signal.SIGKILL)
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
        return False
    return True


def is_led() -> bool:
    """Return whether this process was started by ``lead``."""
    return INSIDE in os.environ


def is_inside() -> bool:
    """Return whether this process runs in the sandbox."""
    return bool(os.environ.get(INSIDE))


def can_change_clocks() -> bool:
    """Return whether a member's monotonic clock can be shifted."""
    other_time = "env", f"PYTHONPATH={TAMPERED}", "CHAOS_MONOTONIC_AHEAD=1000"
    return _works(*other_time, sys.executable, "-c", "")


def prepare() -> None:
    """Create the bridge that connects the members' networks."""
    _run("sh", "-c", _PREPARE)
    _run("ip", "link", "add", BRIDGE, "address", BRIDGE_MAC, "type", "bridge")
    _run("ip", "address", "add", f"{OUR_HOST}/24", "dev", BRIDGE)
    _run("ip", "link", "set", BRIDGE, "up")


def make_network(name: str, number: int) -> str:
    """Create a member's network namespace and return its address."""
    host = f"{NETWORK}.{FIRST_HOST + number}"
    _run("ip", "netns", "add", name)
    _run("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
    _run("ip", "link", "set", name, "master", BRIDGE, "up")
    _run("ip", "-n", name, "link", "set", "lo", "up")
    _run("ip", "-n", name, "address", "add", f"{host}/24", "dev", "eth0")
    _run("ip", "-n", name, "link", "set", "eth0", "up")
    return host


def set_link(name: str, *, up: bool) -> None:
    """Bring a member's network link up or down."""
    _run("ip", "link", "set", name, "up" if up else "down")


def make_small_disk(directory: Path) -> None:
    """Mount a small file system on a directory."""
    directory.mkdir(parents=True)
    _run("mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_BYTES}", "chaos", str(directory))

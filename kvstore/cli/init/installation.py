"""The commands that install a new cluster from the release archive, as in the deployment guide."""

import platform
from collections.abc import Sequence
from pathlib import Path

from kvstore.provisioning.addresses import MemberAddress
from kvstore.shared.http.addresses import is_loopback
from kvstore.util.quoting import command
from kvstore.version import KVSTORE_VERSION


def have_own_machines(members: Sequence[MemberAddress]) -> bool:
    """Return whether each member has a remote machine to itself, as the systemd unit requires."""
    hosts = {member.host for member in members}
    return len(hosts) == len(members) and not any(map(is_loopback, hosts))


def commands(directory: Path, members: Sequence[MemberAddress]) -> list[str]:
    """Return the shell commands that copy, install and start the members."""
    architecture = platform.machine() if platform.system() == "Linux" else "x86_64"
    unpacked = f"kvstore-{KVSTORE_VERSION}-linux-{architecture}"
    archive = f"{unpacked}.tar.gz"
    copies, installations, starts = [], [], []
    for member in members:
        host = f"[{member.host}]" if ":" in member.host else member.host
        folder = directory / member.name
        # Without the dot, scp could read the path as an option or a host.
        source = str(folder) if folder.is_absolute() else f"./{folder}"
        copies.append(["scp", "-r", archive, source, f"root@{host}:"])
        ssh = ["ssh", f"root@{member.host}"]
        install = f"tar -xf {archive} && {unpacked}/install.sh --member {member.name}"
        installations.append([*ssh, install])
        # A start waits for a leader, which the first members cannot elect alone.
        options = [] if member == members[-1] else ["--no-block"]
        starts.append([*ssh, "systemctl", "enable", "--now", *options, "kvstore"])
    return [command(*words) for words in (*copies, *installations, *starts)]

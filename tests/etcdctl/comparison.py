"""Runs the etcdctl script against kvstore and etcd in each cluster configuration."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from tests.e2e.cluster import Cluster
from tests.e2e.processes import ETCD
from tests.etcdctl import script
from tests.etcdctl.tool import Tool
from tests.etcdctl.transcript import Transcript, differences
from tests.support.certificates import Authority


class Setting(msgspec.Struct, frozen=True):
    """A cluster configuration: its size, and whether authentication and TLS are enabled."""

    size: int
    auth: bool = False
    tls: bool = False

    def __str__(self) -> str:
        parts = [f"{self.size} node{'s' if self.size > 1 else ''}"]
        return ", ".join(parts + ["auth"] * self.auth + ["TLS"] * self.tls)


SETTINGS = tuple(
    Setting(size, auth, tls) for size in (1, 3) for auth in (False, True) for tls in (False, True)
)


def compare(setting: Setting, directory: Path) -> list[str]:
    """Run the script against both systems concurrently, or only kvstore if etcd is not installed.

    Returns:
        A description of each difference.

    Raises:
        AssertionError: A command that must succeed failed.
    """
    flags = ["--bcrypt-cost=4"]
    tls = None
    if setting.tls:
        directory.mkdir(parents=True, exist_ok=True)
        authority = Authority(directory)
        cert, key = authority.pair("server")
        flags += [f"--cert-file={cert}", f"--key-file={key}", "--client-cert-auth"]
        flags.append(f"--trusted-ca-file={authority.file}")
        # Calls without a token run as this user, which the script creates with no permissions.
        tls = authority.client("cert")

    def run(etcd: bool) -> Transcript:
        home = directory / ("etcd" if etcd else "kvstore")
        cluster = Cluster(home, size=setting.size, flags=flags, tls=tls, etcd=etcd)
        try:
            cluster.start()
            return run_script(cluster, setting, directory)
        finally:
            cluster.close()

    # Both runs mostly wait for elections, leases and process startup.
    with ThreadPoolExecutor() as threads:
        transcripts = list(threads.map(run, (False, True) if ETCD else (False,)))
    return differences(*transcripts) if len(transcripts) == 2 else []


def run_script(system: Cluster, setting: Setting, directory: Path) -> Transcript:
    """Run the whole script against one system."""
    transcript = Transcript(Tool(system))
    transcript.wait_ready()
    script.users(transcript)
    if setting.auth:
        script.enable_auth(transcript)
    script.keys(transcript)
    script.transactions(transcript)
    script.watches(transcript)
    script.leases(transcript)
    script.locks(transcript)
    script.compactions(transcript)
    script.mirrors(transcript)
    script.snapshots(transcript, directory)
    # Run last: it transfers leadership, and a new leader extends all leases.
    script.cluster(transcript)
    return transcript

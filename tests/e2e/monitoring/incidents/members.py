"""Incidents of members that are down, disconnected, corrupt or misconfigured."""

import contextlib
import json
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from kvstore.errors import KvError
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.members import add_replica
from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.incidents.load import TAMPERED
from tests.e2e.monitoring.site import HOOKS, SECONDS, Site, hooked
from tests.e2e.processes import Member, environment, read_url
from tests.support.certificates import Authority

MONTH_SECONDS: Final = 30 * 86_400


def majority_is_down(site: Site) -> Script:
    cluster = site.start()
    for member in cluster.followers():
        member.kill()
    pool = site.stack.enter_context(ThreadPoolExecutor(50))
    put = partial(site.rest, "PUT", body=b"1", Grpc_Timeout="1S")
    site.traffic = lambda: list(pool.map(put, [f"kv/{number}" for number in range(50)]))
    yield
    site.traffic = site.write
    cluster.start()


def peers_reject_member(site: Site) -> Script:
    ours, theirs = Authority(site.directory), Authority(site.directory, "theirs")
    cert, key = ours.pair("client-side")

    def flags(name: str) -> list[str]:
        authority = theirs if name == "node3" else ours
        peer_cert, peer_key = authority.pair(name)
        return [
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--peer-cert-file={peer_cert}",
            f"--peer-key-file={peer_key}",
            f"--peer-trusted-ca-file={authority.file}",
        ]

    site.cluster = site.new_cluster(own_flags=flags, tls=ours.client("client"), peers_too=True)
    for member in site.cluster.members:
        member.start()
    site.monitor()
    site.traffic = lambda: site.rest("PUT", "kv/a", b"1")
    yield
    ours.pair("node3")
    shutil.copy(ours.file, theirs.file)


def two_clusters(site: Site) -> Script:
    site.cluster, other = site.new_cluster(size=1), site.new_cluster("other", size=1)
    for cluster in (site.cluster, other):
        cluster.start()
    site.cluster.members += other.members
    site.monitor()
    yield
    site.cluster.members.pop().stop()


def member_crashes_repeatedly(site: Site) -> Script:
    [member] = site.start("5m", size=1).members
    for number in range(1, 5):
        member.kill()
        member.start()
        query = f"changes(process_start_time_seconds[5m]) >= {number}"
        site.wait("the restart is reported", partial(site.prometheus.query, query))
    yield


def _start_with_clocks(site: Site, *names: str) -> Path:
    """Start a cluster, and return the file that sets the clocks of these members ahead."""
    clock = site.directory / "clock"
    prefix = hooked(HOOKS / "wrong_clock", f"CLOCK_FILE={clock}")
    site.start(trace=lambda name: prefix if name in names else [])
    return clock


def one_clock_is_ahead(site: Site) -> Script:
    clock = _start_with_clocks(site, "node3")
    clock.write_text(str(MONTH_SECONDS))
    yield
    alerts = site.prometheus.query('ALERTS{alertname="KvstoreClockDiffers"}')
    wrong = site.cluster.members[2].client_url
    assert [f"http://{each['metric']['instance']}" for each in alerts] == [wrong]
    clock.unlink()


def all_clocks_were_ahead(site: Site) -> Script:
    clock = _start_with_clocks(site, "node1", "node2", "node3")
    assert site.write()
    before = _revision_time(site)
    clock.write_text(str(MONTH_SECONDS))
    site.wait_firing("KvstoreClockDiffers")
    site.wait("a write is dated in the future", lambda: _revision_time(site) > before + 86_400)
    clock.unlink()
    yield
    site.run("repair-times")


def _revision_time(site: Site) -> float:
    health = json.loads(read_url(f"{site.cluster.urls[0]}/v1/cluster/health"))
    return float(health["revision_unix_seconds"])


def _replica(site: Site, *prefix: str) -> Member:
    site.cluster = site.new_cluster(size=1)
    site.cluster.start()
    replica = add_replica(site.cluster, site.directory, prefix)
    site.monitor()
    site.traffic = lambda: site.rest("GET", "kv/a", member=replica, seconds=1)
    return replica


def replica_loses_its_voters(site: Site) -> Script:
    _replica(site)
    voter = site.cluster.members[0]
    voter.kill()
    yield
    voter.start()


def replica_outgrows_its_memory(site: Site) -> Script:
    (site.directory / "sitecustomize.py").write_text(
        "from kvstore.shared.runtime import memory_limit as module\n"
        "module.memory_limit = lambda: module.MemoryLimit(20 << 20, 'memory.max')\n"
    )
    _replica(site, *hooked(site.directory))
    for _ in range(9):  # 4 MiB fit that limit.
        site.rest("PUT", "kv/a", bytes(400_000))
    yield
    site.compact()


# --- Corruption -----------------------------------------------------------------------------------


def _corrupt(path: Path, start: int) -> None:
    with path.open("r+b") as file:
        file.seek(start)
        file.write(bytes(range(256)) * 2)


def log_is_corrupted_while_running(site: Site) -> Script:
    slow = site.directory / "slow"
    variables = f"CHAOS_SLOW_DISK={slow}", "CHAOS_SCRUB_PAUSE=1"
    cluster = site.start("10s", trace=lambda _: hooked(TAMPERED, *variables))
    site.rest("PUT", "kv/a", bytes(50_000))
    member = cluster.followers()[0]
    # The rewritten data takes a long time to become durable.
    slow.write_text("2")
    _corrupt(member.segments()[0], 20_480)
    site.traffic = lambda: site.rest("GET", "kv/a?serializable")
    yield
    slow.unlink()


def log_is_corrupted_while_stopped(site: Site) -> Script:
    cluster = site.start()
    for number in range(20):
        site.rest("PUT", f"kv/{number}", bytes(10_000))
    damaged = cluster.members[0]
    for member in cluster.members:
        member.kill()
    _corrupt(damaged.segments()[0], 20_480)
    damaged.start()
    site.traffic = lambda: site.rest("GET", "kv/0", seconds=1)
    yield
    cluster.start()
    site.wait_firing("KvstoreMemberRebuilt")


def only_snapshot_is_corrupt(site: Site) -> Script:
    cluster = site.start(flags=["--snapshot-count=20", f"--wal-segment-bytes={1 << 20}"])
    member = cluster.members[2]
    first = member.segments()[0]
    site.value = bytes(400_000)
    site.wait("the first segment is deleted", lambda: not first.exists())
    site.value = b"1"
    member.stop()
    for path in member.data_dir.glob("member/snap/*.snap"):
        _corrupt(path, path.stat().st_size // 2)
    yield
    command = [*member.arguments, "--dry-run"]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
    assert "start it" in done.stderr
    assert "restore a backup" not in done.stderr
    member.start()
    site.wait_firing("KvstoreMemberRebuilt")


def member_loses_its_data(site: Site) -> Script:
    lost = site.start("15s", flags=["--replace-damaged-member"]).followers()[0]
    lost.kill()
    shutil.rmtree(lost.data_dir)
    lost.start()
    site.traffic = lambda: site.rest("PUT", "kv/a", b"1", seconds=1)
    yield


def learner_never_starts(site: Site) -> Script:
    site.start(size=1)
    with site.client() as client:
        added = client.member_add([f"http://{HOST}:{free_ports(1)[0]}"], learner=True).member
    assert added is not None
    yield
    site.run("member", "remove", f"{added.ID:x}")


def _start_with_faulty_member(site: Site) -> Member:
    faulty = hooked(HOOKS / "faulty_member")
    cluster = site.start(
        "10s",
        flags=["--corrupt-check-time=1s"],
        trace=lambda name: faulty if name == "node3" else [],
    )
    return cluster.members[2]


def member_runs_a_faulty_version(site: Site) -> Script:
    member = _start_with_faulty_member(site)
    site.traffic = lambda: site.rest("GET", "kv/fails?prefix&serializable", member=member)
    yield
    member.stop()
    healthy = Member(member.node, [each.node for each in site.cluster.members])
    site.cluster.members[2] = healthy
    healthy.start()


def member_diverges(site: Site) -> Script:
    member, cluster = _start_with_faulty_member(site), site.cluster
    with cluster.leader().client() as client, contextlib.suppress(KvError):
        client.move_leader(cluster.members[0].member_id())
    site.traffic = lambda: site.rest("PUT", "kv/differs", b"1")
    yield
    member.wait_end()
    shutil.rmtree(member.data_dir)
    command = site.spawn("member", "replace", member.name)
    command.wait_output("--initial-cluster-state", SECONDS)
    flags = [word for word in command.output().split() if word.startswith(("--name", "--initial"))]
    cluster.members[2] = Member(member.node, [member.node], flags)
    cluster.members[2].start()
    site.wait("the new member is promoted", lambda: not command.is_running)
    assert command.wait_end() == 0

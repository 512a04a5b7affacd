"""Incidents of the backup service."""

import resource

from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.site import Site

_JOB = "kvstore_backup"


def _start(site: Site, window: str = "5s") -> int:
    """Start a member with some data, and return the port at which the service is expected."""
    [port] = free_ports(1)
    site.cluster = site.new_cluster(size=1)
    site.cluster.start()
    site.monitor(window, **{_JOB: [f"{HOST}:{port}"]})
    for number in range(10):
        site.rest("PUT", f"kv/data/{number}", bytes(100_000))
    return port


def only_backup_is_not_saved(site: Site) -> Script:
    port, folder = _start(site), site.directory / "backups"
    member = site.cluster.members[0]
    # No backup may succeed before the limit, which stands for a full disk.
    member.pause()
    service = site.start_backups(folder, port)
    _, most = resource.prlimit(service.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(service.pid, resource.RLIMIT_FSIZE, (500_000, most))
    member.resume()
    yield
    assert not list(folder.glob("*.backup"))
    # The member may or may not have sent everything before the service gave up.
    report = " ".join(kvstore("doctor", f"--endpoints={member.client_url}").stdout.decode().split())
    assert "No backup" in report or "cannot tell whether it was saved" in report
    resource.prlimit(service.pid, resource.RLIMIT_FSIZE, (most, most))


def service_starts_during_outage(site: Site) -> Script:
    port, folder = _start(site), site.directory / "backups"
    site.run("backup", f"--to={folder}")
    site.cluster.members[0].kill()
    site.start_backups(folder, port, every="1h")
    site.wait("a failure", lambda: site.prometheus.query("kvstore_backup_failures_total > 0"))
    [sample] = site.prometheus.query("time() - kvstore_backup_last_success_timestamp_seconds")
    assert float(sample["value"][1]) < 3600
    yield
    site.cluster.start()


def service_is_down(site: Site) -> Script:
    port = _start(site)
    yield
    site.start_backups(site.directory / "backups", port)


def backup_shrinks(site: Site) -> Script:
    port, folder = _start(site, "10s"), site.directory / "backups"
    site.start_backups(folder, port)
    site.wait("a backup", lambda: site.prometheus.query("kvstore_backup_size_bytes > 1000000"))
    kept = site.directory / "kept.backup"
    site.run("snapshot", "save", str(kept))
    assert site.rest("DELETE", "kv/data/?prefix") == 200
    site.compact()
    yield
    site.run("revert", "--prefix=data/", f"--from-backup={kept}")
    assert site.rest("GET", "kv/data/0") == 200

"""Incidents of quotas and full disks."""

import contextlib
import os
import shutil
from pathlib import Path
from typing import Final

from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.site import Site, hooked

SMALL_SEGMENTS: Final = f"--wal-segment-bytes={4 << 20}"
REGISTRATION: Final = ("PUT", "services/shop/1?ttl=30s", b"127.0.0.1:8080")


def _write_until_rejected(site: Site, keys: str = "{key}") -> None:
    for number in range(1000):
        key = keys.format(key=site.key, number=number)
        if (status := site.rest("PUT", f"kv/{key}", site.value)) not in (200, 201):
            assert status in (429, 503)
            return
    raise AssertionError("no write was rejected")


def _fill(volume: Path, free_bytes: int) -> None:
    with contextlib.suppress(OSError), (volume / "filler").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(volume).free - free_bytes)


def prefix_reaches_quota(site: Site) -> Script:
    site.start()
    site.run("policy", "set", "config/shop/", "--quota=100kB")
    site.value = bytes(5000)
    _write_until_rejected(site, "{key}{number}")
    yield
    site.run("policy", "update", "config/shop/", "--quota=100MB")


def store_reaches_quota(site: Site) -> Script:
    site.start(flags=["--quota-backend-bytes=2000000"])
    site.value = bytes(20_000)
    _write_until_rejected(site)
    site.value = bytes(25_000)
    yield
    site.value = b"1"
    site.compact()


def _loop_under_history_policy(site: Site, *quota: str) -> Script:
    site.start(flags=["--quota-backend-bytes=4000000"])
    site.run("policy", "set", "config/", "--keep-history=90d", *quota)
    for version in (b"first", b"second"):
        site.rest("PUT", "kv/config/billing/url", version)
    site.key, site.value = "config/shop/heartbeat", bytes(30_000)
    _write_until_rejected(site)
    yield
    assert site.rest(*REGISTRATION) == (201 if quota else 429)
    site.value = b"1"
    site.run("policy", "set", site.key, "--keep-history=10")
    site.compact()
    assert "first" in site.run("history", "config/billing/url")


def writer_loops_within_prefix_quota(site: Site) -> Script:
    yield from _loop_under_history_policy(site, "--quota=1MB")


def writer_loops_without_prefix_quota(site: Site) -> Script:
    yield from _loop_under_history_policy(site)


def writer_loops_with_early_compaction(site: Site) -> Script:
    (site.directory / "sitecustomize.py").write_text(
        "from kvstore.member.node.maintenance import early_compaction\n"
        "early_compaction.KEEP_SECONDS = 1.0\n"
    )
    flags = [f"--quota-backend-bytes={1 << 20}"]
    site.start(size=1, flags=flags, trace=lambda _: hooked(site.directory))
    site.value = bytes(100_000)
    yield
    site.value = b"1"


def all_disks_nearly_full(site: Site) -> Script:
    volumes = site.start_on_volumes("128m", flags=[SMALL_SEGMENTS])
    for volume in volumes:
        _fill(volume, 40 << 20)
    yield
    assert site.write()
    for volume in volumes:
        (volume / "filler").unlink()


def one_disk_full(site: Site) -> Script:
    volume = site.start_on_volumes("128m", flags=[SMALL_SEGMENTS])[0]
    _fill(volume, 0)
    site.value = bytes(200_000)
    yield
    site.value = b"1"
    (volume / "filler").unlink()


def history_fills_volumes(site: Site) -> Script:
    site.start_on_volumes("96m", flags=[SMALL_SEGMENTS])
    site.value = bytes(1_000_000)
    _write_until_rejected(site)
    yield
    site.value = b"1"
    site.wait("the key is deleted", lambda: site.rest("DELETE", f"kv/{site.key}") in (204, 404))
    site.compact()


def audit_log_cannot_be_written(site: Site) -> Script:
    logs = site.directory / "logs"
    logs.mkdir()
    (logs / "audit").symlink_to("/dev/full")
    site.start(size=1, flags=[f"--audit-log={logs / 'audit'}"])
    yield
    (logs / "audit").rename(site.directory / "audit.old")

"""Incidents of slow members, and of clients that ask too much."""

import contextlib
import socket
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from typing import Final

from kvstore.errors import KvError
from tests.e2e.cluster import HOST
from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.site import HOOKS, ROOT, Site, hooked

TAMPERED: Final = ROOT / "tests" / "chaos" / "tampered"


def _slow_disks(site: Site, seconds: float, window: str) -> Script:
    slow = site.directory / "slow"
    site.start(window, trace=lambda _: hooked(TAMPERED, f"CHAOS_SLOW_DISK={slow}"))
    # A slow put is visible only relative to an earlier one.
    site.wait("a put", lambda: site.prometheus.query("kvstore_rest_request_seconds_count"))
    slow.write_text(str(seconds))
    site.traffic = lambda: site.rest("PUT", "kv/a", b"1", seconds=2)
    yield
    slow.unlink()


def disks_are_slow(site: Site) -> Script:
    yield from _slow_disks(site, 1.5, "15s")


def disks_hang(site: Site) -> Script:
    yield from _slow_disks(site, 15, "5s")


def leader_changes_often(site: Site) -> Script:
    cluster = site.start()
    ids = cycle([member.member_id() for member in cluster.members])

    def change() -> None:
        with cluster.leader().client() as client, contextlib.suppress(KvError):
            client.move_leader(next(ids))

    site.traffic = change
    yield
    site.traffic = site.write


def member_stalls(site: Site) -> Script:
    victim = site.start().followers()[0]

    def pause() -> None:
        victim.pause()
        time.sleep(0.4)
        victim.resume()

    site.traffic = pause
    yield
    site.traffic = site.write


def clients_overload_member(site: Site) -> Script:
    [member] = site.start(size=1, trace=lambda _: hooked(HOOKS / "slow_member")).members
    address = HOST, member.node.client_port
    clients = [site.stack.enter_context(socket.create_connection(address, 30)) for _ in range(180)]

    def stampede() -> None:
        for client in clients:
            client.sendall(b"HEAD /v1/kv/a HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Slow: 1\r\n\r\n")
        for client in clients:
            assert client.recv(4096).startswith(b"HTTP/1.1 404 ")

    site.traffic = stampede
    yield
    assert "most often 127.0.0.1 (100%); by network 127.0.0.0/24 (100%)" in member.output()
    site.traffic = site.write


def clients_log_in_for_every_request(site: Site) -> Script:
    site.start(size=1, flags=["--bcrypt-cost=13"])
    site.enable_authentication()

    def log_in(number: int) -> None:
        # Distinct names, because identical logins share one check. The last ones time out.
        credentials = b64encode(b"user%d:wrong" % number).decode()
        site.rest("GET", "kv/a", Authorization=f"Basic {credentials}")

    pool = site.stack.enter_context(ThreadPoolExecutor(40))
    site.traffic = lambda: list(pool.map(log_in, range(40)))
    yield
    site.traffic = site.write


def client_leaks_connections(site: Site) -> Script:
    member = site.start(flags=["--max-connections=60"]).members[0]
    with contextlib.ExitStack() as leaked:
        opened = iter(range(500))

        def leak() -> None:
            for _, _ in zip(range(10), opened, strict=False):
                client = socket.create_connection((HOST, member.node.client_port), 30)
                leaked.enter_context(client)
                client.sendall(b"GET /v1/kv/a?watch HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")

        site.traffic = leak
        yield
        assert not any("password" in finding.advice.lower() for finding in site.doctor())
    site.traffic = site.write

"""The resolver with glibc and a real name server, in a private network with a private ``/etc``."""

import ctypes.util
import shutil
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from typing import Final

import pytest

from kvstore import connect
from kvstore.resolver import RESOLVER, STALE_SECONDS, DnsUnavailableError, Resolver
from tests.e2e.cluster import HOST, Cluster
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import READY_SECONDS, Program, wait_for

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("unbound"), reason="needs unbound"),
]

RHEL: Final = f"files dns {'myhostname' if ctypes.util.find_library('nss_myhostname') else 'files'}"
"""Any source after ``dns`` hides its errors, so ``files`` can replace a missing module."""
NO_NAMES: Final = "local-zone: test. static\n"
WORKING: Final = NO_NAMES + "".join(f'local-data: "n{n}.corp.test A {HOST}"\n' for n in range(3))
NO_ADDRESS: Final = NO_NAMES + 'local-data: "n0.corp.test TXT text"'
OUTAGES: Final = {
    # unbound does not query loopback addresses, so it has no upstream server.
    "SERVFAIL": "local-zone: test. nodefault\nforward-zone:\nname: .\nforward-addr: 127.0.0.9",
    "REFUSED": "access-control: 127.0.0.0/8 refuse",
    "timeout": "access-control: 127.0.0.0/8 deny",
    "stopped": "",
}


def configure(sources: str) -> None:
    for name, text in {
        "nsswitch.conf": f"hosts: {sources}\n",
        "resolv.conf": f"nameserver {HOST}\nsearch corp.test\noptions timeout:1 attempts:1\n",
    }.items():
        Path("/etc", name).unlink(missing_ok=True)  # A link may point outside the private copy.
        Path("/etc", name).write_text(text)


@contextmanager
def name_server(directory: Path, settings: str) -> Iterator[None]:
    (file := directory / "unbound.conf").write_text(
        f'server:\ninterface: {HOST}\nusername: ""\nchroot: ""\npidfile: ""\nuse-syslog: no\n'
        f"local-zone: n0. static\n{settings}\n"
    )
    server = Program("unbound", ["unbound", "-d", "-c", str(file)], directory / "unbound.log")
    server.start()
    try:
        server.wait_output("start of service")
        yield
    finally:
        server.discard()


def look_up_again(resolver: Resolver, *hosts: str) -> list[object]:
    """Return each name's addresses or the type of its error, after a new lookup."""
    now = resolver.clock() + 2 * STALE_SECONDS
    resolver.clock = lambda: now
    results: list[object] = []
    for name, lookup in [resolver.peek(host) for host in hosts]:
        assert lookup is not None
        lookup.result(READY_SECONDS)
        try:
            results.append(name.ordered(0, ""))
        except socket.gaierror as error:
            results.append(type(error))
    return results


@in_namespaces
def test_addresses_survive_every_outage_but_not_a_removal(tmp_path: Path) -> None:
    known = "n0.corp.test", "n0"
    for sources in ("files dns", RHEL):
        configure(sources)
        resolver = Resolver()
        for removed in (NO_NAMES, NO_ADDRESS):
            with name_server(tmp_path, WORKING):
                assert look_up_again(resolver, *known) == [[HOST], [HOST]]
            with name_server(tmp_path, removed):
                assert look_up_again(resolver, *known) == [socket.gaierror] * 2, sources
        with name_server(tmp_path, WORKING):
            look_up_again(resolver, *known)
        for outage, settings in OUTAGES.items():
            with name_server(tmp_path, settings) if settings else nullcontext():
                results = look_up_again(resolver, *known, "n1.corp.test")
                assert results == [[HOST], [HOST], DnsUnavailableError], (sources, outage)


@in_namespaces
def test_client_fails_over_during_an_outage(tmp_path: Path) -> None:
    configure(RHEL)
    hosts = [f"n{number}.corp.test" for number in range(3)]
    with closing(Cluster(tmp_path)) as cluster:
        cluster.start()
        urls = [url.replace(HOST, host) for url, host in zip(cluster.urls, hosts, strict=True)]
        with connect(urls, timeout=READY_SECONDS) as db:
            with name_server(tmp_path, WORKING):
                db.put("a", "1")
                wait_for("all are resolved", lambda: all(map(RESOLVER.known, hosts)), READY_SECONDS)
            with name_server(tmp_path, OUTAGES["SERVFAIL"]):
                look_up_again(RESOLVER, *hosts)
                cluster.members[0].stop()
                assert db.get("a") is not None

"""glibc, dnsmasq, unbound and HAProxy against a gateway, configured as in the DNS guide.

Each test has its own network and ``/etc``, so it can use the guide's ports, and no query leaves it.
"""

import csv
import json
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from kvstore import connect
from kvstore.client import Store
from tests.e2e.cluster import Cluster
from tests.e2e.commands import KVSTORE
from tests.e2e.discovery.dns_guide import block_with
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import Program, wait_for

TOOLS: Final = ("dnsmasq", "unbound", "haproxy", "dig", "getent", "ip")
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=f"needs {', '.join(TOOLS)}"),
]

WAIT_SECONDS: Final = 60.0
MANY: Final = {f"127.0.1.{number}" for number in range(1, 201)}
REGISTRATIONS: Final = {
    "web": ["127.0.0.2:80", "https://127.0.0.3"],
    "six": ["[::1]:80"],
    "local": ["localhost:80"],
    "Shop.eu": ['{"Addr":"127.0.0.4:80"}'],
    "alias": ["web.kv.internal:81"],
    "mixed": ["127.0.0.5:80", "local.kv.internal:80"],
    "many": [f"{address}:80" for address in MANY],
    "db": [
        '{"address":"127.0.0.6:1","protocol":"tcp","tags":["primary"],"version":"1.4.2"}',
        '{"address":"127.0.0.7:1","protocol":"tcp","zone":"b"}',
        '{"address":"127.0.0.8:1","protocol":"tcp","zone":"b","draining":true}',
    ],
}
ADDRESSES: Final = {
    "web": {"127.0.0.2", "127.0.0.3"},
    "7f000002.web": {"127.0.0.2"},
    "six": {"::1"},
    "local": {"127.0.0.1"},
    "shop.eu": {"127.0.0.4"},
    "alias": {"127.0.0.2", "127.0.0.3"},
    "mixed": {"127.0.0.1", "127.0.0.5"},
    "many": MANY,
    "primary._tag.db": {"127.0.0.6"},
    "1.4.2._version.db": {"127.0.0.6"},
    "b._zone.db": {"127.0.0.7"},
    "unknown": set(),
}


class Site(NamedTuple):
    db: Store
    start: Callable[..., None]


def output_of(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60).stdout


def dig(name: str, kind: str, *server: str) -> set[str]:
    return set(output_of("dig", "+short", "+tries=1", *server, name, kind).splitlines())


def glibc(name: str) -> set[str]:
    lines = output_of("getent", "--no-addrconfig", "ahosts", name).splitlines()
    return {line.split()[0] for line in lines}


@contextmanager
def site(directory: Path) -> Iterator[Site]:
    """Run a member and a gateway that serves DNS."""
    with ExitStack() as stack:

        def start(*command: str) -> None:
            name = Path(command[0]).name
            program = Program(name, command, directory / f"{name}.log")
            stack.callback(program.discard)
            program.start()

        cluster = stack.enter_context(closing(Cluster(directory, size=1)))
        cluster.start()
        options = block_with("--dns-zone").split()[3:]
        start(*KVSTORE, "gateway", f"--endpoints={cluster.urls[0]}", "--workers=1", *options)
        yield Site(stack.enter_context(connect(cluster.urls)), start)


def wait_until_served(service: str) -> None:
    name, server = f"_{service}._tcp.kv.internal", ("@127.0.0.1", "-p8600")
    wait_for(
        f"the gateway serves {name}",
        lambda: any(line.startswith("0 ") for line in dig(name, "SRV", *server)),
        WAIT_SECONDS,
    )


def dnsmasq_config(address: str) -> str:
    return (
        f"listen-address={address}\nbind-interfaces\nno-resolv\nno-hosts\n"
        f"host-record=db.dnsmasq.test,127.0.0.9\nlocal=/test/\n{block_with('server=/')}"
    )


def unbound_config(address: str) -> str:
    return f"""{block_with("stub-zone")}
server:
  interface: {address}
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
  harden-below-nxdomain: yes
  qname-minimisation-strict: yes
  local-zone: . static
  local-data: "db.unbound.test A 127.0.0.9"
"""


@in_namespaces
def test_glibc_resolves_every_kind_of_registration(tmp_path: Path) -> None:
    resolvers = (
        ("dnsmasq", "127.0.0.53", dnsmasq_config, ("--no-daemon", "-C")),
        ("unbound", "127.0.0.54", unbound_config, ("-d", "-c")),
    )
    # This is a private copy of /etc, but a link in it may point outside.
    for name in ("nsswitch.conf", "resolv.conf"):
        Path("/etc", name).unlink(missing_ok=True)
    Path("/etc/nsswitch.conf").write_text("hosts: dns\n")
    with site(tmp_path) as (db, start):
        for service, values in REGISTRATIONS.items():
            for number, value in enumerate(values):
                db.put(f"services/{service}/{number}", value)
        for resolver, address, config, options in resolvers:
            (file := tmp_path / f"{resolver}.conf").write_text(config(address))
            Path("/etc/resolv.conf").write_text(f"nameserver {address}\n")
            start(resolver, *options, str(file))
            outside = f"db.{resolver}.test"
            wait_for(f"{resolver} responds", partial(glibc, outside), WAIT_SECONDS)
            db.put(f"services/{resolver}/1", f"{outside}:5432")
            wait_until_served(resolver)

            # A resolver caches what it learns about the apex and the parents.
            assert dig("kv.internal", "NS") == {"kv.internal."}
            for parent in ("eu", "_tag.db", "_tcp", "eu._tcp"):
                assert glibc(f"{parent}.kv.internal") == set()
            expected = ADDRESSES | {resolver: {"127.0.0.9"}}
            assert {name: glibc(f"{name}.kv.internal") for name in expected} == expected, resolver
            assert dig(f"{resolver}.kv.internal", "SRV") == {f"0 256 5432 {outside}."}
            assert dig("alias.kv.internal", "SRV") == {"0 256 81 web.kv.internal."}
            assert dig("_shop.eu._tcp.kv.internal", "SRV") == {
                "0 256 80 7f000004.shop.eu.kv.internal."
            }


def haproxy_servers() -> dict[str, int]:
    """Return the weight of each server that is up."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", 9999), 10) as connection:
        connection.sendall(b"show stat\n")
        with connection.makefile() as lines:
            return {
                row["addr"]: int(row["weight"])
                for row in csv.DictReader(lines)
                if row["addr"] and row["status"] == "no check"
            }
    return {}


@in_namespaces
def test_haproxy_follows_weights_and_drops_an_instance_before_its_drain_ends(
    tmp_path: Path,
) -> None:
    weights = {f"127.0.1.{number}:80": number for number in range(1, 41)}
    (config := tmp_path / "haproxy.cfg").write_text(
        "global\n  maxconn 64\n  stats socket ipv4@127.0.0.1:9999 level admin\n"
        "frontend web\n  bind 127.0.0.1:8000\n  default_backend web\n" + block_with("resolvers")
    )
    with site(tmp_path) as (db, start), db.register("web", "127.0.1.1:81", ttl=60) as leaving:
        for address, weight in weights.items():
            db.put(f"services/web/{address}", json.dumps({"address": address, "weight": weight}))
        wait_until_served("web")
        start("haproxy", "-db", "-f", str(config))
        wait_for(
            "HAProxy has every instance with its weight",
            lambda: haproxy_servers() == weights | {"127.0.1.1:81": 1},
            WAIT_SECONDS,
        )
        assert leaving.leave(WAIT_SECONDS) == []
        assert haproxy_servers() == weights

"""DNS responses for the registered services."""

import random
import socket
from typing import Any
from unittest.mock import Mock

import dns.edns
import dns.exception
import dns.message
import dns.name
import dns.rcode
import pytest
from dns.flags import AA, QR, RA, TC
from hypothesis import given
from hypothesis import strategies as st

from kvstore.gateway.discovery import dns_names
from kvstore.gateway.discovery.dns_records import ServiceRecords, host_and_port, packed
from kvstore.gateway.discovery.dns_zone import QUERY_BYTES_MAX, ServiceZone
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import read_instance
from tests.support.length import only_long


class Zone:
    """A zone whose services and health a test can change."""

    def __init__(self, **services: list[str]) -> None:
        self.services = KnownServices("internal")
        self.health = HealthResults()
        self.hosts: dict[str, tuple[bytes, ...]] = {}
        self.zone = self.serve("internal")
        for name, values in services.items():
            self.register(name, values)

    def serve(self, origin: str) -> ServiceZone:
        return ServiceZone(
            lambda: self.services,
            lambda: self.health,
            random.Random(1),
            lambda host: self.hosts.get(host, ()),
            dns.name.from_text(origin),
            (packed("10.0.0.53"),),
        )

    def register(self, service: str, values: list[str]) -> None:
        keyed = {f"services/{service}/{n}".encode(): value for n, value in enumerate(values)}
        entries = {key: read_instance(key, value.encode()) for key, value in keyed.items()}
        self.services = self.services.changed(entries)

    def query(self, name: str, kind: str, *, is_udp: bool = True, **options: Any) -> Any:
        query = dns.message.make_query(name, kind, **options)
        response = dns.message.from_wire(self.zone.respond(query.to_wire(), is_udp=is_udp))
        assert query.is_response(response)
        assert not response.flags & RA
        return response

    def resolve(self, name: str, kind: str = "A") -> list[str]:
        response = self.query(name, kind)
        assert (response.rcode(), response.flags & AA) == (dns.rcode.NOERROR, AA)
        return sorted(str(record) for records in response.answer for record in records)


def addresses(count: int) -> list[str]:
    return [f"10.0.{n // 256}.{n % 256}:80" for n in range(count)]


def test_service_has_address_and_srv_records():
    zone = Zone(Web=["10.0.0.7:80", '{"address":"10.0.0.7:81","weight":3}', "[fd00::1]:82"])
    v6 = "fd000000000000000000000000000001.web.internal."
    assert zone.resolve("wEB.Internal") == ["10.0.0.7"]
    assert zone.resolve("web.internal", "AAAA") == zone.resolve(v6, "AAAA") == ["fd00::1"]
    assert (
        zone.resolve("0a000007.web.internal") == zone.resolve("web.internal", "ANY") == ["10.0.0.7"]
    )
    expected = [
        "0 256 80 0a000007.web.internal.",
        f"0 256 82 {v6}",
        "0 768 81 0a000007.web.internal.",
    ]
    assert (
        zone.resolve("web.internal", "SRV") == zone.resolve("_web._tcp.internal", "SRV") == expected
    )
    assert sorted(map(str, zone.query("web.internal", "SRV").additional)) == [
        "0a000007.web.internal. 5 IN A 10.0.0.7",
        f"{v6} 5 IN AAAA fd00::1",
    ]


def test_response_bytes():
    query = bytes.fromhex("1234 0100 0001 0000 0000 0000") + b"\2db\x08internal\0\0\x21\0\1"
    target = b"\x080a000007\2db\x08internal\0"
    assert Zone(db=["10.0.0.7:5432"]).zone.respond(query, is_udp=True) == (
        bytes.fromhex("1234 8500 0001 0001 0000 0001")
        + query[12:]
        + bytes.fromhex("c00c 0021 0001 00000005 001c 0000 0100 1538")
        + target * 2
        + bytes.fromhex("0001 0001 00000005 0004 0a000007")
    )


def test_large_weights_keep_their_ratio():
    values = [f'{{"address":"db.test:{n}","weight":{n * 200_000}}}' for n in (1, 5)]
    assert Zone(db=values).resolve("_db._tcp.internal", "SRV") == [
        "0 13107 1 db.test.",
        "0 65535 5 db.test.",
    ]


@given(st.lists(st.integers(1, 256), min_size=1, max_size=4))
def test_haproxy_recovers_the_weights(weights: list[int]):
    values = [f'{{"address":"10.0.0.7:{n}","weight":{each}}}' for n, each in enumerate(weights, 1)]
    records = sorted(Zone(db=values).query("db.internal", "SRV").answer[0], key=lambda r: r.port)
    assert [(record.weight + 255) // 256 for record in records] == weights


def test_equal_endpoints_have_one_record():
    zone = Zone(db=["localhost:1", "127.0.0.1:1", "DB.test:1", "db.test.:1"])
    zone.hosts["db.test"] = (packed("127.0.0.1"),)
    for kind, count in (("A", 1), ("SRV", 2)):
        wire = zone.zone.respond(dns.message.make_query("db.internal", kind).to_wire(), is_udp=True)
        assert int.from_bytes(wire[6:8]) == count
    assert zone.resolve("db.internal", "SRV") == [
        "0 512 1 7f000001.db.internal.",
        "0 512 1 db.test.",
    ]


def test_host_names_are_replaced_by_their_addresses():
    zone = Zone(db=["db.test:1", "10.0.0.1:2"], alias=["DB.internal:3"], far=["alias.internal:4"])
    assert zone.resolve("far.internal") == ["10.0.0.1"]
    zone.hosts["db.test"] = (packed("10.0.0.2"), packed("fd00::2"))
    for name in ("db.internal", "alias.internal", "far.internal"):
        assert zone.resolve(name) == ["10.0.0.1", "10.0.0.2"]
        assert zone.resolve(name, "AAAA") == ["fd00::2"]
        assert zone.resolve(name, "CNAME") == []
    assert zone.resolve("alias.internal", "SRV") == ["0 256 3 db.internal."]
    assert sum(map(len, zone.query("alias.internal", "SRV").additional)) == 3


def test_alias_of_an_unresolved_host_has_no_other_records():
    zone = Zone(db=["db.test:1"], alias=["db.internal:1"])
    for kind in ("A", "AAAA", "SRV", "TXT", "CNAME", "ANY"):
        assert zone.resolve("db.internal", kind) == ["db.test."]
    assert zone.resolve("alias.internal") == ["db.test."]
    assert zone.resolve("_db._tcp.internal", "SRV") == ["0 256 1 db.test."]


def test_loops_and_missing_hosts_in_the_zone_have_no_address():
    zone = Zone(a=["b.internal:1"], b=["a.internal:1"], c=["host.docker.internal:1"])
    assert zone.resolve("a.internal") == zone.resolve("c.internal") == []
    zone.hosts["host.docker.internal"] = (packed("10.0.0.1"),)
    assert zone.resolve("c.internal") == ["10.0.0.1"]


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("primary._tag", [1]),
        ("replica._tag", [2, 3]),
        ("1.4.2._version", [1, 2]),
        ("b._zone", [3]),
        ("replica._tag.1.4.2._version", [2]),
        ("other._tag", []),
    ],
)
def test_names_select_by_tag_version_and_zone(name: str, expected: list[int]):
    values = [
        '{"address":"10.0.0.1:1","tags":["x","Primary"],"version":"1.4.2"}',
        '{"Addr":"10.0.0.2:1","Metadata":{"tags":["replica"],"version":"1.4.2"}}',
        '{"address":"10.0.0.3:1","tags":["replica"],"zone":"b"}',
    ]
    zone = Zone(**{"db.eu": values})
    assert zone.resolve(f"{name}.db.eu.internal") == [f"10.0.0.{n}" for n in expected]
    srv = [f"0 256 1 0a00000{n}.db.eu.internal." for n in expected]
    for owner in (f"{name}.db.eu.internal", f"_{name}.db.eu._tcp.internal"):
        assert zone.resolve(owner, "SRV") == srv
        # Resolvers stop at a parent that does not exist (RFC 8020).
        for depth in range(1, owner.count(".")):
            assert zone.query(owner.split(".", depth)[-1], "A").rcode() == dns.rcode.NOERROR


def test_selections_are_bounded(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(dns_names, "SELECTIONS_MAX", 2)
    created = Mock(wraps=ServiceRecords)
    monkeypatch.setattr(dns_names, "ServiceRecords", created)
    zone = Zone(db=addresses(1))
    for tag, count in zip("abcada", (1, 2, 3, 3, 4, 5), strict=True):
        assert zone.resolve(f"{tag}._tag.db.internal") == []
        assert created.call_count == count


def test_cached_srv_target_resolves_while_its_instance_drains():
    zone = Zone(web=['{"address":"10.0.0.7:80","draining":true}'])
    assert zone.resolve("web.internal", "SRV") == []
    assert zone.resolve("0a000007.web.internal") == ["10.0.0.7"]


def test_zone_can_be_renamed():
    zone = Zone(web=["10.0.0.7:80"], alias=["web.kv.test:80"])
    zone.zone = zone.serve("kv.test")
    assert zone.resolve("alias.kv.test") == ["10.0.0.7"]
    assert zone.resolve("_web._tcp.kv.test", "SRV") == ["0 256 80 0a000007.web.kv.test."]
    assert zone.query("web.internal", "A").rcode() == dns.rcode.REFUSED


def test_only_healthy_available_instances_are_published():
    checked = [f'{{"address":"10.0.0.{n}:1","protocol":"tcp","health":"tcp"}}' for n in (0, 1)]
    others = [
        '{"address":"10.0.0.8:1","draining":true}',
        '{"address":"10.0.0.9:1","weight":0}',
        "?",
    ]
    zone = Zone(db=checked + others)
    first, second = (frozenset({("db", str(n), f"10.0.0.{n}:1")}) for n in (0, 1))
    assert zone.resolve("db.internal") == ["10.0.0.0", "10.0.0.1"]
    zone.health = HealthResults(passed=first)
    assert zone.resolve("db.internal") == ["10.0.0.0"]
    zone.health = HealthResults(passed=first | second, unhealthy=first)
    assert zone.resolve("db.internal") == ["10.0.0.1"]
    zone.health = HealthResults(passed=first, unhealthy=first | second)
    assert zone.resolve("db.internal") == zone.resolve("db.internal", "SRV") == []
    zone.register("db", ["10.0.0.5:1"])
    assert zone.resolve("db.internal") == ["10.0.0.5"]


@pytest.mark.parametrize(
    ("name", "kind", "options", "code", "has_soa"),
    [
        ("web.eu.internal", "AAAA", {}, "NOERROR", True),
        ("eu.internal", "A", {}, "NOERROR", True),
        ("_tcp.internal", "A", {}, "NOERROR", True),
        ("internal", "AAAA", {}, "NOERROR", True),
        ("eu._tcp.internal", "A", {}, "NOERROR", True),
        ("x._tag.other.internal", "A", {}, "NXDOMAIN", True),
        ("_tag.internal", "A", {}, "NXDOMAIN", True),
        ("other.internal", "A", {}, "NXDOMAIN", True),
        ("_other._tcp.internal", "SRV", {}, "NXDOMAIN", True),
        ("_._tcp.internal", "SRV", {}, "NXDOMAIN", True),
        ("0a000008.web.eu.internal", "A", {}, "NXDOMAIN", True),
        ("example.test", "A", {}, "REFUSED", False),
        ("web.eu", "A", {}, "REFUSED", False),
        ("internal", "AXFR", {}, "REFUSED", False),
        ("web.eu.internal", "A", {"rdclass": "CH"}, "REFUSED", False),
        ("web.eu.internal", "A", {"use_edns": 1}, "BADVERS", False),
    ],
)
def test_negative_responses(
    name: str, kind: str, options: dict[str, Any], code: str, has_soa: bool
):
    response = Zone(**{"web.eu": ["10.0.0.7:80"]}).query(name, kind, **options)
    assert response.rcode() == dns.rcode.from_text(code)
    assert response.answer == []
    assert [records[0].minimum for records in response.authority] == [5] * has_soa


def test_longest_names_are_served():
    service, host = ".".join(["s" * 60] * 4), ".".join(["h" * 63] * 4)[:253]
    zone = Zone(**{service: ["10.0.0.7:80", f"{host}:80"]})
    assert zone.resolve(f"{service}.internal") == ["10.0.0.7"]
    # The first instance's target would exceed 255 bytes.
    response = zone.query(f"{service}.internal", "SRV", is_udp=False)
    assert [str(record.target) for record in response.answer[0]] == [f"{host}."]


def test_apex_has_soa_and_ns_records():
    assert Zone().resolve("internal", "NS") == ["internal."]
    assert Zone().resolve("internal") == ["10.0.0.53"]
    assert Zone().resolve("internal", "SOA") == [
        "internal. hostmaster.internal. 1 3600 600 86400 5"
    ]


def test_queries_fail_until_the_services_are_loaded():
    zone = Zone()
    zone.zone = ServiceZone(lambda: None, HealthResults, random.Random(1), lambda _: ())
    assert zone.query("web.internal", "A").rcode() == dns.rcode.SERVFAIL


@pytest.mark.parametrize(
    ("count", "options", "expected", "is_truncated"),
    [
        (30, {}, 30, False),
        (31, {}, 30, True),
        (31, {"use_edns": 0, "payload": 100}, 29, True),
        (74, {"use_edns": 0, "payload": 1232}, 74, False),
        (75, {"use_edns": 0, "payload": 1232}, 74, True),
        (509, {"use_edns": 0, "payload": 65535}, 509, False),
        (510, {"use_edns": 0, "payload": 65535}, 509, True),
        (200, {"is_udp": False}, 200, False),
        *only_long([(4100, {"is_udp": False}, 4094, False)]),
    ],
)
def test_responses_are_truncated_to_the_client_limit(
    count: int, options: dict[str, Any], expected: int, is_truncated: bool
):
    response = Zone(web=addresses(count)).query("web.internal", "A", **options)
    assert (len(response.answer[0]), bool(response.flags & TC)) == (expected, is_truncated)
    assert response.edns == options.get("use_edns", -1)


@pytest.mark.parametrize("kind", ["A", "SRV"])
def test_truncated_responses_have_the_same_records(kind: str):
    zone, other_gateway = Zone(web=addresses(40)), Zone(web=addresses(40)[::-1])
    first = zone.resolve("web.internal", kind)
    assert 0 < len(first) < 40
    assert (
        zone.resolve("web.internal", kind) == other_gateway.resolve("web.internal", kind) == first
    )
    zone.register("web", addresses(41))
    assert len(set(first) - set(zone.resolve("web.internal", kind))) <= 1


def test_records_are_shuffled():
    zone = Zone(web=addresses(3))
    assert len({str(zone.query("web.internal", "A").answer[0][0]) for _ in range(20)}) == 3


ZONE = Zone(web=addresses(2)).zone
QUERY = dns.message.make_query("web.internal", "SRV", id=7, use_edns=0, pad=32).to_wire()
PADDING = dns.edns.GenericOption(dns.edns.PADDING, bytes(QUERY_BYTES_MAX))
EDITS = st.lists(st.tuples(st.integers(0, len(QUERY) - 1), st.binary(max_size=3)), max_size=4)


@given(
    EDITS, st.integers(0, len(QUERY)) | st.just(len(QUERY)), st.binary(max_size=20) | st.just(b"")
)
def test_any_packet_is_dropped_rejected_or_served(
    edits: list[tuple[int, bytes]], end: int, tail: bytes
):
    edited = bytearray(QUERY)
    for position, data in edits:
        edited[position : position + len(data)] = data
    packet = bytes(edited[:end]) + tail
    wire = ZONE.respond(packet, is_udp=True)
    if len(packet) < 12 or int.from_bytes(packet[2:4]) & QR:
        assert wire == b""
        return
    assert wire[:2] == packet[:2]
    try:
        query = dns.message.from_wire(packet)
    except dns.exception.DNSException:
        assert (len(wire), wire[3] & 15) in ((12, dns.rcode.FORMERR), (12, dns.rcode.NOTIMP))
    else:
        assert len(wire) == 12 or query.is_response(dns.message.from_wire(wire))


@pytest.mark.parametrize(
    "packet",
    [
        QUERY[:12] + b"\xc0\x0c" + QUERY[26:],
        QUERY[:4] + b"\xff\xff" + QUERY[6:],
        QUERY[:4] + bytes(8),
        QUERY + b"\0",
        dns.message.make_query("web.internal", "A", id=7, options=[PADDING]).to_wire(max_size=4096),
    ],
    ids=["pointer loop", "many questions", "no question", "trailing byte", "too long"],
)
def test_malformed_query_gets_only_a_header(packet: bytes):
    assert ZONE.respond(packet, is_udp=True) == bytes.fromhex("0007 8101") + bytes(8)


def test_change_parses_only_the_changed_instances(monkeypatch: pytest.MonkeyPatch):
    host_and_port.cache_clear()
    zone = Zone(web=addresses(3))
    zone.resolve("web.internal")
    encoded = Mock(wraps=socket.inet_pton)
    zone.register("web", ["10.9.9.9:80", '{"address":"10.0.0.1:80","weight":2}'])
    monkeypatch.setattr(socket, "inet_pton", encoded)
    assert zone.resolve("web.internal", "SRV") == [
        "0 256 80 0a000002.web.internal.",
        "0 256 80 0a090909.web.internal.",
        "0 512 80 0a000001.web.internal.",
    ]
    assert [call.args[1] for call in encoded.call_args_list] == ["10.9.9.9"]
    assert zone.query("0a000000.web.internal", "A").rcode() == dns.rcode.NXDOMAIN

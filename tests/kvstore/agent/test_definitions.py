"""Parsing, storing and saving Consul's service definitions."""

import json
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.agent.data_directory import DataDirectory, SavedCheck, SavedService
from kvstore.agent.definitions import ServiceDefinition, parse_service
from kvstore.agent.errors import AgentError
from kvstore.agent.instances import CheckState, Instance, Node, decode_instance, encode_instance
from kvstore.types import KeyValue
from kvstore.types.service_drain import clear_draining, mark_draining
from kvstore.types.service_instance import parse_instance

NODE = Node("host1", "::1")
URL = "http://localhost/"
TEXT = st.text('a1 ,:"\\\né', max_size=4)
INTERPRETED = ["port", "Weight", "tags", "health", "draining", "protocol", "zone", "consul", "addr"]


def parsed(**fields: object):
    return parse_service(json.dumps({"name": "web", "port": 80} | fields).encode())


def test_field_names_ignore_case_and_unset_fields():
    check = {"http": URL, "interval": 10**9, "tls_skip_verify": True, "Args": None, "Status": ""}
    service, (result,) = parsed(Kind="", Connect={"Native": False}, Meta=None, CHECK=check)
    assert service == ServiceDefinition(ID="web", Name="web", Port=80)
    assert (result.seconds("Interval"), result.TLSSkipVerify) == (1, True)


@pytest.mark.parametrize(
    "check",
    [
        {"HTTP": URL, "TCP": "localhost:1"},
        {"HTTP": "ftp://localhost/"},
        {"HTTP": "http://a..b/"},
        {"HTTP": URL, "Method": "GET /"},
        {"HTTP": URL, "Header": {"A": ["b\r\nC: d"]}},
        {"HTTP": URL, "Header": {"Content-Length": ["1"]}},
        {"HTTP": URL, "Timeout": "soon"},
        {"TCP": "localhost"},
        {"GRPC": "localhost:99999"},
        {"TTL": "1s"},
    ],
)
def test_invalid_check_is_rejected(check: dict[str, object]):
    with pytest.raises(AgentError, match=r"Invalid check|must be a duration"):
        parsed(Check=check | {"Interval": "1s"})


@given(st.dictionaries(st.sampled_from(INTERPRETED) | TEXT, TEXT), st.lists(TEXT))
def test_any_metadata_round_trips_without_affecting_gateways(meta: dict[str, str], tags: list[str]):
    service = ServiceDefinition(ID="1", Name="web", Port=80, Meta=meta, Tags=tags)
    instance = Instance(NODE, service, [CheckState("c", "check", "passing")])
    value = encode_instance(instance)
    assert decode_instance(KeyValue(key=b"services/web/host1:1", value=value)) == instance
    record = parse_instance("web", "1", value.decode())
    assert (record.address, record.weight, record.health) == ("[::1]:80", 1, "")
    assert not record.draining


def test_stored_value_is_stable():
    service, _ = parsed(Address="10.0.0.7", Meta={"secure": "true"})
    value = json.loads(encode_instance(Instance(NODE, service, [CheckState("c", "n", "critical")])))
    assert json.loads(value["metadata"].pop("consul")) == {
        "node": {"name": "host1", "address": "::1"},
        "service": {"ID": "web", "Address": "10.0.0.7", "Weights": {"Passing": 1, "Warning": 1}},
        "checks": [{"id": "c", "name": "n", "status": "critical"}],
    }
    assert value == {
        "address": "https://10.0.0.7:80",
        "weight": 1,
        "draining": True,
        "metadata": {"secure": "true"},
    }


@pytest.mark.parametrize("status", ["passing", "critical"])
def test_undoing_a_drain_restores_what_the_agent_wrote(status):
    service, _ = parsed(Meta={"status": "critical", "consul": '"status":"critical"'})
    checks = [CheckState("c", "n", status, output='"status":"critical"')]
    value = encode_instance(Instance(NODE, service, checks))
    assert json.loads(clear_draining(mark_draining(value))) == json.loads(value)


def test_saved_registration_is_stable(tmp_path: Path):
    service, (check,) = parsed(Check={"TTL": "1m", "CheckID": "c", "Name": "n"})
    saved = SavedService(1, service, [SavedCheck(check, "passing")], "secret", 7, "host1")
    with closing(DataDirectory(tmp_path)) as directory:
        directory.save(saved)
        assert directory.services() == [saved]
    assert [path.read_bytes() for path in (tmp_path / "services").iterdir()] == [
        b'{"format":1,"service":{"ID":"web","Name":"web","Port":80,'
        b'"Weights":{"Passing":1,"Warning":1}},"checks":[{"definition":'
        b'{"CheckID":"c","Name":"n","TTL":"1m"},"status":"passing","output":""}],'
        b'"token":"secret","lease":7,"node":"host1","is_drained":false}'
    ]

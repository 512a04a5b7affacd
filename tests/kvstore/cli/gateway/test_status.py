"""The ``kvstore gateway status`` command."""

import json
import re

import msgspec
import pytest

from kvstore.cli.gateway import status
from kvstore.client import lowlevel
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.types import DrainStatusRequest, HealthReportRequest, calls
from kvstore.types.omitted_keys import OmittedKeys, key_digest
from kvstore.types.recent_traffic import TrafficWindow

pytest_plugins = ["kvstore.testing.fixtures"]


def test_status_shows_instance_states_and_lagging_gateways(run, db, monkeypatch):
    monkeypatch.setattr(status, "LATE_SECONDS", 0)
    db.put("services/web/1", "10.0.0.7:80")
    db.put("services/web/2", '{"address": "10.0.0.8:80", "draining": true}')
    db.put("services/web/3", "10.0.0.9:80")
    db.put("services/web/4", '{"address": "10.0.0.9:81", "weight": 0}')
    db.put("services/api/\x1b", "?")
    known = dict.fromkeys(("gateway/routes/", "gateway/consumers/", "gateway/issuers/"), 1)
    for name, revision in (("g/1", 99), ("g/2", 2)):
        gateway = Gateway(
            address="b:80",
            revisions={"services/": revision} | known,
            requests={"services/web/2": 2},
            aside=["services/web/3"],
            faults={"services/web/1": "response timed out", "services/web/3": "reset"},
            rates={"web": (10.0, 0.5)},
        )
        db.put(f"gateway/members/{name}", msgspec.json.encode(gateway))
    code, out, err = run("gateway", "status", "-w=json")
    assert (code, err) == (0, "")
    report = json.loads(out)
    assert report["services"][1] == {"service": "web", "up": 1, "requests/s": 20, "errors/s": 1}
    assert [row["state"] for row in report["instances"]][1:] == [
        "up, but its last request failed: response timed out",
        "draining, 4 requests in flight",
        "failed, ejected by 2 of 2 processes: reset",
        "disabled: its weight is 0",
    ]
    assert [row["state"] for row in report["gateways"]] == ["current", "behind"]
    table = run("gateway", "status")[1].decode()
    assert r'"\x1b"' in table
    assert "10.0.0.7:80" in table
    assert "10.0.0.9:80" not in run("gateway", "status", "api")[1].decode()


def test_status_shows_invalid_documents(run, db):
    db.put("gateway/routes/right", "service: web", force=True)
    db.put("gateway/routes/wrong", "host: x\nservce: web", force=True)
    db.put(b"gateway/consumers/\xff", "?", force=True)
    rows = json.loads(run("gateway", "status", "-w=json")[1])["wrong_documents"]
    assert [row["document"] for row in rows] == ["routes/wrong", "consumers/\ufffd"]
    assert 'line 2: unknown field "servce"' in rows[0]["problem"]
    assert 'line 2: unknown field "servce"' in run("gateway", "status")[1].decode()


def test_status_shows_metadata_that_gateways_ignore(run, db):
    for name, limit in enumerate([4, "four"]):
        value = {"address": "10.0.0.7:80", "metadata": {"max_requests": limit}}
        db.put(f"services/web/{name}", json.dumps(value))
    report = json.loads(run("gateway", "status", "-w=json")[1])
    assert report["services"][0]["up"] == 2
    assert [row["state"] for row in report["instances"]] == [
        "up",
        "up; gateways ignore the metadata max_requests: expected a number from 1 to 999999, "
        "not 'four'",
    ]


def test_gateway_that_is_not_following_the_store_is_stale(run, db):
    db.put("gateway/members/g/1", '{"revisions": {"": 99}, "stale": "no leader"}')
    code, out, _ = run("gateway", "status", "-w=json")
    assert (code, json.loads(out)["gateways"][0]["state"]) == (0, "stale: no leader")


def test_instance_is_not_up_before_a_gateway_has_checked_it(run, db, monkeypatch):
    monkeypatch.setattr(status, "LATE_SECONDS", 0)
    db.put("services/web/1", '{"address": "10.0.0.7:80", "health": "/up"}')
    loaded = {"revisions": {"services/": 99}}
    for records, state in (
        ([{}], "starting"),
        ([{}, loaded | {"starting": ["services/web/1"]}], "starting"),
        ([{}, loaded], "starting"),
        ([loaded, loaded], "up"),
        ([loaded | {"is_truncated": True}] * 2, "unknown"),
    ):
        for number, record in enumerate(records):
            db.put(f"gateway/members/g/{number}", json.dumps(record))
        report = json.loads(run("gateway", "status", "-w=json")[1])
        assert report["instances"][0]["state"].partition(":")[0] == state
        assert report["services"][0]["up"] == (state == "up")


@pytest.mark.parametrize(
    ("failing", "passing", "own_check_fails", "state"),
    [
        (["a/1"], ["b/1"], False, "up, but ejected by 1 of 2 processes"),
        (["a/1", "a/2"], ["b/1"], False, "up, but ejected by 2 of 3 processes"),
        (["a/1"], ["b/1"], True, "failed, ejected by 1 of 2 processes"),
        (["a/1", "b/1"], ["c/1"], False, "failed, ejected by 2 of 3 processes"),
        ([], [], True, "failed its health check"),
    ],
)
def test_instance_state_agrees_with_lookups(run, db, failing, passing, own_check_fails, state):
    key = "services/web/1"
    with db.lease(600) as lease:
        db.put(key, '{"address": "10.0.0.7:80", "health": "/up"}', lease=lease)
        result = HealthReportRequest(key.encode(), lease.id, own_check_fails)
        lowlevel.run(db.transport.invoke(calls.HEALTH_REPORT, result))
        for name in (*failing, *passing):
            keys = [key] if name in failing else []
            record = Gateway(revisions={"": 99, "services/": 99}, aside=keys, unhealthy=keys)
            db.put(f"gateway/members/{name}", msgspec.json.encode(record), lease=lease)
        report = json.loads(run("gateway", "status", "-w=json")[1])
        assert report["instances"][0]["state"] == state
        assert report["services"][0]["up"] == len(db.instances("web", passing=True))


def test_status_lists_inherited_rules(run, db, monkeypatch):
    monkeypatch.setattr(status, "LATE_SECONDS", 0)
    for name, fields in {
        "admin": "host: a.test, path: /admin/*, allow: {groups: [admins]}",
        "export": "host: a.test, path: /admin/export",
        "health": "host: a.test, path: /admin/health, allow: anyone",
        "www": "host: b.test",
    }.items():
        db.put(f"gateway/routes/{name}", f"{{service: web, {fields}}}", force=True)
    assert "warning" not in run("gateway", "status")[2]
    assert json.loads(run("gateway", "status", "-w=json")[1])["inherited"] == [
        {"route": "export", "from": ["admin"], "whole": True},
        {"route": "www", "from": ["admin"], "whole": False},
    ]
    out = run("gateway", "status")[1]
    assert re.search(r"export\W+admin\W+all\W+www\W+admin\W+some", out.decode())
    assert "export" not in run("gateway", "status", "cart")[1].decode()


@pytest.mark.parametrize("groups", ["", "groups: [staff]"])
def test_status_reports_a_public_issuer_whose_groups_grant_nothing(run, db, groups):
    issuer = "issuer: https://token.actions.githubusercontent.com\naudience: shop\nkeys: []\n"
    db.put("gateway/issuers/ci", issuer + groups, force=True)
    assert ("warning: issuers/ci: " in run("gateway", "status")[2]) == bool(groups)


def test_status_shows_the_traffic_of_services_and_instances(run, db):
    db.put("services/web/1", "10.0.0.7:80")
    db.put("services/web/2", "10.0.0.8:80")
    window = TrafficWindow(60, 600, 60, 18, (540,))
    record = Gateway(revisions={"": 99}, recent={"web": window, "services/web/2": window})
    db.put("gateway/members/g/1", msgspec.json.encode(record))
    table = run("gateway", "status")[1].decode()
    for name in ("all", "2"):
        assert re.search(rf"web\W+{name}\W+10\W+10.0%\W+341 ms\W+394 ms", table), table
    traffic = json.loads(run("gateway", "status", "-w=json")[1])["traffic"]
    assert [(row["instance"], row["error_share"]) for row in traffic] == [("", 0.1), ("2", 0.1)]
    assert json.loads(run("gateway", "status", "api", "-w=json")[1])["traffic"] == []


def test_omitted_instance_has_not_drained(run, db):
    db.put("services/web/1", '{"address": "10.0.0.7:80", "draining": true}')
    omitted = OmittedKeys(requests=frozenset({key_digest("services/web/1")}))
    record = Gateway(revisions={"": 99}, omitted=omitted)
    db.put("gateway/members/g/1", msgspec.json.encode(record))
    assert b"draining, 1 requests in flight" in run("gateway", "status")[1]
    request = DrainStatusRequest(b"services/web/1")
    response = lowlevel.run(db.transport.invoke(calls.DRAIN_STATUS, request))
    assert response.gateways[0].requests == 1

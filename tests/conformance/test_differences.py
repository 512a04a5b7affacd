"""One test per row of the differences table, checking that kvstore follows the newer etcd."""

import http.client
import json
import re
from pathlib import Path
from typing import Any

import pytest

from tests.conformance.calls import Call, Revision
from tests.conformance.differences import TABLE
from tests.conformance.responses import Response
from tests.conformance.servers import Server
from tests.e2e.cluster import HOST
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.e2e


def test_every_row_has_a_test() -> None:
    tests = {
        name
        for path in Path(__file__).parent.glob("test_differences*.py")
        for name in re.findall(r"^(?:async )?def test_(\w+)", path.read_text("utf-8"), re.MULTILINE)
    }
    assert {row.__name__ for row in TABLE} <= tests


def send_call(server: Server, path: str, body: Any = None, **options: Any) -> Response:
    """Make one call and return its response."""
    server.send(Call(path, {} if body is None else body, **options))
    return server.receive()


def get(server: Server, path: str) -> Response:
    """Send a GET request and return its response."""
    connection = http.client.HTTPConnection(HOST, server.port, timeout=5)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return Response(response.status, json.loads(response.read()))
    finally:
        connection.close()


def test_failed_precondition_is_400(ours: Server) -> None:
    assert send_call(ours, "/lease/grant", {"TTL": 100, "ID": 1}).status == 200
    again = send_call(ours, "/lease/grant", {"TTL": 100, "ID": 1})
    assert (again.status, again.body["code"]) == (400, 9)


def test_alarm_has_a_header(ours: Server) -> None:
    header = send_call(ours, "/maintenance/alarm").body["header"]
    assert header["revision"] == str(ours.start)
    assert ours.names[header["member_id"]] == "<member>"


def test_status_has_newer_fields(ours: Server) -> None:
    status = send_call(ours, "/maintenance/status").body
    assert status["storageVersion"].startswith("3.")
    assert int(status["dbSizeQuota"]) > 0
    assert status["downgradeInfo"] == {}


def test_unknown_path_returns_json(ours: Server) -> None:
    response = send_call(ours, "/kv/nothing")
    assert (response.status, response.content_type) == (404, "application/json")
    assert (response.body["code"], response.body["message"]) == (5, "Not Found")


def test_keys_only_drops_the_lease(ours: Server) -> None:
    send_call(ours, "/lease/grant", {"TTL": 100, "ID": 5})
    send_call(ours, "/kv/put", {"key": b"k", "value": b"v", "lease": 5})
    (bare,) = send_call(ours, "/kv/range", {"key": b"k", "keys_only": True}).body["kvs"]
    assert "lease" not in bare
    assert "value" not in bare
    by_value = {"key": b"k", "keys_only": True, "sort_target": "VALUE"}
    (kept,) = send_call(ours, "/kv/range", by_value).body["kvs"]
    assert kept["lease"] == "5"
    assert "value" not in kept


def test_transaction_reports_its_first_error(ours: Server) -> None:
    ranges = {"request_range": {"key": b"k", "revision": Revision(5)}}
    puts = {"request_put": {"key": b"k", "lease": 404}}
    assert send_call(ours, "/kv/txn", {"success": [ranges, puts]}).body["code"] == 11
    assert send_call(ours, "/kv/txn", {"success": [puts, ranges]}).body["code"] == 5
    both = {"request_put": {"key": b"absent", "ignore_value": True, "lease": 404}}
    rejected = send_call(ours, "/kv/txn", {"success": [both]}).body
    assert rejected["message"] == "etcdserver: requested lease not found"


def test_delete_at_compacted_revision_is_kept(ours: Server) -> None:
    send_call(ours, "/kv/put", {"key": b"k"})
    send_call(ours, "/kv/deleterange", {"key": b"k"})
    send_call(ours, "/kv/compaction", {"revision": Revision(0), "physical": True})
    stream = ours.open(
        Call("/watch", {"create_request": {"key": b"k", "start_revision": Revision(0)}})
    )
    messages = wait_for("an event", lambda: [m for m in stream.results() if "events" in m], 5.0)
    (event,) = messages[0]["events"]
    assert event["type"] == "DELETE"
    assert event["kv"]["mod_revision"] == str(ours.revision)


def test_unknown_sort_order_is_rejected(ours: Server) -> None:
    for body in ({"sort_order": 7}, {"sort_target": 9}, {"sort_order": 1, "sort_target": 9}):
        response = send_call(ours, "/kv/range", {"key": b"k", **body})
        assert (response.status, response.body["code"]) == (400, 3)
        assert response.body["message"] == "etcdserver: invalid sort option"


def test_watch_from_negative_revision_is_rejected(ours: Server) -> None:
    stream = ours.open(Call("/watch", {"create_request": {"key": b"k", "start_revision": -1}}))
    result = wait_for("a response", stream.results, 5.0)[0]
    assert result["created"]
    assert result["canceled"]
    assert result["watch_id"] == "-1"
    assert result["cancel_reason"] == "etcdserver: mvcc: required revision has been compacted"


def test_malformed_watch_is_rejected(ours: Server) -> None:
    for body in (b"nonsense", b'{"create_request":{}', b'{"create_request":{"key":"a!"}}'):
        ours.send(Call("/watch", None, raw=body))
        response = ours.receive()
        assert (response.status, response.body["code"]) == (400, 3)


def test_wrong_http_method_is_unimplemented(ours: Server) -> None:
    response = get(ours, "/v3/kv/range")
    assert (response.status, response.body["code"]) == (501, 12)
    assert response.body["message"] == "Method Not Allowed"


def test_newer_paths_are_served(ours: Server) -> None:
    hashed = send_call(ours, "/maintenance/hashkv").body
    assert hashed["hash_revision"] == str(ours.start)
    assert "authRevision" in send_call(ours, "/auth/status").body
    rejected = send_call(ours, "/maintenance/downgrade", {"action": "VALIDATE", "version": "x"})
    assert rejected.body["message"] == "etcdserver: wrong downgrade target version format"


def test_health_includes_reason_and_version_includes_storage(ours: Server) -> None:
    assert get(ours, "/health").body == {"health": "true", "reason": ""}
    assert set(get(ours, "/version").body) == {"etcdserver", "etcdcluster", "storage"}


def test_invalid_peer_urls_are_rejected(ours: Server) -> None:
    member = send_call(ours, "/maintenance/status").body["header"]["member_id"]
    update = {"ID": member, "peerURLs": ["bad"]}
    assert send_call(ours, "/cluster/member/update", update).body["code"] == 3
    assert send_call(ours, "/maintenance/status").status == 200


def test_activating_alarm_none_does_nothing(ours: Server) -> None:
    response = send_call(ours, "/maintenance/alarm", {"action": "ACTIVATE", "alarm": "NONE"})
    assert response.status == 200
    assert "alarms" not in send_call(ours, "/maintenance/alarm").body

"""Tests of the known differences in users and permissions."""

from typing import Any, Final

import pytest

from tests.conformance.calls import ROOT, Call
from tests.conformance.responses import Response
from tests.conformance.servers import Server
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.e2e

DENIED: Final = "etcdserver: permission denied"
NO_USER: Final = "etcdserver: user name is empty"


def send_call(server: Server, path: str, body: Any = None, **options: Any) -> Response:
    """Make one call and return its response."""
    server.send(Call(path, {} if body is None else body, **options))
    return server.receive()


def error_message(response: Response) -> str:
    """Return the error message of a call or stream, or "" on success."""
    error = response.body.get("error", "")
    return error["message"] if isinstance(error, dict) else error


@pytest.fixture
def guarded(ours: Server) -> Server:
    """Enable authentication for root and for ann, who can read and write the range [a, c).

    The store contains key b, and key x attached to lease 5.
    """
    ours.ask("/lease/grant", {"TTL": 100, "ID": 5})
    ours.ask("/kv/put", {"key": b"b", "value": b"v"})
    ours.ask("/kv/put", {"key": b"x", "value": b"secret", "lease": 5})
    both = {"permType": "READWRITE", "key": b"a", "range_end": b"c"}
    for path, body in (
        ("role/add", {"name": "root"}),
        ("role/add", {"name": "r"}),
        ("role/grant", {"name": "r", "perm": both}),
        ("user/add", ROOT),
        ("user/grant", {"user": "root", "role": "root"}),
        ("user/add", {"name": "ann", "password": "pw"}),
        ("user/grant", {"user": "ann", "role": "r"}),
        ("enable", {}),
    ):
        ours.ask("/auth/" + path, body)
    ours.ask("/auth/authenticate", {"name": "ann", "password": "pw"})
    return ours


def test_invalid_token_is_ignored_while_auth_is_disabled(ours: Server) -> None:
    ours.tokens["none"] = "nonsense"
    assert send_call(ours, "/kv/range", {"key": b"a"}, user="none").status == 200


def test_bearer_prefix_is_accepted(guarded: Server) -> None:
    for token, status in ((guarded.tokens["ann"], 200), ("x", 401)):
        guarded.tokens["ann"] = "Bearer " + token
        assert send_call(guarded, "/kv/range", {"key": b"b"}, user="ann").status == status


def test_anonymous_calls_are_rejected(guarded: Server) -> None:
    for path, body in (
        ("/maintenance/status", {}),
        ("/maintenance/alarm", {}),
        ("/cluster/member/list", {}),
        ("/lease/timetolive", {"ID": 5}),
        ("/lease/keepalive", {"ID": 5}),
        ("/lease/leases", {}),
    ):
        assert error_message(send_call(guarded, path, body)) == NO_USER, path
    for path, body in (
        ("/maintenance/status", {}),
        ("/maintenance/alarm", {}),
        ("/cluster/member/list", {}),
        ("/lease/timetolive", {"ID": 5}),
    ):
        assert send_call(guarded, path, body, user="ann").status == 200, path


def test_lease_access_requires_key_permissions(guarded: Server) -> None:
    for path, body in (
        ("/lease/timetolive", {"ID": 5, "keys": True}),
        ("/lease/keepalive", {"ID": 5}),
        ("/lease/leases", {}),
    ):
        assert error_message(send_call(guarded, path, body, user="ann")) == DENIED, path
        assert send_call(guarded, path, body, user="root").status == 200, path


def test_admin_calls_return_specific_codes(guarded: Server) -> None:
    for path in ("/maintenance/defragment", "/maintenance/hash"):
        without = send_call(guarded, path)
        assert (without.status, without.body["code"], error_message(without)) == (400, 3, NO_USER)
        ann = send_call(guarded, path, user="ann")
        assert (ann.status, ann.body["code"], error_message(ann)) == (403, 7, DENIED)
        assert send_call(guarded, path, user="root").status == 200


def test_compaction_and_alarms_require_root(guarded: Server) -> None:
    member = guarded.ask("/maintenance/status", user="ann")["header"]["member_id"]
    for path, body in (
        ("/kv/compaction", {"revision": 2}),
        ("/maintenance/alarm", {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"}),
        ("/maintenance/transfer-leadership", {"targetID": member}),
    ):
        assert error_message(send_call(guarded, path, body, user="ann")) == DENIED, path
        assert error_message(send_call(guarded, path, body)) == NO_USER, path


def test_lease_grant_and_revoke_require_a_user(guarded: Server) -> None:
    assert error_message(send_call(guarded, "/lease/grant", {"TTL": 100, "ID": 6})) == NO_USER
    assert send_call(guarded, "/lease/grant", {"TTL": 100, "ID": 6}, user="ann").status == 200
    assert error_message(send_call(guarded, "/lease/revoke", {"ID": 6})) == NO_USER
    assert error_message(send_call(guarded, "/lease/revoke", {"ID": 5}, user="ann")) == DENIED
    assert send_call(guarded, "/lease/revoke", {"ID": 6}, user="ann").status == 200


def test_nested_operations_are_authorized(guarded: Server) -> None:
    for inner in (
        {"request_range": {"key": b"x"}},
        {"request_put": {"key": b"x", "value": b"w"}},
        {"request_delete_range": {"key": b"x"}},
    ):
        for branch in ("success", "failure"):
            nested = {"success": [{"request_txn": {branch: [inner]}}]}
            assert error_message(send_call(guarded, "/kv/txn", nested, user="ann")) == DENIED
    compare: Any = {"compare": [{"key": b"x", "target": "VALUE", "value": b"secret"}]}
    comparing = {"success": [{"request_txn": compare}]}
    assert error_message(send_call(guarded, "/kv/txn", comparing, user="ann")) == DENIED


def test_puts_in_a_transaction_are_fully_authorized(guarded: Server) -> None:
    write = {"permType": "WRITE", "key": b"w"}
    guarded.ask("/auth/role/grant", {"name": "r", "perm": write}, user="root")
    for put in ({"key": b"b", "lease": 5}, {"key": b"w", "prev_kv": True}):
        txn = {"success": [{"request_put": put}]}
        assert error_message(send_call(guarded, "/kv/txn", txn, user="ann")) == DENIED, put
    txn = {"success": [{"request_put": {"key": b"w"}}, {"request_put": {"key": b"b"}}]}
    assert send_call(guarded, "/kv/txn", txn, user="ann").status == 200


def test_open_ended_watch_requires_permission_for_the_whole_range(guarded: Server) -> None:
    creation = {"create_request": {"key": b"a", "range_end": b"\0", "start_revision": 1}}
    stream = guarded.open(Call("/watch", creation, user="ann"))
    result = wait_for("a response", stream.results, 5.0)[0]
    assert result["canceled"]
    assert result["cancel_reason"].endswith(DENIED)


def test_root_role_lists_all_permissions(guarded: Server) -> None:
    shown = send_call(guarded, "/auth/role/get", {"role": "root"}, user="root").body["perm"]
    assert shown == [{"permType": "READWRITE", "range_end": "AA=="}]


def test_invalid_permissions_are_rejected(guarded: Server) -> None:
    none = send_call(guarded, "/auth/role/grant", {"name": "r"}, user="root")
    assert error_message(none) == "etcdserver: permission not given"
    for perm in ({"key": b"", "range_end": b"c"}, {"key": b"c", "range_end": b"a"}):
        bad = send_call(guarded, "/auth/role/grant", {"name": "r", "perm": perm}, user="root")
        assert error_message(bad) == "etcdserver: invalid auth management", perm


def test_long_passwords_are_rejected(ours: Server) -> None:
    added = send_call(ours, "/auth/user/add", {"name": "bob", "password": "p" * 73})
    assert (added.status, error_message(added)) == (500, "bcrypt: password length exceeds 72 bytes")
    assert send_call(ours, "/auth/user/add", {"name": "bob", "password": "p" * 72}).status == 200


def test_user_without_a_password_looks_unknown(guarded: Server) -> None:
    guarded.ask("/auth/user/add", {"name": "bob", "options": {"no_password": True}}, user="root")
    bob, unknown = (
        send_call(guarded, "/auth/authenticate", {"name": name, "password": "pw"})
        for name in ("bob", "nobody")
    )
    assert (bob.status, bob.body) == (400, unknown.body)

"""The audit log has one line per call, with keys and names but no values or secrets."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.audit import ANONYMOUS_LINES_MAX, AuditInterceptor, AuditLog
from kvstore.member.rpc.audit_record import KEY_BYTES_MAX, OPERATIONS_MAX, AuditLine, line, text_of
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.service import Service
from kvstore.shared.runtime.json_log import encode
from kvstore.types.calls import CALLS
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in, password_of
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

NOW = "2026-01-31T12:00:00.000Z"
Row = dict[str, Any]


@contextmanager
def logged(host: Host, *, reads: bool = False, writes: bool = True) -> Iterator[list[Row]]:
    """Collect the audit lines of the calls made within the block."""
    lines: list[AuditLine] = []
    rows: list[Row] = []
    plain = host.service
    audit = AuditInterceptor(plain.user_of, lines.append, lambda: NOW, reads=reads, writes=writes)
    host._service = Service(plain.handlers, [audit])
    try:
        yield rows
    finally:
        host._service = plain
        rows += [{**msgspec.to_builtins(each), "time": each.time[:4]} for each in lines]


def row(call: str, revision: int = 0, **more: Any) -> Row:
    """Return the expected line for a successful anonymous call over a Unix socket."""
    extra = {"revision": revision} if revision else {}
    start = {"time": "2026", "user": "", "address": "", "call": call, "outcome": "done"}
    return start | extra | more


async def error_of(host: Host, method: str, request: t.Record, caller: CallContext) -> None:
    with pytest.raises(KvError):
        await host.call(method, request, caller)


@scenario(1)
async def test_writes_and_administration_are_logged_and_reads_are_not(cluster: Cluster) -> None:
    host = cluster[0]
    get = t.RequestOp(request_range=t.RangeRequest(b"a"))
    with logged(host) as rows:
        await host.call("put", t.PutRequest(b"a", b"value"), CallContext(address="10.0.0.7"))
        await host.call("range", t.RangeRequest(b"a"))
        await host.call("txn", t.TxnRequest(success=[get]))
        await host.call("alarm", t.AlarmRequest())
        await host.call("delete_range", t.DeleteRangeRequest(b"a", b"b"))
        await host.call("compact", t.CompactionRequest(2))
        await error_of(host, "put", t.PutRequest(b""), ANONYMOUS_CALLER)
        await host.call("lease_grant", t.LeaseGrantRequest(60, 0x4D))
        await host.call("role_add", t.AuthRoleAddRequest("ops"))
        permission = t.Permission(READ, b"k", b"l")
        await host.call(
            "role_grant_permission", t.AuthRoleGrantPermissionRequest("ops", permission)
        )
    reason = "etcdserver: key is not provided"
    assert rows == [
        row("KV/Put", 2, key="a", address="10.0.0.7"),
        row("KV/DeleteRange", 3, key="a", range_end="b"),
        row("KV/Compact", 3, arguments={"revision": 2}),
        row("KV/Put", outcome="refused", reason=reason),
        row("Lease/LeaseGrant", 3, arguments={"TTL": 60, "ID": "4d"}),
        row("Auth/RoleAdd", 3, arguments={"name": "ops"}),
        row(
            "Auth/RoleGrantPermission",
            3,
            key="k",
            range_end="l",
            arguments={"name": "ops", "permType": "READ"},
        ),
    ]


@scenario(1)
async def test_reads_and_watches_are_logged_when_enabled(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    with logged(host, reads=True) as rows:
        await host.call("range", t.RangeRequest(b"a", b"c"))
        responded: list[Any] = []
        get = partial(host.service.get, is_serializable=True)
        host.run(get, b"a", ANONYMOUS_CALLER, responded.append)
        await host.call("alarm", t.AlarmRequest())
        watch = host.run(host.service.open_watch, ANONYMOUS_CALLER, lambda: None)
        create = t.WatchCreateRequest(b"w", b"x")
        host.run(watch.request, t.WatchRequest(create_request=create))
        [response] = host.run(watch.take, host.node.round_robin.new_budget(), 1000)
        assert response.created
        host.run(watch.close)
    assert rows == [
        row("KV/Range", 1, key="a", range_end="c"),
        row("KV/Range", 1, key="a"),
        row("Maintenance/Alarm", 1, arguments={"action": "GET", "alarm": "NONE"}),
        row("Watch/Watch", 1, key="w", range_end="x"),
    ]


@scenario(1)
async def test_lines_have_user_and_reason_but_no_password(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    with logged(host) as rows:
        await add_user(host, "ann", (READ, b"a", b""))
        root = await enable(host)
        ann = await log_in(host, "ann")
        await error_of(
            host, "authenticate", t.AuthenticateRequest("ann", "wrong"), ANONYMOUS_CALLER
        )
        await error_of(host, "put", t.PutRequest(b"a", b"value"), ann)
        await error_of(host, "put", t.PutRequest(b"a", b"value"), CallContext("forged"))
        changed = t.AuthUserChangePasswordRequest("root", password_of("new"))
        await host.call("user_change_password", changed, root)
    denied = "etcdserver: permission denied"
    assert rows[-5] == row("Auth/Authenticate", 1, arguments={"name": "ann"})
    assert rows[-4]["outcome"] == "refused"
    assert rows[-3] == row("KV/Put", user="ann", outcome="refused", reason=denied, key="a")
    assert (rows[-2]["user"], rows[-2]["outcome"]) == ("", "refused")
    name = {"name": "root"}
    assert rows[-1] == row("Auth/UserChangePassword", 1, user="root", arguments=name)
    text = str(rows)
    assert not [word for word in ("sesame", "value", "wrong", "forged") if word in text]


@scenario(1)
async def test_transaction_is_logged_with_its_operations(cluster: Cluster) -> None:
    host = cluster[0]
    put = t.RequestOp(request_put=t.PutRequest(b"p", b"value"))
    delete = t.RequestOp(request_delete_range=t.DeleteRangeRequest(b"d", b"e"))
    inner = t.RequestOp(request_txn=t.TxnRequest(failure=[put], success=[delete]))
    never = [t.Compare(key=b"x", version=5)]
    with logged(host) as rows:
        await host.call("txn", t.TxnRequest(never, success=[put], failure=[inner, delete]))
        await error_of(host, "txn", t.TxnRequest(success=[put] * 1000), ANONYMOUS_CALLER)
    deleted = {"call": "delete_range", "key": "d", "range_end": "e"}
    operations = [{"call": "txn", "key": ""}, deleted, deleted]
    assert rows[0] == row("KV/Txn", 1, operations=operations, arguments={"succeeded": False})
    assert (len(rows[1]["operations"]), rows[1]["more"]) == (OPERATIONS_MAX, True)


@scenario(1)
async def test_lock_is_logged_as_one_call(cluster: Cluster) -> None:
    host = cluster[0]
    with logged(host, reads=True) as rows:
        locked = await host.call("lock", t.LockRequest(b"deploy"))
        await host.call("unlock", t.UnlockRequest(locked.key))
    assert [each["call"] for each in rows] == ["Lock/Lock", "Lock/Unlock"]
    assert [each["key"] for each in rows] == ["deploy", locked.key.decode()]


@scenario(1)
async def test_a_backup_is_logged_when_it_begins(cluster: Cluster) -> None:
    host = cluster[0]
    with logged(host) as rows:
        responses = host.service.snapshot(t.SnapshotRequest(), ANONYMOUS_CALLER)
        await anext(responses)
        await responses.aclose()
    assert rows == [row("Maintenance/Snapshot")]


def test_every_call_but_the_reads_is_logged() -> None:
    logged_always = {row.method for row in CALLS if not row.is_read}
    assert {"put", "txn", "member_add", "authenticate", "snapshot"} <= logged_always
    assert not {"range", "open_watch", "member_list"} & logged_always


def test_no_request_leaks_a_value_or_secret() -> None:
    """Every string and bytes field of each request is set to its own name."""
    for call in CALLS:
        request: Any = call.request()
        for field in request.__struct_fields__:
            kind = type(getattr(request, field))
            if kind in (str, bytes):
                setattr(request, field, f"<{field}>" if kind is str else f"<{field}>".encode())
        shown = encode([line(NOW, "", "", call.rpc, request, None)]).decode()
        assert not [word for word in ("<value", "<pass", "<hashed") if word in shown], call.rpc


@pytest.mark.parametrize(
    ("key", "shown"),
    [
        (b"config/db", "config/db"),
        ("größe".encode(), "größe"),
        (b"a\xff\x00", "a\\xff\0"),
        (b"a\\xff", "a\\\\xff"),
        (b"k" * 2000, "k" * KEY_BYTES_MAX + "… (2000 bytes)"),
    ],
)
def test_keys_are_logged_as_escaped_text(key: bytes, shown: str) -> None:
    assert text_of(key) == shown


@pytest.mark.parametrize("key", ['"}\n{"call":"', "a\r\nb", "\x1b[2J", "\x85", "\u2028", "\u202e"])
def test_keys_cannot_inject_newlines_or_control_characters(key: str) -> None:
    request = t.PutRequest(key.encode())
    text = encode([line(NOW, "", "", "KV/Put", request, None)]).decode()
    assert len(text.splitlines()) == 1
    assert text[:-1].isprintable()
    assert msgspec.json.decode(text)["key"] == key


def test_lines_lost_to_a_full_disk_are_counted_and_reported(tmp_path, monkeypatch, caplog) -> None:
    path = tmp_path / "audit.log"
    log = AuditLog(str(path), lambda: 1.0, batch_seconds=0)
    one = line(log.now(), "", "", "KV/Put", t.PutRequest(b"a"), None)
    write = os.write

    def full(file: int, data: bytes) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "write", full)
    log._lost += log._handle([one, one])
    monkeypatch.setattr(os, "write", write)
    log._lost += log._handle([one])
    log._lost += log._handle([one])
    log.close(10)
    rows = [msgspec.json.decode(text) for text in path.read_text().splitlines() if text]
    assert [each.get("lost", each.get("key")) for each in rows] == [2, "a", "a"]
    assert log.dropped == 2
    assert [record.getMessage() for record in caplog.records] == [
        "The audit log is dropping lines: [Errno 28] No space left on device",
        "The audit log is writable again",
    ]


@scenario(size=1)
async def test_without_writes_only_administration_is_logged(cluster: Cluster) -> None:
    host = cluster[0]
    root = await enable(host)
    with logged(host, writes=False) as rows:
        await host.put(b"ordinary", b"v", caller=root)
        await host.call("lease_grant", t.LeaseGrantRequest(60), root)
        await host.put(b"urgent", b"v", caller=msgspec.structs.replace(root, emergency=True))
        for _ in range(ANONYMOUS_LINES_MAX + 5):
            await error_of(host, "role_add", t.AuthRoleAddRequest("x" * 5000), CallContext())
        await host.call("role_add", t.AuthRoleAddRequest("web"), root)
        await log_in(host, "root")
    first, *rejected, added, login = rows
    assert (first["call"], first["key"]) == ("KV/Put", "urgent")
    assert len(rejected) == ANONYMOUS_LINES_MAX
    assert rejected[0]["arguments"]["name"] == "x" * 1024 + "… (5000 characters)"
    assert (added["call"], added["user"], added["skipped"]) == ("Auth/RoleAdd", "root", 5)
    assert (login["call"], login.get("skipped")) == ("Auth/Authenticate", None)


@scenario(1)
async def test_document_is_logged_with_its_keys_but_without_values(cluster: Cluster) -> None:
    host, caller = await upgraded(cluster), CallContext(message="why")
    request = partial(t.ConfigApplyRequest, b"shop/", format="yaml")
    policy = t.Policy(b"shop/", '{"properties": {"port": {"type": "integer"}}}')
    await host.call("policy_set", t.PolicySetRequest(policy))
    with logged(host) as rows:
        await host.call("config_apply", request(b"pin: hunter2", dry_run=True), caller)
        await host.call("config_apply", request(b"pin: hunter2"), caller)
        for invalid in (b"pin: *hunter2", b"port: hunter2"):
            await error_of(host, "config_apply", request(invalid), caller)
    batch, *documents = rows
    assert ("shop/pin" in str(batch), batch["message"]) == (True, "why")
    assert [(each["call"], each["key"]) for each in documents] == [("Documents/Apply", "shop/")] * 3
    assert "hunter2" not in str(rows)

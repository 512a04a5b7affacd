"""Every RPC by its gRPC path, against the fake service."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any, cast

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.grpc.encode import SLICE_RECORDS
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.grpc.interfaces import Long, Unary
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.types.calls import CALLS
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.member.api.fake_service import CLUSTER_ID, MEMBER_ID, FakeService
from tests.kvstore.member.api.grpc import oracle

ROWS = {row.rpc: row for row in CALLS}
UNARY_PATHS = [path for path, row in ROWS.items() if not row.shape.is_stream]


TYPES = {
    3: "int64",
    4: "uint64",
    5: "int32",
    8: "bool",
    9: "string",
    12: "bytes",
    13: "uint32",
}
"""Protobuf field type numbers."""


def handlers(service):
    return Handlers(service, 1000, lambda: CountedBudget(100))


def ask(service, path, request=b"", caller=ANONYMOUS_CALLER):
    """Make a call, and return its outcome and, on success, its encoding."""
    call = handlers(service).calls[path]
    assert isinstance(call, Unary)
    outcomes: list[Any] = []
    data = request if isinstance(request, bytes) else oracle.to_message(request).SerializeToString()
    call.begin(data, caller, outcomes.append)
    (outcome,) = outcomes
    return outcome if isinstance(outcome, KvError) else call.encode(outcome)


def read(path, raw):
    record = ROWS[path].response
    return oracle.to_record(record, oracle.class_of(record).FromString(raw))


# --- the table ------------------------------------------------------------------------------------


def test_writes_are_marked_for_the_connection():
    calls = handlers(FakeService()).calls
    writes = {path for path, call in calls.items() if isinstance(call, Unary) and call.may_write}
    assert writes == {path for path in UNARY_PATHS if not ROWS[path].is_read}
    assert "/etcdserverpb.KV/Put" in writes


def test_handlers_match_the_rpc_table():
    calls = handlers(FakeService()).calls
    described = {
        f"/{service}/{method.name}": method
        for service in oracle.DESCRIPTORS.services
        for method in oracle.POOL.FindServiceByName(service).methods
    }
    assert calls.keys() == described.keys()
    for path, method in described.items():
        is_stream = method.client_streaming or method.server_streaming
        assert isinstance(calls[path], Unary) != is_stream, path
    blocking = {
        path for path, call in calls.items() if isinstance(call, Unary) and call.is_blocking
    }
    assert blocking == {
        "/kvstorepb.Rollouts/View",
        "/v3lockpb.Lock/Lock",
        "/v3electionpb.Election/Campaign",
    }


def described(file):
    """Summarize a file descriptor, with one line per service, message and enum."""
    lines = []
    for service in file.services_by_name.values():
        lines.append(f"service {service.full_name}:")
        for method in service.methods:
            asked = "stream " * method.client_streaming + method.input_type.name
            response = "stream " * method.server_streaming + method.output_type.name
            lines.append(f"  {method.name}({asked}) returns ({response})")
    enums = [*file.enum_types_by_name.values()]
    for message in file.message_types_by_name.values():
        enums += message.enum_types
        fields = []
        for field in message.fields:
            kind = field.message_type or field.enum_type
            text = [
                "repeated " * field.is_repeated,
                kind.full_name if kind else TYPES[field.type],
                f" {field.name} = {field.number}",
                f" of {field.containing_oneof.name}" if field.containing_oneof else "",
            ]
            fields.append("".join(text))
        lines.append(f"message {message.full_name}: {', '.join(fields)}")
    for enum in enums:
        values = [f"{value.name} = {value.number}" for value in enum.values]
        lines.append(f"enum {enum.full_name}: {', '.join(values)}")
    return lines


def written(text):
    """Summarize a .proto file that has each message, enum and field on its own line."""
    [package] = re.findall(r"package (\S+);", text)
    text = re.sub(r"//.*", "", text)
    lines = []
    for service, body in re.findall(r"service (\w+) \{(.*?)\n\}", text, re.DOTALL):
        lines.append(f"service {package}.{service}:")
        calls = re.findall(r"rpc (\w+)\((.+?)\)\s+returns \((.+?)\)", body)
        lines += [f"  {name}({asked}) returns ({response})" for name, asked, response in calls]
    scope: list[tuple[str, str, list[tuple[str, str, str]]]] = []
    values: list[tuple[str, str, str]] = []
    oneof = ""
    for line in text.splitlines():
        if result := re.match(r"\s*(message|enum|oneof) (\w+) \{(\}?)", line):
            kind, name, is_empty = result.groups()
            if kind == "oneof":
                oneof = name
                continue
            scope.append((kind, name, values))
            values = []
            if not is_empty:
                continue
        elif result := re.match(r"\s*(repeated )?(?:([\w.]+) )?(\w+) = (\d+);", line):
            many, kind, name, number = result.groups()
            of = f" of {oneof}" if oneof else ""
            values.append((many or "", kind, f"{name} = {number}{of}"))
            continue
        elif line.strip() != "}" or not scope:
            continue
        if oneof:
            oneof = ""
            continue
        name = ".".join([package, *(each[1] for each in scope)])
        kind, _, outer = scope.pop()
        shown = [
            many + (f"{type_name} " if type_name else "") + rest for many, type_name, rest in values
        ]
        lines.append(f"{kind} {name}: {', '.join(shown)}")
        values = outer
    return lines


def short(line):
    """Strip package names from a summary line."""
    return re.sub(r"(?<=[ ,])[\w.]*\.(\w+) (?=\w+ = )", r"\1 ", line)


def test_messages_match_the_proto_files():
    """The files define etcd 3.7's API, so our own messages and fields need not appear."""
    ours = {
        re.sub(r"(, )?\w+ (isReplica|identify|caller|admin) = 100.*", "", short(line))
        for name in oracle.DESCRIPTORS.files
        for line in described(oracle.POOL.FindFileByName(name))
    }
    files = sorted((Path(__file__).parents[5] / "proto" / "kvstore").glob("*.proto"))
    known = [short(line) for file in files for line in written(file.read_text(encoding="utf-8"))]
    assert len(known) > 150
    assert [line for line in known if line not in ours] == []


def test_foreign_messages_with_the_same_names_can_coexist():
    """etcd clients register theirs in the pool shared by all generated code."""
    theirs = descriptor_pb2.FileDescriptorProto(name="rpc.proto", package="etcdserverpb")
    theirs.syntax = "proto3"
    message = theirs.message_type.add(name="PutRequest")
    message.field.add(name="key", number=1, type=12, label=1)
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(theirs.SerializeToString())
    descriptor = pool.FindMessageTypeByName("etcdserverpb.PutRequest")
    assert len(descriptor.fields) == 1
    their_request: Any = message_factory.GetMessageClass(descriptor)
    raw = their_request(key=b"k").SerializeToString()
    assert isinstance(ask(FakeService(), "/etcdserverpb.KV/Put", raw), bytes)


def test_the_server_needs_no_protobuf():
    code = (
        "import sys; import kvstore.member.api.grpc.handlers;"
        "print([name for name in sys.modules if name.startswith('google.protobuf')])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"


# --- unary calls ----------------------------------------------------------------------------------


@pytest.mark.parametrize("path", UNARY_PATHS)
@settings(max_examples=5)
@given(st.data())
def test_each_rpc_reaches_its_method(path, data):
    service = FakeService()
    row = ROWS[path]
    message: type = row.request
    request = data.draw(oracle.records(message))
    caller = CallContext(token="t")
    simple = {t.RangeRequest, t.PutRequest, t.DeleteRangeRequest, t.TxnRequest}
    if row.request in simple:
        request = row.request(b"k") if row.request is not t.TxnRequest else t.TxnRequest()
    response = read(path, ask(service, path, request, caller))
    assert service.calls == [(row.method, request)]
    assert service.callers == [caller]
    if row.response not in (t.DefragmentResponse, t.MoveLeaderResponse):
        header = response.header
        assert (header.cluster_id, header.member_id, header.raft_term) == (CLUSTER_ID, MEMBER_ID, 7)


@pytest.mark.parametrize("path", UNARY_PATHS)
def test_each_rpc_returns_the_service_error(path):
    service = FakeService()
    service.fails_with = ErrorKind.NO_LEADER.error()
    assert ask(service, path) is service.fails_with


@pytest.mark.parametrize("path", UNARY_PATHS)
def test_each_rpc_rejects_malformed_bytes(path):
    service = FakeService()
    for raw in (b"\x0f", b"\xff", b"\x0a\x05a", b"\x00\x00"):
        error = ask(service, path, raw)
        assert error.code == Code.INTERNAL
        assert error.message.startswith("grpc: error unmarshalling request: ")
    assert service.calls == []


def test_golden_bytes_of_a_put_and_a_range():
    service = FakeService()
    put = ask(service, "/etcdserverpb.KV/Put", bytes.fromhex("0a03666f6f1203626172"))
    header = oracle.to_message(service.header()).SerializeToString()
    assert put == b"\x0a" + bytes([len(header)]) + header
    assert (
        put.hex()
        == ("0a1a08" + oracle.varint(CLUSTER_ID).hex() + "10" + oracle.varint(MEMBER_ID).hex())
        + "18022007"
    )
    result = ask(service, "/etcdserverpb.KV/Range", bytes.fromhex("0a03666f6f"))
    assert result == put + bytes.fromhex("12100a03666f6f1002180220012a036261722001")
    assert ask(service, "/etcdserverpb.KV/Range", b"\x0a\x01x") == put


def test_expired_deadline_fails_before_calling_the_service():
    service = FakeService()
    error = ask(service, "/etcdserverpb.KV/Put", b"\x0a\x01k", CallContext(timeout_seconds=0.0))
    assert error == ErrorKind.DEADLINE_EXCEEDED.error()
    assert service.calls == []


def test_large_response_is_returned_as_sliced_work():
    service = FakeService()
    many = 8 * SLICE_RECORDS
    for n in range(many):
        service.items[b"%05d" % n] = t.KeyValue(b"%04d" % n, n + 2, n + 2, 1, b"v" * 20)
    call = Handlers(service, 1000, lambda: CountedBudget(2)).calls["/etcdserverpb.KV/Range"]
    assert isinstance(call, Unary)
    outcomes: list[Any] = []
    call.begin(b"\x0a\x01\x00\x12\x01\x00", ANONYMOUS_CALLER, outcomes.append)
    response = call.encode(outcomes[0])
    assert isinstance(response, Long)
    work, budget, _then = response
    for _ in range(3):
        budget.renew()
        next(work)
    raw = b"".join(cast("list[bytes]", finish(work, budget)))
    result = read("/etcdserverpb.KV/Range", raw)
    assert [len(result.kvs), result.count] == [many, many]


def test_lock_call_is_canceled_on_disconnect():
    service = FakeService()
    service.held = []
    call = handlers(service).calls["/v3lockpb.Lock/Lock"]
    assert isinstance(call, Unary)
    leave = call.begin(b"\x0a\x01l", ANONYMOUS_CALLER, lambda _: None)
    assert leave is not None
    leave()
    assert service.left == ["lock"]

"""gRPC health checking and reflection."""

import asyncio
from typing import Any

import pytest
from google.protobuf import descriptor_pb2

from kvstore.errors import Code, KvError
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.grpc.interfaces import Unary
from kvstore.member.api.grpc.reflection import VERSIONS
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService
from tests.kvstore.member.api.grpc.fake_exchange import FakeExchange
from tests.kvstore.member.api.grpc.oracle import DESCRIPTORS, message_class

Request = message_class("grpc.health.v1.HealthCheckRequest")
Response = message_class("grpc.health.v1.HealthCheckResponse")
SERVING, NOT_SERVING, SERVICE_UNKNOWN = 1, 2, 3


def handlers(service):
    return Handlers(service, 500, lambda: CountedBudget(100))


def check(result, name=""):
    call = result.calls["/grpc.health.v1.Health/Check"]
    assert isinstance(call, Unary)
    outcomes: list[Any] = []
    call.begin(Request(service=name).SerializeToString(), ANONYMOUS_CALLER, outcomes.append)
    (outcome,) = outcomes
    if isinstance(outcome, KvError):
        return outcome
    return Response.FromString(call.encode(outcome)).status


def watch(result, exchange):
    call = result.calls["/grpc.health.v1.Health/Watch"]
    assert not isinstance(call, Unary)
    return asyncio.create_task(call(exchange, ANONYMOUS_CALLER))


def statuses(exchange):
    return [Response.FromString(message).status for message in exchange.sent]


@pytest.mark.parametrize("sick", ["", "ALARM NOSPACE", "ALARM CORRUPT", "RAFT NO LEADER"])
async def test_unhealthy_member_still_reports_serving(sick):
    # Otherwise a health-checking client could neither delete keys nor disarm the alarm.
    service = FakeService()
    service.sick = sick
    result = handlers(service)
    for name in ("", *DESCRIPTORS.services):
        assert check(result, name) == SERVING


async def test_unknown_service_and_malformed_request_fail():
    result = handlers(FakeService())
    assert check(result, "x") == KvError(Code.NOT_FOUND, "unknown service")
    outcomes: list[Any] = []
    call = result.calls["/grpc.health.v1.Health/Check"]
    assert isinstance(call, Unary)
    call.begin(b"\xff", ANONYMOUS_CALLER, outcomes.append)
    assert outcomes[0].code == Code.INTERNAL


async def test_draining_server_reports_not_serving(settle):
    result = handlers(FakeService())
    exchange = FakeExchange(Request().SerializeToString())
    task = watch(result, exchange)
    await settle()
    assert statuses(exchange) == [SERVING]
    result.drain()
    await asyncio.wait_for(task, 5)
    assert statuses(exchange) == [SERVING, NOT_SERVING]
    assert check(result) == NOT_SERVING
    late = FakeExchange(Request().SerializeToString())
    await asyncio.wait_for(watch(result, late), 5)
    assert statuses(late) == [NOT_SERVING]


async def test_watch_of_unknown_service_reports_it_and_stays_open(settle):
    result = handlers(FakeService())
    exchange = FakeExchange(Request(service="x").SerializeToString())
    task = watch(result, exchange)
    await settle()
    assert statuses(exchange) == [SERVICE_UNKNOWN]
    assert not task.done()
    result.drain()
    await asyncio.wait_for(task, 5)


# --- reflection -----------------------------------------------------------------------------------


async def reflect(version, *requests):
    package = f"grpc.reflection.{version}"
    request = message_class(f"{package}.ServerReflectionRequest")
    response = message_class(f"{package}.ServerReflectionResponse")
    exchange = FakeExchange(*[request(**fields).SerializeToString() for fields in requests])
    path = f"/{package}.ServerReflection/ServerReflectionInfo"
    call = handlers(FakeService()).calls[path]
    assert not isinstance(call, Unary)
    await call(exchange, ANONYMOUS_CALLER)
    responses = [response.FromString(message) for message in exchange.sent]
    assert [reply.original_request for reply in responses] == [request(**it) for it in requests]
    return responses


@pytest.mark.parametrize("version", VERSIONS)
async def test_reflection_lists_services_files_and_symbols(version):
    responses = await reflect(
        version,
        {"host": "h", "list_services": "*"},
        {"file_by_filename": "kvstore/v3electionpb.proto"},
        {"file_containing_symbol": "etcdserverpb.KV"},
        {"file_containing_symbol": "etcdserverpb.KV.Put"},
        {"file_containing_symbol": "mvccpb.Event.EventType"},
        {"file_containing_symbol": "etcdserverpb.PutRequest.key"},
        {"all_extension_numbers_of_type": "etcdserverpb.PutRequest"},
    )
    assert responses[0].valid_host == "h"
    names = [service.name for service in responses[0].list_services_response.service]
    assert names == sorted(DESCRIPTORS.services)
    expected = [
        ["v3electionpb", "etcdserverpb", "mvccpb", "authpb"],
        ["etcdserverpb", "mvccpb", "authpb"],
        ["etcdserverpb", "mvccpb", "authpb"],
        ["mvccpb"],
        ["etcdserverpb", "mvccpb", "authpb"],
    ]
    for response, packages in zip(responses[1:6], expected, strict=True):
        raw = response.file_descriptor_response.file_descriptor_proto
        shown = [descriptor_pb2.FileDescriptorProto.FromString(it).name for it in raw]
        assert shown == [f"kvstore/{package}.proto" for package in packages]
    extensions = responses[6].all_extension_numbers_response
    assert (extensions.base_type_name, list(extensions.extension_number)) == (
        "etcdserverpb.PutRequest",
        [],
    )


async def test_reflection_reports_errors_in_band():
    responses = await reflect(
        "v1",
        {"file_by_filename": "nope.proto"},
        {"file_containing_symbol": "etcdserverpb.Nope"},
        {"file_containing_symbol": "etcdserverpb.PutRequest.nope"},
        {"file_containing_symbol": ""},
        {"all_extension_numbers_of_type": "Nope"},
        {"file_containing_extension": {"containing_type": "Nope", "extension_number": 5}},
        {"host": "h"},
    )
    codes = [response.error_response.error_code for response in responses]
    assert codes == [Code.NOT_FOUND] * 6 + [Code.INVALID_ARGUMENT]
    assert responses[1].error_response.error_message == "etcdserverpb.Nope not found"

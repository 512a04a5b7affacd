"""One row in the RPC table is enough for JSON, gRPC, OpenAPI and reflection."""

import sys
from collections import defaultdict

import msgspec
import pytest

from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.grpc.interfaces import Long, Unary
from kvstore.member.api.grpc.reflection import Reflection, ServerReflectionRequest
from kvstore.member.api.openapi import document
from kvstore.member.api.rpc_stats import CallCounts, CountedCalls, totals
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.types import Int64, Record, ResponseHeader, calls
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService
from tests.kvstore.member.api.unary_paths import call


class ExampleRequest(Record):
    """A request for a made-up RPC."""

    key: bytes = b""
    seconds: Int64 = 0


class ExampleResponse(Record):
    """The response of a made-up RPC."""

    header: ResponseHeader | None = None
    seconds: Int64 = 0


ROW = msgspec.structs.replace(
    calls.HISTORY,
    method="example",
    messages=lambda: (ExampleRequest, ExampleResponse),
    rpc="/etcdserverpb.KV/Example",
    path="/kv/example",
    rest=(),
)


class Service(FakeService):
    def example(self, request, caller, reply):
        self._simple("example", request, caller, reply, ExampleResponse(None, request.seconds * 2))


@pytest.fixture(autouse=True)
def _added(monkeypatch):
    rows = calls.CALLS
    for module in list(sys.modules.values()):
        if vars(module).get("CALLS") is rows:
            monkeypatch.setattr(module, "CALLS", (*rows, ROW))


def test_new_rpc_is_served_over_json():
    service = Service()
    response = call(service, "/v3/kv/example", b'{"key":"aw==","seconds":"5"}')
    assert service.calls == [("example", ExampleRequest(b"k", 5))]
    assert response.body.endswith(b',"seconds":"10"}')


def test_new_rpc_is_served_over_grpc():
    service = Service()
    example = Handlers(service, 1000, lambda: CountedBudget(1)).calls["/etcdserverpb.KV/Example"]
    assert isinstance(example, Unary)
    responses: list[bytes | Long] = []
    asked = encode(ExampleRequest(b"k", 5))
    example.begin(
        asked, ANONYMOUS_CALLER, lambda outcome: responses.append(example.encode(outcome))
    )
    assert service.calls == [("example", ExampleRequest(b"k", 5))]
    assert responses == [encode(ExampleResponse(service.header(), 10))]


def test_new_rpc_is_described_and_counted():
    described = document("3.7.1")
    operation = described["paths"]["/v3/kv/example"]["post"]
    assert operation["tags"] == ["KV"]
    assert "seconds" in described["components"]["schemas"]["ExampleRequest"]["properties"]
    asked = ServerReflectionRequest(file_containing_symbol="etcdserverpb.KV.Example")
    assert Reflection(calls.CALLS).respond(asked).error_response is None
    counts: CountedCalls = defaultdict(CallCounts)
    assert "Example" in {total.method for total in totals(counts, counts)}

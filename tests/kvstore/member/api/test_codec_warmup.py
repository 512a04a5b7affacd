"""Codec plans are built before the first request."""

from kvstore.member.api.codec_warmup import make_plans
from kvstore.member.api.grpc import decode as grpc_decode
from kvstore.member.api.grpc import encode as grpc_encode
from kvstore.member.api.json import decode as json_decode
from kvstore.member.api.json import encode as json_encode
from kvstore.types import (
    Compare,
    KeyValue,
    PutRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)

PLANS = (grpc_decode._reader, json_decode._plan, json_encode._plan)
GENERATED = (grpc_decode._readers, grpc_encode._writers)


def count_plans() -> list[int]:
    return [*(plans.cache_info().misses for plans in PLANS), *map(len, GENERATED)]


def test_no_request_waits_for_a_plan() -> None:
    for plans in PLANS:
        plans.cache_clear()
    for functions in GENERATED:
        functions.clear()
    make_plans()
    made = count_plans()

    request = TxnRequest([Compare(key=b"a")], [RequestOp(request_put=PutRequest(b"a"))])
    raw = b"\x0a\x03\x1a\x01a\x12\x05\x12\x03\x0a\x01a"
    text = b'{"compare": [{"key": "YQ=="}], "success": [{"requestPut": {"key": "YQ=="}}]}'
    assert grpc_decode.decode(TxnRequest, raw) == json_decode.decode(TxnRequest, text) == request

    read = RangeResponse(ResponseHeader(revision=2), [KeyValue(b"a", lease=1)], count=1)
    response = TxnResponse(ResponseHeader(), responses=[ResponseOp(response_range=read)])
    grpc_encode.encode(response)
    json_encode.encode(response)

    assert count_plans() == made

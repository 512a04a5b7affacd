"""The OpenAPI document covers every path and matches real traffic."""

import json

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.api.error_map import HTTP_STATUS, stream_error_line
from kvstore.member.api.health import CHECKS
from kvstore.member.api.json.decode import decode
from kvstore.member.api.json.encode import encode
from kvstore.member.api.json.streams import StreamLimits, Streams
from kvstore.member.api.json.unary import unary_calls
from kvstore.member.api.openapi import document
from kvstore.member.api.response import error_response
from kvstore.types.calls import CALLS
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService
from tests.kvstore.member.api.json_schema import faults
from tests.kvstore.member.api.unary_paths import PATHS, call

DOCUMENT = document("3.7.1")
HEADER = t.ResponseHeader(2**64 - 1, 2**64 - 2, 2**63 - 1, 7)
ITEM = t.KeyValue(b"a", 1, 2, 3, b"\xff\xfe", -7)

FULL = [
    t.RangeResponse(HEADER, [ITEM, t.KeyValue()], True, 2),
    t.PutResponse(HEADER, ITEM),
    t.DeleteRangeResponse(HEADER, 1, [ITEM]),
    t.TxnResponse(
        HEADER,
        True,
        [
            t.ResponseOp(response_range=t.RangeResponse(None, [ITEM])),
            t.ResponseOp(response_txn=t.TxnResponse(t.ResponseHeader())),
        ],
    ),
    t.LeaseTimeToLiveResponse(HEADER, -1, -1, 10, [b"a"]),
    t.MemberAddResponse(HEADER, t.Member(5, "n", ("http://a",), (), True), [t.Member()]),
    t.AlarmResponse(HEADER, [t.AlarmMember(5, t.AlarmType.CORRUPT), t.AlarmMember(5, 9)]),
    t.StatusResponse(HEADER, "3.7.1", 1, 2, 3, 4, 5, ["e"], downgradeInfo=t.DowngradeInfo()),
    t.HashKVResponse(HEADER, 2**32 - 1, -1, 5),
    t.AuthRoleGetResponse(HEADER, [t.Permission(t.PermissionType.WRITE, b"a", b"\0")]),
    t.CampaignResponse(HEADER, t.LeaderKey(b"e", b"e/1", 5, 6)),
    t.ChildrenResponse(HEADER, 5, 2, [t.Child(b"a/", 1), t.Child(b"b", 0, 1, 2, 3, 4)], b"c"),
    t.HistoryResponse(HEADER, [t.KeyVersion(5, 6, b"v"), t.KeyVersion(6, 7, deleted=True)], True),
    t.RevisionsResponse(HEADER, t.RevisionTime(5, 6), t.RevisionTime(1), t.RevisionTime(2)),
    t.DefragmentResponse(),
]


def schema_of(message):
    return {"$ref": f"#/components/schemas/{type(message).__name__}"}


def body_schema(path, status):
    response = DOCUMENT["paths"]["/v3" + path]["post"]["responses"][str(status)]
    return response["content"]["application/json"]["schema"]


def test_every_path_is_described_and_no_other():
    assert {path for path in DOCUMENT["paths"] if path.startswith("/v3/")} == {
        "/v3" + row.path for row in CALLS if row.path
    }
    served = set(unary_calls(FakeService()))
    limits = StreamLimits(request_bytes_max=100, watch_bytes_max=100)
    served |= set(Streams(FakeService(), limits, lambda: CountedBudget(1)).by_path())
    assert served == {
        prefix + row.path for row in CALLS if row.path for prefix in ("/v3", "/v3beta")
    }
    for root, names in CHECKS.items():
        assert {root, *(f"{root}/{name}" for name in names)} <= set(DOCUMENT["paths"])


def test_operations_have_unique_ids_and_every_status():
    operations = [op for item in DOCUMENT["paths"].values() for op in item.values()]
    names = [operation["operationId"] for operation in operations]
    assert len(set(names)) == len(names)
    for path, item in DOCUMENT["paths"].items():
        if path.startswith("/v3/"):
            statuses = set(item["post"]["responses"])
            assert {str(status) for status in HTTP_STATUS.values()} <= statuses


def test_references_resolve():
    def references(value):
        if isinstance(value, dict):
            for name, item in value.items():
                if name == "$ref":
                    yield item
                else:
                    yield from references(item)
        elif isinstance(value, list):
            for item in value:
                yield from references(item)

    result = set(references(DOCUMENT))
    assert len(result) > 90
    for reference in result:
        target = DOCUMENT
        for name in reference.removeprefix("#/").split("/"):
            target = target[name]
        assert target
    schemas = {f"#/components/schemas/{name}" for name in DOCUMENT["components"]["schemas"]}
    described = {f"#/components/schemas/{name}" for name in ("ConfigView", "ConfigExplanation")}
    assert schemas - result == described


@pytest.mark.parametrize("path", PATHS)
def test_requests_and_responses_match_their_schemas(path):
    _, asked, _ = PATHS[path]
    item = DOCUMENT["paths"]["/v3" + path]["post"]
    schema = item["requestBody"]["content"]["application/json"]["schema"]
    # The fixtures use both spellings; camelCase names pass as unknown fields.
    assert faults(asked, schema, DOCUMENT) == []
    response = call(FakeService(), "/v3" + path, json.dumps(asked).encode())
    assert faults(json.loads(response.body), body_schema(path, 200), DOCUMENT) == []


@pytest.mark.parametrize("message", FULL, ids=lambda message: type(message).__name__)
def test_response_schemas_are_exact(message):
    body = json.loads(encode(message))
    assert faults(body, schema_of(message), DOCUMENT) == []
    assert faults(body | {"surprise": 1}, schema_of(message), DOCUMENT) != []
    for name, value in body.items():
        wrong = [value] if not isinstance(value, list) else value[0]
        assert faults(body | {name: wrong}, schema_of(message), DOCUMENT) != []


@pytest.mark.parametrize("kind", ErrorKind)
def test_errors_match_the_schema_on_every_path(kind):
    response = error_response(kind.error())
    body = json.loads(response.body)
    line = json.loads(stream_error_line(kind.error()))
    assert faults(body, body_schema("/kv/put", response.status), DOCUMENT) == []
    assert faults(line, body_schema("/watch", response.status), DOCUMENT) == []
    assert faults(line, body_schema("/watch", 200), DOCUMENT) == []
    assert faults(line, body_schema("/kv/put", response.status), DOCUMENT) != []


def test_stream_lines_match_the_schema():
    event = t.Event(t.EventType.DELETE, ITEM, ITEM)
    response = t.WatchResponse(HEADER, -1, canceled=True, compact_revision=5, events=[event])
    body = {"result": json.loads(encode(response))}
    assert faults(body, body_schema("/watch", 200), DOCUMENT) == []
    snapshot = {"result": json.loads(encode(t.SnapshotResponse(None, 5, b"x" * 70, "3.7.0")))}
    assert faults(snapshot, body_schema("/maintenance/snapshot", 200), DOCUMENT) == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("limit", 5),
        ("limit", "-5"),
        ("limit", None),
        ("key", "YQ=="),
        ("sort_order", "ASCEND"),
        ("sort_order", 1),
        ("serializable", True),
        ("unheard_of", [1]),
    ],
)
def test_schema_valid_requests_are_accepted(name, value):
    schema = {"$ref": "#/components/schemas/RangeRequest"}
    assert faults({name: value}, schema, DOCUMENT) == []
    decode(t.RangeRequest, json.dumps({name: value}).encode())


@pytest.mark.parametrize(
    ("name", "value"), [("limit", "x"), ("limit", 1 << 63), ("key", 5), ("serializable", "true")]
)
def test_schema_invalid_requests_are_rejected(name, value):
    schema = {"$ref": "#/components/schemas/RangeRequest"}
    assert faults({name: value}, schema, DOCUMENT) != []
    with pytest.raises(Exception, match="invalid value"):
        decode(t.RangeRequest, json.dumps({name: value}).encode())


def test_document_is_deterministic():
    assert msgspec.json.encode(document("3.7.1")) == msgspec.json.encode(DOCUMENT)


def objects_in(node, seen):
    """Yield the schemas with properties in a part of the document, following references once."""
    if isinstance(node, dict):
        if node.get("type") == "object" and "properties" in node:
            yield node
        name = node.get("$ref", "").rpartition("/")[2]
        if name and name not in seen:
            seen.add(name)
            yield from objects_in(DOCUMENT["components"]["schemas"][name], seen)
        node = list(node.values())
    if isinstance(node, list):
        for part in node:
            yield from objects_in(part, seen)


def test_every_response_explicitly_allows_the_fields_of_later_releases():
    responses = [each["responses"] for item in DOCUMENT["paths"].values() for each in item.values()]
    responses += [{"$ref": name} for name in ("ConfigView", "ConfigExplanation")]
    objects = list(objects_in(responses, set()))
    assert len(objects) > 100
    assert [each for each in objects if each.get("unevaluatedProperties") is not True] == []
    assert [each for each in objects if "additionalProperties" in each] == []


def test_rest_request_bodies_forbid_unknown_fields_as_the_member_does():
    body = DOCUMENT["paths"]["/v1/txn"]["post"]["requestBody"]
    assert {each["additionalProperties"] for each in objects_in(body, set())} == {False}

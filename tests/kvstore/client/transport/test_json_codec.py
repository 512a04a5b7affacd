"""The client's v3 JSON codec."""

import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client.transport import json_codec
from kvstore.errors import Code, KvError
from kvstore.types import (
    AlarmResponse,
    AlarmType,
    Compare,
    CompareTarget,
    EventType,
    KeyValue,
    MemberListResponse,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    SortOrder,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)


def written(message):
    return json.loads(json_codec.encode(message))


def test_defaults_are_omitted_and_bytes_are_base64():
    assert written(PutRequest(key=b"a\xff")) == {"key": "Yf8="}
    assert written(RangeRequest()) == {}
    assert written(RangeRequest(key=b"a", sort_order=SortOrder.DESCEND, limit=3)) == {
        "key": "YQ==",
        "sort_order": "DESCEND",
        "limit": 3,
    }


def test_explicit_zero_operand_is_encoded():
    # Omitting it would leave the union empty. That means the same for lease 0, but the server may
    # validate it differently.
    compare = Compare(key=b"a", target=CompareTarget.CREATE, create_revision=0)
    assert written(compare) == {"key": "YQ==", "target": "CREATE", "create_revision": 0}


def test_nested_messages():
    request = TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"k", value=b"v"))])
    assert written(request) == {"success": [{"request_put": {"key": "aw==", "value": "dg=="}}]}
    assert written(WatchRequest(create_request=WatchCreateRequest())) == {"create_request": {}}


def test_etcd_range_response_is_decoded():
    body = (
        b'{"header":{"cluster_id":"14089571842301612623","revision":"3"},"kvs":[{"key":"YQ==",'
        b'"create_revision":"2","mod_revision":"3","version":"2","value":"Mg=="}],"count":"1"}'
    )
    response = json_codec.decode(RangeResponse, body)
    assert response.header is not None
    assert response.header.cluster_id == 14089571842301612623
    assert response.kvs == [KeyValue(b"a", 2, 3, 2, b"2", 0)]
    assert response.count == 1


def test_enums_decode_by_name_or_number_and_unknown_fields_are_ignored():
    body = b'{"events":[{"type":"DELETE","kv":{"key":"YQ=="},"new":1},{"type":1}]}'
    response = json_codec.decode(WatchResponse, body)
    assert [event.type for event in response.events] == [EventType.DELETE, EventType.DELETE]
    alarms = json_codec.decode(AlarmResponse, b'{"alarms":[{"memberID":"7","alarm":"NOSPACE"}]}')
    assert alarms.alarms[0].alarm is AlarmType.NOSPACE


def test_tuples_and_null():
    body = b'{"members":[{"ID":"5","name":"a","peerURLs":["http://a:1"],"clientURLs":null}]}'
    member = json_codec.decode(MemberListResponse, body).members[0]
    assert (member.ID, member.peerURLs, member.clientURLs) == (5, ("http://a:1",), ())


@pytest.mark.parametrize(
    "body",
    [b"", b"[]", b"nonsense", b'{"kvs":[1]}', b'{"kvs":[{"key":"*"}]}', b'{"count":"x"}', b"3"],
)
def test_malformed_response_raises(body):
    with pytest.raises(KvError, match="RangeResponse") as caught:
        json_codec.decode(RangeResponse, body)
    assert caught.value.code is Code.INTERNAL


@given(
    st.builds(
        KeyValue,
        key=st.binary(max_size=20),
        create_revision=st.integers(-(2**63), 2**63 - 1),
        mod_revision=st.integers(0, 2**63 - 1),
        value=st.binary(max_size=20),
        lease=st.integers(-(2**63), 2**63 - 1),
    )
)
def test_messages_round_trip(pair):
    assert json_codec.decode(KeyValue, json_codec.encode(pair)) == pair
    as_strings = {
        name: str(value) if isinstance(value, int) else value
        for name, value in json_codec.to_object(pair).items()
    }
    assert json_codec.decode(KeyValue, msgspec.json.encode(as_strings)) == pair

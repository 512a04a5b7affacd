"""Instances get a token's verified claims as headers, which no caller can supply."""

import asyncio
import json
import re
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.routes.callers.authenticator import Authenticator
from kvstore.routes.callers.claim_headers import CLAIM_BYTES_MAX, CLAIM_HEADERS_MAX
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.parsing.route_parser import read_route
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.auth.consumers import KEY
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call
from tests.kvstore.gateway.support import gateway
from tests.kvstore.routes.callers.support import NOW, issuer, token

TENANT = b"x-consumer-claim-tenant"
CLAIMS = {"headers": {"Tenant": "org.id", "email": "email"}}


def bearer(**claims: Any) -> tuple[bytes, bytes]:
    return b"authorization", b"Bearer " + token(**claims)


def identify(*headers: tuple[bytes, bytes], consumer: object = None) -> Any:
    documents = [read_consumer("ada", json.dumps(consumer).encode())] if consumer else []
    authenticator = Authenticator(documents, [issuer(claims=CLAIMS)])
    return authenticator.identify(RequestHead(b"GET", b"/", headers), (), NOW)


def claims_in(request: Message) -> Fields:
    """Return the fields that a CGI server would take for claims."""
    fields = request.headers + request.trailers
    return [each for each in fields if re.match(rb"(?i)x[\W_]consumer[\W_]claim[\W_]", each[0])]


@pytest.mark.parametrize(
    ("claim", "value"),
    [
        ("acme", b"acme"),
        ("é, 5%\r\n", b"%C3%A9%2C%205%25%0D%0A"),
        (0, b"0"),
        (False, b"false"),
        (["a,b", 7], b"a%2Cb,7"),
        *((each, None) for each in (None, "", [], {"a": 1}, [["a"]])),
    ],
)
def test_values_are_encoded_like_the_consumer(claim: object, value: bytes | None) -> None:
    assert dict(identify(bearer(org={"id": claim})).fields).get(TENANT) == value


@pytest.mark.parametrize(
    ("flag", "is_sent"), [(True, True), (None, True), (False, False), ("false", False)]
)
def test_unverified_email_is_omitted(flag: object, is_sent: bool) -> None:
    consumer = identify(bearer(email="ada@a.test", email_verified=flag))
    assert (b"x-consumer-claim-email: ada@a.test\r\n" in consumer.lines) == is_sent


def test_consumer_with_a_document_has_claims_only_with_its_token() -> None:
    ada = {
        "keys": [{"sha256": hash_of_key(KEY)}],
        "tokens": [{"issuer": "staff", "subject": "ada"}],
    }
    key = b"x-api-key", KEY.encode()
    assert identify(key, consumer=ada).fields == ((b"x-consumer", b"ada"),)
    both = identify(key, bearer(org={"id": "a"}), consumer=ada)
    assert both.fields == ((b"x-consumer", b"ada"), (TENANT, b"a"))


def test_size_and_number_are_limited() -> None:
    longest = "a" * (CLAIM_BYTES_MAX - len(TENANT + b": \r\n"))
    assert identify(bearer(org={"id": longest})).claims
    assert "claim headers exceed" in identify(bearer(org={"id": longest + "a"})).detail
    most = {f"h{number}": "a" for number in range(CLAIM_HEADERS_MAX)}
    issuer(claims={"headers": most})
    with pytest.raises(ConfigError, match="at most"):
        issuer(claims={"headers": most | {"more": "a"}})


@pytest.mark.parametrize(
    "headers",
    ["a", {"a_b": "a"}, {"X-Tenant": "a"}, {"bin": "a"}, {"a": None}, {"a": "a", "A": "b"}],
)
def test_invalid_mapping_is_rejected(headers: object) -> None:
    with pytest.raises(ConfigError, match="line 1"):
        issuer(claims={"headers": headers})


@pytest.mark.parametrize(
    "fields",
    [
        b"service: a\nheaders: {%b: a}",
        b"targets: [{service: a, weight: 1, headers: {%b: a}}]",
        b"service: a\nsticky: header:%b",
        b"service: a\nrate_limit: {requests: 1, by: 'header:%b'}",
    ],
)
def test_route_that_reads_a_claim_header_stays_valid(fields: bytes) -> None:
    route = read_route("a", fields % TENANT + b"\nallow: {groups: [staff]}")
    assert route.policy.rules
    assert route.headers_read == {TENANT}


@pytest.mark.parametrize("name", [TENANT, b"x_consumer_claim_tenant"])
@pytest.mark.parametrize(
    ("fields", "values"),
    [
        (b"headers: {%b: forged}", [b"verified"]),
        (b"rewrite: {headers: {%b: fixed}}", [b"fixed"]),
        (b"rewrite: {headers: {%b: '{id}'}}", [b"{id}"]),
        (b"rewrite: {remove_headers: [%b]}", []),
        (b"rewrite: {remove_headers: [%b-2]}", [b"verified"]),
    ],
)
async def test_route_cannot_take_a_claim_from_the_caller(
    name: bytes, fields: bytes, values: list[bytes]
) -> None:
    instance = await RecordingInstance().start()
    route = read_route("a", b"service: web\npath: /{id}\n" + fields % name)
    async with gateway(instance) as front:
        front.registry.consumers = Authenticator((), [issuer(claims=CLAIMS)])
        front.proxy.table = front.proxy.table.with_routes({"a": route})
        headers = [bearer(org={"id": "verified"}), (name, b"forged")]
        await call(front, "http", Message(b"POST /forged", headers, b"body"))
    assert [value for _, value in claims_in(instance.requests[0])] == values


async def test_grpc_call_gets_claims_as_metadata() -> None:
    instance = await RecordingInstance("h2c").start()
    headers = [(b"content-type", b"application/grpc"), bearer(org={"id": "a"}), (TENANT, b"b")]
    async with gateway(instance, protocol="grpc") as front:
        front.registry.consumers = Authenticator((), [issuer(claims=CLAIMS)])
        await call(front, "h2c", Message(b"POST /a.B/C", headers, bytes(5)))
    assert claims_in(instance.requests[0]) == [(TENANT, b"a")]


@st.composite
def forged_fields(draw: st.DrawFn) -> tuple[bytes, bytes]:
    name = "x-consumer-claim-" + draw(st.sampled_from(["tenant", "email", "other", ""]))
    choices = ["-_.!#$%&'*+^`|~" if each == "-" else each + each.upper() for each in name]
    return "".join(draw(st.sampled_from(each)) for each in choices).encode(), b"forged"


@settings(max_examples=30)
@pytest.mark.parametrize("protocol", ["http", "h2c"])
@given(
    forged=st.lists(forged_fields(), min_size=1, max_size=2),
    tenants=st.lists(st.sampled_from(["a", "b", "anonymous", "expired"]), min_size=2, max_size=3),
    has_issuer=st.booleans(),
)
def test_instance_sees_exactly_the_claims_of_the_requests_own_token(
    protocol: str, forged: Fields, tenants: list[str], has_issuer: bool
) -> None:
    credentials = {each: [bearer(org={"id": each})] for each in "ab"}
    credentials |= {"anonymous": [], "expired": [bearer(org={"id": "a"}, exp=1)]}

    async def check() -> None:
        instance = await RecordingInstance().start()
        async with gateway(instance) as front:
            if has_issuer:
                front.registry.consumers = Authenticator((), [issuer(claims=CLAIMS)])
            # Heads repeat with the same path and with others, so they share parsed headers.
            for number, tenant in enumerate(tenants * 2):
                headers = [*forged, *credentials[tenant], (b"connection", TENANT)]
                request = Message(b"POST /%d" % (number % 2), headers, b"body", forged)
                assert (await call(front, protocol, request)).start == b"200"
                is_verified = has_issuer and tenant in ("a", "b")
                expected = [(TENANT, tenant.encode())] if is_verified else []
                assert claims_in(instance.requests[number]) == expected

    asyncio.run(check())

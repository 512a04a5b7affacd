"""Instances get a token's verified claims as headers, which no caller can supply."""

import asyncio
import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.routes.callers.authenticator import Authenticator
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call
from tests.kvstore.gateway.support import gateway
from tests.kvstore.routes.callers.claims import CLAIMS, TENANT, bearer
from tests.kvstore.routes.callers.support import issuer


def claims_in(request: Message) -> Fields:
    """Return the fields that a CGI server would take for claims."""
    fields = request.headers + request.trailers
    return [each for each in fields if re.match(rb"(?i)x[\W_]consumer[\W_]claim[\W_]", each[0])]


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

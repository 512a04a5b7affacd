"""The mapping of a token's claims to headers, and its limits."""

import json
from typing import Any

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.routes.callers.authenticator import Authenticator
from kvstore.routes.callers.claim_headers import CLAIM_BYTES_MAX, CLAIM_HEADERS_MAX
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.parsing.route_parser import read_route
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.callers.claims import CLAIMS, TENANT, bearer
from tests.kvstore.routes.callers.support import KEY, NOW, issuer


def identify(*headers: tuple[bytes, bytes], consumer: object = None) -> Any:
    documents = [read_consumer("ada", json.dumps(consumer).encode())] if consumer else []
    authenticator = Authenticator(documents, [issuer(claims=CLAIMS)])
    return authenticator.identify(RequestHead(b"GET", b"/", headers), (), NOW)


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

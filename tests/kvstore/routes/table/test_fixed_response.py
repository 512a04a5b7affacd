"""A route with ``respond`` sends its own response, and no client chooses where it redirects."""

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.dry_run import build_request_head
from kvstore.routes.errors import GatewayError
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.routes.table.support import named_table, status_of, table_of

REDIRECT = "{host: a.test, path: '/old/{id}/*', respond: {status: 308, headers: {location: '%s'}}}"


@pytest.mark.parametrize(
    ("location", "target", "expected"),
    [
        ("/new", "/old/7?a=b", "/new"),
        ("https://b.test/{id}/*", "/old/7/x/y/?a=b", "https://b.test/7/x/y/?a=b"),
        ("/*", "/old/7", "/"),
        ("/*", "/old/7//evil.test", "/evil.test"),
        ("/*", "/old/7/\\evil.test", "/%5Cevil.test"),
        ("/{id}", "/old/%2Fevil.test", "/%2Fevil.test"),
        ("/{id}", "/old/a%0D%0Ab:c", "/a%0D%0Ab:c"),
        ("/find?q={id}&n=1", "/old/a&admin=1+2", "/find?q=a%26admin%3D1%2B2&n=1"),
    ],
)
def test_parameters_stay_text(location: str, target: str, expected: str) -> None:
    head = build_request_head("GET", f"http://a.test{target}", ())
    response = table_of(old=REDIRECT % location).decide(head, 0)
    assert isinstance(response, GatewayError)
    assert response.foreign is not None
    assert f"\r\nlocation: {expected}\r\n".encode() in response.foreign[0]


@pytest.mark.parametrize(
    ("document", "problem"),
    [
        *(
            (REDIRECT % location, "must not choose the host")
            for location in (
                *("{id}", "//{id}", "/\\{id}", "https://{id}.test/", "https://b.test{id}"),
                *("https:/{id}", "https://*", "//*", "x{id}"),
            )
        ),
        (REDIRECT % "/{name}", "has no {name}"),
        (REDIRECT % "/a?b=/*", "must end the path"),
        (REDIRECT % "/a b", "percent-encode"),
        ("{path: /a, respond: {status: 301, headers: {location: /*}}}", "'/a' does not"),
        ("{path: /a, respond: {status: 301}}", "needs a location"),
        ("{path: /a, respond: {body: x}}", "expected a status"),
        ("{path: /a, respond: {status: 101}}", "from 200 to 599"),
        ("{path: /a, respond: {status: 204, body: x}}", "has no body"),
        ("{path: /a, respond: {status: 200, headers: {content-length: 1}}}", "managed"),
        ("{path: /a, respond: 503}", "expected a mapping such as"),
        ("{by_name: true, respond: {status: 503}}", "by_name: it needs a service"),
        ("{path: /a, service: a, allow: {addresses: [office]}}", "expected an IP address"),
        ("{path: /a, service: a, allow: {addresses: [10.1.2.3/8]}}", "write 10.0.0.0/8 or"),
    ],
)
def test_invalid_field_is_rejected(document: str, problem: str) -> None:
    with pytest.raises(ConfigError) as caught:
        read_route("a", document.encode())
    assert problem in str(caught.value)


def test_allow_beside_a_service_stays_a_rule() -> None:
    table = named_table("staff-maintenance other")
    for host in ("a.test", "b.test"):
        head = build_request_head("GET", f"http://{host}/", ())
        assert as_text(explain(table, head)).startswith("401")
    assert status_of(table, "GET http://a.test/") == 503
    assert status_of(table, "GET http://web/") == 403


def test_response_without_a_host_takes_no_call_by_name() -> None:
    table = table_of(rest="{path: /*, respond: {status: 410}}")
    assert status_of(table, "GET http://a.test/") == 410
    assert status_of(table, "GET http://web.internal/") == 200

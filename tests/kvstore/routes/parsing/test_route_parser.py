"""Parsing of route documents, and its error messages."""

import codecs
import re
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.routes.parsing.route_parser import changed_routes, read_route
from kvstore.routes.table.policy import (
    IDEMPOTENT_METHODS,
    RateLimit,
    RetryPolicy,
    Rules,
    Timeouts,
)
from kvstore.routes.table.routes import GatewayRoute, RouteTarget

FULL = """\
host: [shop.example.com, '*.Example.org']
path: /users/{id}/*
methods: [get, POST]
headers:
  X-Tenant: no
targets:
- service: shop
  version: 1.10
  weight: 95
- service: shop
  version: 1.2
  weight: 5
  headers: {x-canary: 1}
sticky: cookie:session
encoded_slashes: keep
rewrite:
  path: /v1/{id}/*
  host: shop.internal:8080
  headers: {x-from: edge}
  remove_headers: x-debug
timeouts: {connect: 500ms, response: 1m30s, total: 1h}
retry: {times: 2, methods: [POST]}
rate_limit: {requests: 100, per: 1m, by: header:X-Tenant}
body_limit: 10MiB
buffer: true
allow: {consumers: ada, groups: [no, 007]}
"""


def test_every_field_is_parsed() -> None:
    route = read_route("r", FULL.encode())
    conditions, policy = route.conditions, route.policy
    assert policy.buffer is True
    assert conditions.hosts == (b"shop.example.com", b"*.example.org")
    assert conditions.methods == {b"GET", b"HEAD", b"POST"}
    # Scalars that YAML would read as booleans or numbers stay strings.
    assert conditions.headers == ((b"x-tenant", b"no"),)
    assert route.targets == (
        RouteTarget("shop", "1.10", 95),
        RouteTarget("shop", "1.2", 5, ((b"x-canary", b"1"),)),
    )
    assert route.keeps_slashes
    assert route.rewrite is not None
    assert route.rewrite.path(b"/users/7/a/b/") == b"/v1/7/a/b/"
    assert route.rewrite.path(b"/users/7") == b"/v1/7"
    assert (policy.host, policy.headers) == (b"shop.internal:8080", b"x-from: edge\r\n")
    assert policy.without == {b"x-from", b"x-debug"}
    assert policy.timeouts == Timeouts(0.5, 90.0, 60.0, 3600.0)
    assert policy.retry == RetryPolicy(2, frozenset({b"POST"}))
    assert policy.rate_limit == RateLimit(100, 60.0, 100, "header:x-tenant")
    assert policy.body_bytes_max == 10 << 20
    assert policy.rules == Rules(frozenset({"ada"}), frozenset({"no", "007"}))


def test_only_the_service_is_required() -> None:
    route = read_route("r", b"service: shop")
    assert route == GatewayRoute("r", route.conditions, (RouteTarget("shop"),))
    assert route.conditions.path.matches([b"a", b"b"])
    assert route.policy.retry.methods == IDEMPOTENT_METHODS


@pytest.mark.parametrize(
    "data",
    [
        codecs.BOM_UTF8 + FULL.encode(),
        FULL.encode("utf-16"),
        FULL.replace("\n", "\r\n").encode(),
        b"---\n" + FULL.encode() + b"...\n",
    ],
)
def test_common_file_encodings_are_accepted(data: bytes) -> None:
    assert read_route("r", data) == read_route("r", FULL.encode())


def test_sticky_header_names_are_case_insensitive_but_cookie_names_are_not() -> None:
    for value, expected in (("header:X-User", "header:x-user"), ("cookie:SID", "cookie:SID")):
        assert read_route("r", f"service: shop\nsticky: {value}".encode()).sticky == expected


def test_durations_accept_days() -> None:
    document = (
        "service: shop\ntimeouts: {connect: X, response: X, idle: X, total: X}\n"
        "rate_limit: {requests: 5, per: X}"
    )
    days, hours = (read_route("r", document.replace("X", it).encode()) for it in ("1d", "24h"))
    assert days == hours
    assert days.policy.timeouts == Timeouts(86400, 86400, 86400, 86400)


def test_json_is_accepted() -> None:
    data = b'{\n\t"path": "/a\\u00e9",\n\t"service": "shop",\n\t"methods": ["GET"]\n}'
    assert read_route("r", data).conditions.path.parts == (b"a%C3%A9",)


@pytest.mark.parametrize(
    ("alias", "current"),
    [
        ("timeouts: {answer: 5s}", "timeouts: {response: 5s}"),
        ("encoded_slashes: refuse", "encoded_slashes: reject"),
    ],
)
def test_former_spellings_are_aliases(alias: str, current: str) -> None:
    old, new = (read_route("r", f"service: shop\n{line}".encode()) for line in (alias, current))
    assert old == new


def test_misspelled_field_gets_a_suggestion() -> None:
    with pytest.raises(ConfigError) as caught:
        read_route("r", b"servce: shop", "r.yaml")
    assert str(caught.value) == 'r.yaml, line 1: unknown field "servce"; did you mean "service"?'


@pytest.mark.parametrize(
    ("document", "line", "message"),
    [
        ("", 1, "name: value"),
        ("- service: shop", 1, "name: value"),
        ("path: /a", 1, "one of service and targets"),
        ("service: shop\ntargets: [{service: web}]", 1, "exactly one"),
        ("service: shop\npaht: /a", 2, "path"),
        ("service: shop\nservice: web", 2, "duplicate field"),
        ("service: [a, b]", 1, "a string, not a list"),
        ("service: a/b", 1, "without '/'"),
        ('{"service": "\\ud800"}', 1, "a service name"),
        ('{"service": "a", "path": "/\\ud800"}', 1, "path"),
        ("service: {a: b}", 1, "expected a non-empty string"),
        (
            "service: shop\n\tpath: /a",
            2,
            "use spaces instead of tabs (column 1)",
        ),
        ("service: &a shop\nsticky: *a", 2, "alias"),
        ("service: shop\n<<: {path: /a}", 2, 'unknown field "<<"'),
        ("service: shop\nhost: a:80", 2, "must not include a port"),
        ("service: shop\nhost: a b", 2, "*.example.com"),
        ("service: shop\nhost: a.*.b", 2, "*.example.com"),
        ("service: shop\nhost: café", 2, "xn--"),
        ("service: shop\npath: a", 2, "must begin with /"),
        ("service: shop\npath: /a/", 2, "use /a/* to match a prefix, or /a"),
        ("service: shop\npath: /a//b", 2, "remove the extra /"),
        ("service: shop\npath: /a*", 2, "* must be the last segment"),
        ("service: shop\npath: '/{a}.json'", 2, "must be a whole segment"),
        ("service: shop\npath: '/{a}/{a}'", 2, "duplicate path parameter"),
        ("service: shop\npath: /a/../b", 2, "/.."),
        ("service: shop\npath: /a/./b", 2, "must not contain"),
        (
            "service: shop\npath: /a%2Fb\nencoded_slashes: reject",
            2,
            "requires encoded_slashes: keep",
        ),
        (
            "service: shop\nrewrite: {path: /a%2Fb}\nencoded_slashes: reject",
            2,
            "requires encoded_slashes: keep",
        ),
        ("service: shop\nencoded_slashes: yes", 2, "expected keep or reject"),
        ("service: shop\npath: /a?b", 2, "unescaped ?"),
        ("service: shop\nmethods: GTE", 2, 'did you mean "GET"?'),
        ("service: shop\nheaders: {host: a}", 2, "top-level host field"),
        ("service: shop\nheaders: {x-consumer: ada}", 2, "use allow"),
        ("service: shop\nheaders:\n  x-a: 1\n  X-A: 2", 4, "duplicate header"),
        ("service: shop\nheaders:\n  x-a:", 3, "expected a value"),
        ("service: shop\nheaders:\n  x a: 1", 3, "invalid header name"),
        ("service: shop\nheaders: x-a", 2, "name: value"),
        ("targets:\n- service: a\n  weight: 5%", 3, "an integer"),
        ("targets:\n- service: a\n  weight: 0", 1, "weight above 0"),
        ("targets:\n- weight: 1", 2, "a service name"),
        ("targets:\n- service: a\n- service: a\n  version: 2", 4, "a different version"),
        ("service: shop\nsticky: session", 2, "cookie:NAME"),
        ("service: shop\nsticky: cookie:a=b", 2, "cookie:NAME"),
        ("service: shop\nsticky: 'header:'", 2, "cookie:NAME"),
        ("service: shop\nrewrite: /v1", 2, "name: value"),
        ("service: shop\npath: /a\nrewrite: {path: /v1/*}", 3, "does not"),
        ("service: shop\nrewrite: {path: '/{id}'}", 2, "has no {id}"),
        ("service: shop\nrewrite: {headers: {content-length: 1}}", 2, "managed by the gateway"),
        ("service: shop\nrewrite: {headers: {x-a: 1}, remove_headers: x-a}", 2, "set and removed"),
        ("service: shop\nrewrite: {host: 'a b'}", 2, "a host name"),
        ("service: shop\ntimeouts: {connect: 5}", 2, "needs a unit"),
        ("service: shop\ntimeouts: {connect: 0}", 2, "above 0"),
        ("service: shop\ntimeouts: {conect: 5s}", 2, "connect"),
        ("service: shop\ntimeouts: {x: 5s}", 2, "expected connect, response, idle, total"),
        ("service: shop\ntimeouts: {answer: 5s, response: 5s}", 2, "specify only one"),
        ("service: shop\ntimeouts: {answer: 5}", 2, "answer: expected a duration"),
        ("service: shop\nretry: {times: 100}", 2, "from 0 to 10"),
        ("service: shop\nrate_limit: {per: 1s}", 2, "number of requests"),
        ("service: shop\nrate_limit: {requests: 1, by: ip}", 2, "address"),
        ("service: shop\nbody_limit: 10M", 2, "10MiB"),
        ("service: shop\nbody_limit: 0", 2, "10MiB"),
        ("service: shop\nallow: {}", 2, "remove the field"),
        ("service: shop\nallow: []", 2, "remove the field"),
        ("service: shop\nallow: {groups: []}", 2, "remove the field"),
        ("service: shop\nallow: [{groups: a}, {groups: b}]", 2, "not a list"),
        ("service: shop\nhost: []", 2, "remove the field"),
        ("service: shop\nretry: {methods: [GTE]}", 2, 'did you mean "GET"?'),
        ("service: shop\nallow:", 2, "remove the field"),
        ("targets:\n- service: shop\n  version:", 3, "remove the field"),
        ("service: shop\ntimeouts: {total: }", 2, "remove the field"),
        ("service: shop\nhost: *.example.com", 2, "needs quotes"),
        ("service: shop\nallow: {consumers: *}", 2, "needs quotes"),
    ],
)
def test_invalid_route_error_has_the_line_and_a_hint(
    document: str, line: int, message: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        read_route("r", document.encode(), "r.yaml")
    assert str(caught.value).startswith(f"r.yaml, line {line}")
    assert message in str(caught.value)


def test_document_size_is_bounded() -> None:
    for document in (b"a" * 100_000, b"- " * 2_000, b"service: shop\npath: " + b"/a" * 65):
        with pytest.raises(ConfigError):
            read_route("r", document)


_TOKENS = (
    *("path", "service", "host", "headers", "allow", "targets", "a", "1", "/*"),
    *(": ", "\n", "  ", "- ", "{", "}", "[", "]", "'", "#", "&a", "*a", "!!int", "|", "? "),
)


@given(st.lists(st.sampled_from(_TOKENS), max_size=20))
def test_arbitrary_documents_parse_or_raise_config_error(parts: list[str]) -> None:
    with suppress(ConfigError):
        assert read_route("r", "".join(parts).encode()).targets


def test_invalid_routes_are_reported_and_omitted_from_updates() -> None:
    changes = {
        b"gateway/routes/good": b"service: a",
        b"gateway/routes/gone": None,
        b"gateway/routes/wrong": b"service:",
        b"gateway/routes/wro/ng": b"service: a",
        b"gateway/routes/\xff": b"service: a",
        b"gateway/consumers/ada": b"groups: a",
    }
    routes, problems = changed_routes(changes)
    assert list(routes) == ["good", "gone"]
    assert routes["gone"] is None
    assert ["line 1" in problems[0], len(problems)] == [True, 3]


def test_documented_examples_are_valid_routes() -> None:
    page = (Path(__file__).parents[4] / "docs/gateway/routes.md").read_text("utf-8")
    examples = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    assert len(examples) >= 3
    for example in examples:
        read_route("example", example.encode())


@pytest.mark.parametrize("field", ["timeouts", "retry", "rate_limit", "allow", "cors"])
def test_scalar_in_place_of_a_section_gets_a_valid_example(field):
    with pytest.raises(ConfigError, match="expected a mapping such as") as raised:
        read_route("r", f"service: shop\n{field}: 10/s".encode())
    example = str(raised.value).partition("such as ")[2]
    read_route("r", f"service: shop\n{field}: {example}".encode())

"""An invalid route without a valid version blocks the requests that it might have protected."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.dry_run import build_request_head, build_table
from kvstore.routes.explain import explain
from kvstore.routes.parsing.document_types import validation_error
from kvstore.routes.parsing.invalid_routes import PATHS_MAX, scan_route
from kvstore.routes.sections import lenient_text

KEY = b"gateway/routes/admin"
VALID = {
    b"services/web/1": b"10.0.0.7:80",
    b"services/other/1": b"10.0.0.8:80",
    b"gateway/routes/shop": b"host: shop.test\nservice: web\nencoded_slashes: keep",
    b"gateway/routes/public": b"host: shop.test\npath: /admin/public/*\nservice: web",
    b"gateway/routes/blog": b"host: blog.test\nservice: web",
}
URLS = {
    "admin": "http://shop.test/admin/users",
    "escaped": "http://shop.test/admin%2Fusers",
    "public": "http://shop.test/admin/public/logo",
    "shop": "http://shop.test/cart",
    "blog admin": "http://blog.test/admin/users",
    "blog": "http://blog.test/",
    "web by name": "http://web/",
    "other by name": "http://other/",
}
ADMIN = {"admin", "escaped", "web by name"}
YAML = "host: shop.test\npath: /admin/*\nservice: web\n"
JSON = '{"host": "shop.test", "path": "/admin/*", "service": "web", "allow": {"groups": ["a"]}}'


def blocked(document: str | bytes) -> set[str]:
    """Return the requests that get a 503, and check that ``explain`` agrees."""
    data = document.encode() if isinstance(document, str) else document
    assert validation_error(KEY, data)
    table = build_table(VALID | {KEY: data})
    names = set()
    for name, url in URLS.items():
        explanation = explain(table, build_request_head("GET", url, ()))
        if explanation.refusal is not None:
            assert (explanation.refusal.status, explanation.route) == (503, "")
            assert "route admin" in explanation.refusal.title + explanation.refusal.detail
            names.add(name)
    return names


@pytest.mark.parametrize(
    "document",
    [
        YAML + "allow: {group: [staff]}",
        YAML + "allow: {groups: [staff",
        YAML + "\tallow: x",
        YAML + "methods: [GTE]",
        YAML + 'headers: {"\\ud800": a}',
        YAML + "# path: /cart\nallow:",
        YAML + "rewrite:\n  host: blog.test\n  path: /cart/*\nallow:",
        (YAML + "allow:").replace("\n", "\r\n"),
        (YAML + "allow:").encode("utf-16"),
        YAML.encode("utf-16-le"),
        YAML.encode() + b"# caf\xe9",
        YAML + "#" * 70_000,
        YAML.replace("host", "hots"),
        YAML.replace("host", "Hostname"),
        YAML.replace("path", "paht"),
        YAML + "health: /healthz",
        "health:\n  path: /healthz\n" + YAML,
        YAML.replace("path:", "path"),
        YAML.replace("path", "  path"),
        YAML.replace(": ", " = "),
        YAML.replace("shop.test", "SHOP.test:8080"),
        YAML.replace("shop.test", "https://shop.test/"),
        YAML.replace("/admin/*", "[/admin/*, /staff/*]"),
        "host:\n- a.test\n- shop.test\npath: >-\n  /admin/*\nservce: web",
        "rewrite: {path: /cart/*\n" + YAML,
        JSON[:-3],
        JSON.replace(",", ""),
        JSON.replace('*"', "*"),
        JSON.replace("/", "\\/").replace("shop", "\\u0073hop")[:-1],
        JSON.replace('"path"', '"rewrite": {"path": "/cart/*"}, "path"')[:-1],
    ],
    ids=lambda document: ascii(document)[-50:],
)
def test_readable_host_and_path_are_blocked(document: str | bytes) -> None:
    text = lenient_text(document.encode() if isinstance(document, str) else document)
    # Its allow is also a rule for the paths that it forwards to, which a rewrite hides.
    protected = set(URLS) - {"other by name"} if "rewrite" in text else {"blog admin", "public"}
    assert blocked(document) == ADMIN | (protected if "allow" in text else set())


@pytest.mark.parametrize("path", ["/admin/", "admin/*", "/admin/**", "/admin/*/edit", "//admin"])
def test_partly_readable_path_blocks_everything_below_it(path: str) -> None:
    assert blocked(YAML.replace("/admin/*", path)) == ADMIN | {"public"}


@pytest.mark.parametrize(
    "path",
    [
        "",
        "/admin*",
        "^/admin/.*",
        "\u201c/admin/*\u201d",
        "shop.test/admin/*",
        "https://shop.test/admin/*",
        " ".join(f"/{number}" for number in range(PATHS_MAX + 1)) + "/",
    ],
)
def test_unreadable_path_blocks_the_whole_host(path: str) -> None:
    assert blocked(YAML.replace("/admin/*", path)) == ADMIN | {"public", "shop"}


@pytest.mark.parametrize(
    "field",
    [
        "health: /healthz",
        "location: /admin/*",
        "path_rewrite: /v1",
        "health: {path: /healthz}",
        "health:\n  interval: 5s\n  path: /healthz",
        "checks:\n- path: /healthz",
        "description: probes use the path /healthz",
        "cors: {origins: [/app]}",
    ],
)
def test_path_of_another_field_does_not_narrow_a_host_route(field: str) -> None:
    route = "host: shop.test\nservice: web"
    assert blocked(f"{route}\n{field}") == ADMIN | {"shop"}
    assert blocked(f"{field}\n{route}") == ADMIN | {"shop"}


@pytest.mark.parametrize("indent", [None, 2])
def test_nested_path_in_json_does_not_narrow_a_host_route(indent: int | None) -> None:
    route = {"host": "shop.test", "health": {"path": "/healthz"}, "service": "web"}
    assert blocked(json.dumps(route, indent=indent)) == ADMIN | {"shop"}
    assert blocked(json.dumps(route | {"path": "/admin/*"}, indent=indent)) == ADMIN


@pytest.mark.parametrize("field", ["upstream: {host: backend}", "host_header: backend"])
def test_host_of_another_field_does_not_narrow_a_path_route(field: str) -> None:
    document = f"path: /admin/*\nservice: web\n{field}".encode()
    table = build_table({KEY: document, b"gateway/routes/all": b"service: other"} | VALID)
    refusal = explain(table, build_request_head("GET", "http://any.test/admin/users", ())).refusal
    assert refusal is not None
    assert refusal.title == "The route admin is invalid"


@pytest.mark.parametrize("host", ["host: shop.*", "host:", "domain: shop.test", "x: y"])
def test_unreadable_host_blocks_the_path_on_every_host(host: str) -> None:
    assert blocked(YAML.replace("host: shop.test", host)) == ADMIN | {"blog admin"}


@pytest.mark.parametrize(
    ("document", "expected"),
    [
        ("host: shop.test\nservce: web", ADMIN | {"shop"}),
        ("host: *.test\nservice: web", {"web by name"}),
        ("path: /*\nservce: web", {"web by name", "other by name"}),
        ("servce: web", {"web by name"}),
        ("", set()),
    ],
)
def test_more_specific_valid_routes_keep_working(document: str, expected: set[str]) -> None:
    assert blocked(document) == expected


def test_fixing_or_deleting_the_route_unblocks_its_requests() -> None:
    table = build_table(VALID | {KEY: YAML.encode() + b"allow:"}).with_routes({"admin": None})
    assert explain(table, build_request_head("GET", URLS["admin"], ())).route == "shop"


FRAGMENTS = ["host", "path", "rewrite", "\\ud800", "\\u0000", "/a", "..", *":/*{}[]\"'%;#\n é"]


@given(st.lists(st.sampled_from(FRAGMENTS)).map("".join).map(str.encode) | st.binary())
def test_any_document_can_be_scanned(data: bytes) -> None:
    assert len(scan_route(data).scopes) <= 2 * PATHS_MAX + 1

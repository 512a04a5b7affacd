"""A route with ``by_name`` applies to its service's calls by name, and to nothing else."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore.errors import ConfigError
from kvstore.routes.dry_run import build_request_head, describe_routes
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.plan import plan_lines
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.availability import timeout_error
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.routes.table.support import ALLOW, status_of, table_of

CALLS = "service: web\nby_name: true\n"
ADMIN = f"path: /admin/*\nservice: web\n{ALLOW}"
OTHERS = {
    "admin": ADMIN,
    "all": "service: shop",
    "host": "host: web\nservice: web",
    "prefix": "path: /web/a/*\nservice: shop",
    "site": "host: site.test\nservice: web",
    "typo": "servce: web",
}
each_form = pytest.mark.parametrize(
    "url", ["http://web/a", "http://WEB.internal:80/a", "http://gateway/web/a"]
)


def decide(table: RoutingTable, url: str, draw: float = 0) -> Decision:
    decision = table.decide(build_request_head("GET", url, ()), draw)
    assert isinstance(decision, Decision)
    return decision


@given(
    st.sets(st.sampled_from(list(OTHERS)), max_size=2),
    st.sampled_from(["web", "web.internal", "shop", "gone.internal", "site.test", "gateway"]),
    st.lists(st.sampled_from(["web", "shop", "admin", "Admin", "a", "a%2Fb", "web;x"]), max_size=3),
)
def test_open_route_changes_only_the_settings_of_calls_that_were_served_by_name(
    others: set[str], host: str, parts: list[str]
) -> None:
    route = read_route("calls", f"{CALLS}buffer: true".encode())
    before = table_of(**{name: OTHERS[name] for name in others})
    after = before.with_routes({"calls": route})
    head = build_request_head("GET", f"http://{host}/{'/'.join(parts)}", ())
    for is_public in (False, True):
        expected = before.decide(head, 0, is_public=is_public)
        if isinstance(expected, Decision):
            if (expected.route, expected.service) == ("", "web"):
                expected = replace(expected, route="calls", policy=route.policy)
            assert explain(after, head, is_public=is_public).route == expected.route
        assert after.decide(head, 0, is_public=is_public) == expected


@each_form
def test_only_its_own_allow_opens_a_closed_service(url: str) -> None:
    closed = table_of(admin=ADMIN, calls=CALLS)
    assert status_of(closed, f"GET {url}") == 403
    assert "needs its own allow" in as_text(explain(closed, build_request_head("GET", url, ())))
    assert status_of(table_of(a=CALLS, b=CALLS + ALLOW), f"GET {url}") == 403
    table = table_of(admin=ADMIN, calls=CALLS + ALLOW)
    assert decide(table, url).policy is table.routes.by_name["calls"].policy
    assert status_of(table, f"GET {url}", is_public=True) == 404
    assert status_of(table_of(calls=CALLS + ALLOW, typo="servce: web"), f"GET {url}") == 503


@each_form
def test_versions_get_their_weights(url: str) -> None:
    targets = "[{service: web, version: a, weight: 3}, {service: web, version: b}]"
    table = table_of(calls=f"by_name: true\ntargets: {targets}").with_instances(
        {
            f"services/web/{it}".encode(): ServiceInstance("web", it, "a:1", version=it)
            for it in "ab"
        }
    )
    decisions = [decide(table, url, draw / 4) for draw in range(4)]
    assert [each.instances[0].name for each in decisions] == list("aaab")
    assert not decisions[0].is_reusable


@each_form
def test_preflight_needs_no_credentials(url: str) -> None:
    table = table_of(calls=f"{CALLS}{ALLOW}\ncors: {{origins: ['https://a.test']}}")
    headers = "Origin: https://a.test", "Access-Control-Request-Method: PUT"
    assert status_of(table, f"OPTIONS {url}", *headers) == 204


@each_form
def test_route_that_the_timeout_and_explain_suggest_works(url: str) -> None:
    document = timeout_error("web", "").detail.partition("such as ")[2].removesuffix(".")
    assert document in as_text(explain(table_of(), build_request_head("GET", url, ())))
    decision = decide(table_of(calls=document), url)
    assert (decision.policy.timeouts.response, decision.target) == (120, b"/a")
    assert "timeouts of route calls" in timeout_error("web", decision.route).detail


@pytest.mark.parametrize(
    "document",
    [
        *(CALLS + each for each in ("host: a", "path: /a", "methods: GET", "headers: {a: b}")),
        *(CALLS + each for each in ("rewrite: {path: /a}", "encoded_slashes: keep")),
        "by_name: true\ntargets: [{service: web}, {service: shop}]",
        "service: web\nby_name: false",
    ],
)
def test_contradictory_fields_are_rejected(document: str) -> None:
    with pytest.raises(ConfigError, match="by_name"):
        read_route("calls", document.encode())


def test_route_list_marks_it() -> None:
    assert describe_routes({b"gateway/routes/calls": CALLS.encode()})[0]["by_name"]


@pytest.mark.parametrize(
    ("fields", "is_public"),
    [
        ("path: /web/*", True),
        (ALLOW, True),
        ("host: [web, site.test]", True),
        ("host: [web, web.internal, '*.internal']", False),
        ("by_name: true", False),
    ],
)
def test_only_the_first_public_route_of_a_service_is_noted(fields: str, is_public: bool) -> None:
    change = {"new": read_route("new", f"service: web\n{fields}".encode())}
    first = plan_lines(RouteChange(table_of(new=CALLS, all=OTHERS["all"]), change))
    assert "".join(first).count("makes service web public") == is_public
    assert "public" not in "".join(plan_lines(RouteChange(table_of(site=OTHERS["site"]), change)))


@pytest.mark.parametrize("service", ["cart", "Cart", "cart.v2"])
@pytest.mark.parametrize("start", ["{}", "{}.internal", "gateway/{}"])
def test_service_without_instances_keeps_its_name(service: str, start: str) -> None:
    table = table_of(calls=f"service: {service}\nby_name: true")
    url = f"http://{start.format(service)}/web/7"
    assert status_of(table, f"DELETE {url}") == 503
    assert explain(table, build_request_head("DELETE", url, ())).route == "calls"


def test_invalid_route_keeps_the_name_too() -> None:
    table = table_of(calls="servce: cart\nby_name: true")
    assert status_of(table, "DELETE http://cart/web/7") == 503
    assert status_of(table, "DELETE http://gateway/web/7") == 200

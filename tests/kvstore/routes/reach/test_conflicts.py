"""Warnings about routes that never apply."""

import pytest

from kvstore.routes.dry_run import build_request_head, describe_routes
from kvstore.routes.explain import explain
from kvstore.routes.reach import conflicts
from tests.kvstore.routes.table.support import ALLOW, table_of

NEVER = "route b can never apply"


def messages(**fields: str) -> list[str]:
    table = table_of(**{name: f"{{service: web, {text}}}" for name, text in fields.items()})
    assert not table.invalid
    return [each.message for each in conflicts.route_conflicts(table)]


@pytest.mark.parametrize(
    ("a", "b"),
    [
        (f"host: a.test, {ALLOW}", "by_name: true"),
        ("by_name: true", "by_name: true"),
        ("path: /*", "by_name: true"),
        ("host: [a.test, b.test]", "host: b.test"),
        ("path: '/{x}', methods: [GET, PUT]", "path: '/{y}', methods: PUT"),
        ("headers: {x: '*'}", "headers: {x: y}"),
    ],
)
def test_conflict_names_both_routes(a: str, b: str) -> None:
    (message,) = messages(a=a, b=b)
    assert message.startswith(NEVER)
    assert "route a" in message


@pytest.mark.parametrize(
    ("a", "b"),
    [
        (f"path: /admin/*, {ALLOW}", "path: /*"),
        (f"host: web, path: /admin/*, {ALLOW}", f"by_name: true, {ALLOW}"),
        (f"by_name: true, {ALLOW}", "host: site.test, allow: {groups: [customers]}"),
        (f"methods: PUT, {ALLOW}", "methods: GET"),
        ("host: [web, web.internal]", "by_name: true"),
        ("host: a.test", "host: [a.test, b.test]"),
        ("headers: {x: y}", "headers: {x: '*'}"),
    ],
)
def test_routes_that_work_together_have_no_conflict(a: str, b: str) -> None:
    assert messages(a=a, b=b) == []


def test_several_routes_shadow_another_only_if_they_cover_every_depth() -> None:
    assert messages(a="path: /", b="path: /*", c="path: '/{x}'") == []
    assert "go to routes a, c" in messages(a="path: /", b="path: /*", c="path: '/{x}/*'")[0]


def test_many_conflicts_are_summarized() -> None:
    table = table_of(**{f"r{n:02}": "service: web" for n in range(conflicts.CONFLICTS_MAX + 3)})
    *details, summary = conflicts.unused_messages(conflicts.route_conflicts(table))
    assert len(details) == conflicts.CONFLICTS_MAX
    assert summary.startswith("likewise, routes r21, r22 can never apply")


def test_explain_and_the_route_list_give_the_same_warning() -> None:
    routes = {"a": f"service: web\nhost: a.test\n{ALLOW}", "b": "service: web\nby_name: true"}
    a, b = describe_routes({f"gateway/routes/{it}".encode(): routes[it].encode() for it in routes})
    assert "warnings" not in a
    explanation = explain(table_of(**routes), build_request_head("GET", "http://web/", ()))
    assert list(explanation.warnings) == b["warnings"]

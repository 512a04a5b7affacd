"""Tests for the conversion between a route and the console's form."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore.member.console.route_form import (
    EditedRoute,
    RouteForm,
    StoredRoute,
    form_of,
    with_form,
)
from kvstore.routes.parsing.route_parser import read_route

ROUTE = """\
# The cart
host:
  - a.test
  - b.test

# Keep the service's own URLs.
map_urls: false
service: cart  # not the staging one
allow:
  groups: [staff]
  addresses: [10.0.0.0/8]
timeouts: {response: 5s}
"""


def edited(document: str, **fields: Any) -> str:
    form = form_of(StoredRoute(document.encode()))["form"]
    assert isinstance(form, RouteForm)
    result = with_form(EditedRoute(replace(form, **fields), document.encode()))["document"]
    read_route("cart", result.encode())
    return result


def test_form_names_the_fields_that_it_does_not_show() -> None:
    assert form_of(StoredRoute(ROUTE.encode())) == {
        "form": RouteForm("cart", ["a.test", "b.test"], groups=["staff"]),
        "other": ["map_urls", "timeouts", "allow.addresses"],
    }


def test_edit_keeps_other_fields_and_comments() -> None:
    assert edited(ROUTE) == ROUTE
    expected = ROUTE.replace("host:\n  - a.test\n  - b.test", "host: c.test") + "path: /api/*\n"
    assert edited(ROUTE, hosts=["c.test"], path="/api/*") == expected


@pytest.mark.parametrize("fields", [{"consumers": ["web"], "groups": []}, {"anyone": True}])
def test_changed_callers_keep_the_addresses(fields: dict[str, Any]) -> None:
    route = read_route("cart", edited(ROUTE, **fields).encode())
    assert route.addresses == read_route("cart", ROUTE.encode()).addresses
    rules = route.policy.rules
    assert (sorted(rules.consumers | rules.groups) if rules else None) == fields.get("consumers")


def test_json_stays_json() -> None:
    fields = {"host": "a.test", "respond": {"status": 503}, "allow": "anyone"}
    assert json.loads(edited(json.dumps(fields), path="/x")) == fields | {"path": "/x"}


@pytest.mark.parametrize("start", ["{host: a.test, ", "{\n host: a.test,\n "])
def test_flow_mapping_keeps_its_fields(start: str) -> None:
    document = edited(start + "service: cart, map_urls: false}", hosts=["b.test"])
    expected = read_route("cart", b"{host: b.test, service: cart, map_urls: false}")
    assert read_route("cart", document.encode()) == expected


def test_route_without_host_and_path_applies_by_name() -> None:
    document = with_form(EditedRoute(RouteForm("cart", anyone=True)))["document"]
    assert document == "service: cart\nby_name: true\nallow: anyone\n"
    assert edited(document, hosts=["a.test"]) == "service: cart\nallow: anyone\nhost: a.test\n"

"""Tests for the Gateway screen."""

import re
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Store
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(autouse=True)
def shop(db: Store) -> Iterator[None]:
    """Register a service with one instance, and a route that only ada can use."""
    digest = sha256(b"secret").hexdigest()
    db.put("gateway/consumers/ada", f"groups: [staff]\nkeys:\n  - sha256: {digest}\n")
    route = "host: shop.test\npath: /api/*\nservice: shop\nallow: {groups: [staff]}\n"
    db.put("gateway/routes/shop", route)
    with db.register("shop", "127.0.0.7:80", instance="one"):
        yield


def show(page: Page, place: str = "") -> None:
    page.goto(f"{page.url.partition('#')[0]}#/gateway/{place}")


def test_request_is_explained(page: Page, db: Store) -> None:
    show(page)
    page.get_by_label("URL").fill("http://shop.test/api/orders?x=1")
    page.keyboard.press("Enter")
    response = page.locator(".explanation")
    expect(response).to_contain_text("401 Authentication required")
    expect(response).to_contain_text("The route allows the group staff")
    page.get_by_label("Headers").fill("X-API-Key: secret")
    page.get_by_role("button", name="Explain").click()
    expect(response).to_contain_text("Routed to shop, via route shop")
    expect(response).to_contain_text("The caller is ada.")
    expect(response).to_contain_text("one (127.0.0.7:80) handles the request.")
    expect(response.get_by_text("x-consumer: ada")).to_be_visible()
    # A link to this page must not leak the API key.
    assert "secret" not in page.url
    assert "shop.test" in page.url


def test_link_restores_the_explanation(page: Page, db: Store) -> None:
    show(page, "?method=POST&url=http%3A%2F%2Fshop.test%2Fapi%2Fx&consumer=ada")
    expect(page.locator(".verdict")).to_contain_text("Routed to shop")
    expect(page.get_by_label("Method")).to_have_value("POST")
    page.get_by_label("Consumer", exact=True).fill(MARKUP)
    page.get_by_role("button", name="Explain").click()
    expect(page.get_by_role("alert")).to_contain_text(f"consumer {MARKUP} not found")


def test_routes_are_listed_and_invalid_ones_flagged(page: Page, db: Store) -> None:
    db.put(f"gateway/routes/{MARKUP}", f"servce: {MARKUP}", force=True)
    show(page)
    routes = page.get_by_role("table", name="Routes")
    right = routes.get_by_role("row", name=re.compile("shop.test"))
    expect(right).to_contain_text("group staff")
    expect(routes.get_by_role("link", name=MARKUP)).to_be_visible()
    expect(routes.get_by_text("Invalid route", exact=True)).to_be_visible()


def test_inherited_rule_names_its_route(page: Page, db: Store) -> None:
    db.put("gateway/routes/www", "host: www.test\nservice: shop")
    show(page, "?url=http%3A%2F%2Fwww.test%2Fapi%2Fx")
    routes = page.get_by_role("table", name="Routes")
    expect(routes).to_contain_text("in part, inherits the rule of shop")
    expect(page.locator(".verdict")).to_contain_text("It inherits the rule of route shop")


def test_route_that_never_applies_is_flagged(page: Page, db: Store) -> None:
    db.put("gateway/routes/calls", "service: shop\nby_name: true")
    show(page, "?url=http%3A%2F%2Fshop.internal%2F")
    warning = "route calls can never apply: route shop restricts access"
    expect(page.get_by_role("table", name="Routes")).to_contain_text(warning)
    expect(page.locator(".explanation")).to_contain_text(warning)


def test_running_gateway_reports_its_status(
    page: Page, db: Store, shared_cluster: Cluster, tmp_path: Path
) -> None:
    show(page)
    expect(page.get_by_text("No gateway is running")).to_be_visible()
    (port,) = free_ports(1)
    options = [f"--listen=127.0.0.1:{port}", f"--endpoints={','.join(shared_cluster.urls)}"]
    gateway = Foreground(["gateway", "--workers=1", *options], tmp_path / "gateway.log")
    try:
        row = page.get_by_role("row", name=re.compile(f"127.0.0.1:{port}"))
        expect(row).to_contain_text("current")
        db.put("gateway/routes/late", "path: /late\nservice: shop\n")
        expect(row).to_contain_text("current")
        expect(page.get_by_role("link", name="late")).to_be_visible()
    finally:
        gateway.discard()


def test_public_listener_is_explained(page: Page, db: Store) -> None:
    show(page, "?url=http%3A%2F%2Fshop.test%2Fapi%2Fx&consumer=ada")
    expect(page.locator(".verdict")).to_contain_text("Routed to shop")
    page.get_by_label("Public listener").check()
    with page.expect_request("**/v1/gateway/explain") as sent:
        page.get_by_role("button", name="Explain").click()
    assert '"public":true' in (sent.value.post_data or "")
    expect(page.locator(".verdict")).to_contain_text("Routed to shop")


def test_auth_service_is_listed_explained_and_linked(page: Page, db: Store) -> None:
    db.put("gateway/issuers/sso", "{service: shop, path: /verify, groups: [staff], headers: [X-A]}")
    show(page, "?url=http%3A%2F%2Fshop.test%2Fapi%2Fx")
    expect(page.locator(".verdict")).to_contain_text("assumes that auth service sso admits")
    expect(page.get_by_role("table", name="Routes")).to_contain_text("via auth service sso")
    issuers = page.get_by_role("table", name="Issuers")
    expect(issuers).to_contain_text("by asking shop at /verify")
    issuers.get_by_role("link", name="sso").click()
    expect(page.get_by_role("button", name="Edit")).to_be_visible()

"""Tests for the Cluster screen and for node failures."""

import re

import pytest
from playwright.sync_api import Route, expect

from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage, wait_for_preload

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def test_screen_survives_leader_failure(open_page: OpenPage, cluster: Cluster) -> None:
    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    page = open_page(follower.client_url, "#/cluster/")
    state = page.locator(".state")
    expect(state).to_have_text("3 members reachable. No problems.")
    card = page.locator("section.card", has=page.get_by_role("heading", name=leader.name))
    expect(card.locator(".role")).to_have_text("leader")
    expect(card.get_by_role("img", name=re.compile("^size in the last"))).to_be_visible()
    expect(page.locator(".problem", has_text="No backup has been taken")).to_be_visible()

    leader.kill()
    expect(card.locator(".role")).to_contain_text("unreachable for")
    expect(card).to_contain_text("not reachable")
    expect(state).to_have_text("2 of 3 members reachable. 1 problem.")
    problem = page.locator(".problem", has_text=f"{leader.name} has not responded for")
    expect(problem).to_contain_text("kvstore member replace")
    expect(problem).to_contain_text("kvstore documentation: docs/runbooks/members.md")
    button = problem.get_by_role("button", name="Copy")
    expect(button).to_be_hidden()
    problem.get_by_text("one more failure stops the cluster").click()
    button.focus()
    new = cluster.leader([member for member in cluster.members if member is not leader])
    leads = page.locator("section.card", has=page.get_by_role("heading", name=new.name))
    expect(leads.locator(".role")).to_have_text("leader")
    expect(button).to_be_focused()
    button.click()
    expect(page.get_by_text("Copied")).to_be_visible()

    leader.start()
    expect(state).to_have_text("3 members reachable. No problems.")

    def report_problems(route: Route) -> None:
        health = route.fetch().json()
        for member in health["members"]:
            member["problem"] = "has a stalled disk"
            member["build"] = f"rebuilt for {member['name']}"
        route.fulfill(json=health)

    expect(card).not_to_contain_text("Build")
    page.route("**/v1/cluster/health", report_problems)
    expect(card.locator(".role.bad")).to_contain_text(", not ready")
    expect(card).to_contain_text(f"rebuilt for {leader.name}")
    page.unroute_all(behavior="ignoreErrors")


def test_screens_open_and_link_to_other_members_after_node_failure(
    open_page: OpenPage, cluster: Cluster
) -> None:
    own, *others = cluster.members
    page = open_page(own.client_url)
    wait_for_preload(page)
    own.kill()
    warning = page.get_by_text(f"{own.name} is not responding")
    expect(warning).to_be_visible()
    expect(page.locator(".state")).to_be_hidden()
    page.get_by_role("link", name="Cluster", exact=True).click()
    page.get_by_role("link", name="Leases").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Leases")
    link = page.get_by_role("link", name=others[0].name, exact=True)
    expect(link).to_have_attribute("href", f"{others[0].client_url}/ui/#/leases/")
    own.start()
    expect(page.get_by_text("There are no leases")).to_be_visible()
    expect(warning).to_be_hidden()
    own.kill()
    link.click()
    expect(page.get_by_text("There are no leases")).to_be_visible()


def test_warning_clears_when_the_node_recovers(open_page: OpenPage, cluster: Cluster) -> None:
    own = cluster.members[0]
    page = open_page(own.client_url, "#/keys/")
    wait_for_preload(page)
    own.kill()
    warning = page.get_by_text(f"{own.name} is not responding")
    expect(warning).to_be_visible()
    own.start()
    expect(warning).to_be_hidden()


def test_node_failure_during_load_backs_off_and_links_to_other_members(
    open_page: OpenPage, shared_cluster: Cluster
) -> None:
    own, other, _ = shared_cluster.members
    page = open_page(own.client_url)
    wait_for_preload(page)
    requests: list[str] = []

    def respond_once(route: Route) -> None:
        requests.append(route.request.url)
        if len(requests) == 1:
            route.continue_()
        else:
            route.abort()

    page.route("**/ui/session", respond_once)
    page.route(re.compile(r"/screens/(?!overview)\w+\.js$"), lambda route: route.abort())
    page.reload()
    expect(page.get_by_text(f"{own.name} is not responding")).to_be_visible()
    expect(page.get_by_role("link", name=other.name, exact=True)).to_be_visible()
    assert len(requests) < 12


def test_screen_fits_a_phone(open_page: OpenPage, shared_cluster: Cluster) -> None:
    page = open_page(shared_cluster.urls[0], viewport={"width": 360, "height": 740})
    expect(page.locator("section.card").first).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    content = page.get_by_role("main").bounding_box()
    assert content is not None
    assert content["y"] < 740 / 12
    menu = page.get_by_role("navigation", name="Screens")
    button = page.get_by_role("button", name="Menu")
    button.click()
    expect(button).to_have_attribute("aria-expanded", "true")
    expect(page.get_by_role("button", name="Keyboard shortcuts")).to_be_in_viewport()
    screens = menu.get_by_role("link").all()
    assert len(screens) == 8
    for box in [screen.bounding_box() for screen in screens]:
        assert box is not None
        assert 0 <= box["x"] < box["x"] + box["width"] <= 360
    search = page.get_by_role("searchbox").bounding_box()
    menu_button = button.bounding_box()
    assert search is not None
    assert menu_button is not None
    middle = menu_button["y"] + menu_button["height"] / 2
    assert search["y"] <= middle < search["y"] + search["height"]
    menu.get_by_role("link", name="Cluster").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Members")
    expect(page.get_by_text("3 members reachable")).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    expect(menu).to_be_hidden()


def test_page_warns_without_a_quorum(open_page: OpenPage, cluster: Cluster) -> None:
    for member in cluster.members[1:]:
        member.kill()
    page = open_page(cluster.urls[0], "#/key/a")
    expect(page.get_by_text("This page may be out of date")).to_be_visible(timeout=30_000)

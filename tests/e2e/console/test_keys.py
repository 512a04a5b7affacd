"""Tests for the key browser."""

import re
from typing import TYPE_CHECKING

import pytest

from kvstore.client import Client
from kvstore.types import PutRequest, RequestOp
from tests.e2e.cluster import Cluster
from tests.e2e.console.support import open_level, row

if TYPE_CHECKING:
    from playwright.sync_api import Page

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"
ROWS_MAX = 150
"""The maximum number of rows in the DOM."""


def put_many(client: Client, names: list[str]) -> None:
    """Write keys with empty values, in batches."""
    for start in range(0, len(names), 100):
        some = names[start : start + 100]
        puts = [RequestOp(request_put=PutRequest(name.encode(), b"")) for name in some]
        client.txn([], puts)


def names(page: Page) -> list[str]:
    return page.locator(".tree .row .name").all_inner_texts()


def test_level_lists_keys_and_prefix_counts(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        for key in ("config/db/host", "config/db/port", "config/port", "config", "other"):
            client.put(key, "1")
    open_level(page)
    row(page, "config/").wait_for()
    assert {"config", "config/", "other"} <= set(names(page))
    assert "3 keys" in row(page, "config/").inner_text()
    row(page, "config/").click()
    row(page, "config/db/").wait_for()
    assert page.locator("h1").inner_text() == "config/"
    assert names(page) == ["db/", "port"]
    page.get_by_role("link", name="All keys").click()
    row(page, "other").wait_for()


def test_unusual_names_are_escaped(page: Page, shared_cluster: Cluster) -> None:
    odd: list[bytes] = [
        b"/first",
        b"a//b",
        b"a/",
        b"\xff\x00/x",
        MARKUP.encode(),
        b"line\nend",
        b"..",
    ]
    with shared_cluster.client() as client:
        for key in odd:
            client.put(key, MARKUP)
    open_level(page)
    row(page, MARKUP).wait_for()
    shown = {"/ (empty name)", "a/", "\\xff\\x00/", MARKUP, "line\\nend", ".."}
    assert shown <= set(names(page))
    open_level(page, "a/")
    row(page, "a//").wait_for()
    assert names(page)[1] == "/ (empty name)"
    assert "itself" in names(page)[0]
    open_level(page)
    row(page, "\\xff\\x00/").click()
    row(page, "\\xff\\x00/x").click()
    page.locator(".value .content").wait_for()
    assert page.locator(".value .content").inner_text() == MARKUP


def test_keyboard_navigation(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        for key in ("walk/a/1", "walk/a/2", "walk/b/1"):
            client.put(key, "")
    focused = "document.activeElement.title"
    open_level(page, "walk/")
    row(page, "walk/a/").wait_for()
    page.keyboard.press("ArrowDown")
    page.keyboard.press("ArrowRight")
    row(page, "walk/a/2").wait_for()
    assert row(page, "walk/a/").get_attribute("aria-expanded") == "true"
    page.keyboard.press("ArrowDown")
    page.keyboard.press("ArrowDown")
    assert page.evaluate(focused) == "walk/a/2"
    page.keyboard.press("ArrowLeft")
    assert page.evaluate(focused) == "walk/a/"
    page.keyboard.press("ArrowLeft")
    row(page, "walk/a/2").wait_for(state="detached")
    page.keyboard.press("Enter")
    page.locator("h1", has_text="walk/a/").wait_for()
    page.keyboard.press("Backspace")
    row(page, "walk/b/").wait_for()


def test_large_level_is_virtualized(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        put_many(client, [f"many/{number:05}" for number in range(3_000)])
    open_level(page, "many/")
    row(page, "many/00000").wait_for()
    page.keyboard.press("ArrowDown")
    for last in ("01000", "02000"):
        page.keyboard.press("End")
        row(page, f"many/{last}").wait_for()
    page.keyboard.press("End")
    page.keyboard.press("End")
    row(page, "many/02999").wait_for()
    assert page.locator(".tree .row").count() < ROWS_MAX
    page.keyboard.press("Home")
    row(page, "many/00000").wait_for()


def test_filter_matches_by_prefix(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        for key in ("config/db/host", "config/debug", "config/port"):
            client.put(key, "")
    open_level(page, "config/")
    row(page, "config/port").wait_for()
    page.keyboard.press("f")
    page.keyboard.type("d")
    row(page, "config/port").wait_for(state="detached")
    assert names(page) == ["db/", "debug"]
    assert page.evaluate("location.hash") == "#/keys/config/d"
    page.keyboard.type("xyz")
    page.get_by_role("link", name=re.compile("Search all keys")).wait_for()


def test_tree_updates_live(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put("live/a", "")
        open_level(page, "live/")
        row(page, "live/a").wait_for()
        client.put("live/b/1", "")
        row(page, "live/b/").wait_for()
        client.put("live/b/2", "")
        row(page, "live/b/").filter(has_text="2 keys").wait_for()
        client.delete("live/a")
        row(page, "live/a").wait_for(state="detached")


def test_back_restores_the_expanded_tree(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        for key in ("a/1", "b/1"):
            client.put(key, "")
    open_level(page)
    row(page, "b/").locator(".expander").click()
    row(page, "b/1").click()
    page.locator(".value").wait_for()
    page.go_back()
    row(page, "b/1").wait_for()


def test_rapid_navigation_shows_the_last_level(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put("quick/inner", "1")
    open_level(page)
    row(page, "quick/").wait_for()
    open_level(page, "other/")
    page.get_by_text("No keys under other/").wait_for()
    # Change the URL again while the screen is reading the first one's parameters.
    page.evaluate(
        """() => {
            const { get } = URLSearchParams.prototype;
            URLSearchParams.prototype.get = function (name) {
                URLSearchParams.prototype.get = get;
                location.hash = "#/keys/quick/";
                return get.call(this, name);
            };
            location.hash = "#/keys/?separator=%2F";
        }"""
    )
    row(page, "quick/inner").wait_for()
    assert page.locator("h1").inner_text() == "quick/"
    assert names(page) == ["inner"]


def test_new_key_is_created_from_the_tree(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put("config/a", "")
        open_level(page, "config/")
        row(page, "config/a").wait_for()
        page.keyboard.press("n")
        page.keyboard.type("new name")
        page.keyboard.press("Enter")
        page.locator("textarea").fill("first")
        page.keyboard.press("Control+Enter")
        page.locator(".value .content", has_text="first").wait_for()
        assert client.get("config/new name").kvs[0].value == b"first"


def test_level_is_shown_at_a_past_revision(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        header = client.put("old/a", "").header
        assert header is not None
        client.delete("old/a")
        open_level(page, "old/", f"?revision={header.revision}")
    row(page, "old/a").wait_for()
    page.get_by_role("link", name="Show the current keys").click()
    page.get_by_text("No keys under old/").wait_for()

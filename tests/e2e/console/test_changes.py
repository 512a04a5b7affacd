"""Tests for the History screen."""

import re

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from kvstore.client import Store, connect, op
from tests.e2e.cluster import Cluster
from tests.e2e.console.bulk import confirm_action
from tests.e2e.console.conftest import OpenPage, document

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


def follow(page: Page, query: str = "?since=now", prefix: str = "feed/") -> None:
    page.goto(f"{page.url.partition('#')[0]}#/changes/{prefix}{query}")
    expect(page.get_by_text("Live", exact=True)).to_be_visible()


def changes(page: Page) -> Locator:
    return page.get_by_role("list", name="Changes, newest first").get_by_role("listitem")


def test_changes_appear_live_with_diffs(page: Page, db: Store) -> None:
    follow(page)
    db.put("feed/a", "one\ntwo")
    db.put("feed/a", "one\nthree")
    db.put("elsewhere", "x")
    db.delete("feed/a")
    items = changes(page)
    expect(items).to_have_count(3)
    expect(items.locator(".action")).to_have_text(["deleted", "changed", "added"])
    items.nth(1).get_by_role("button", name="Diff").click()
    expect(items.nth(1).locator(".line.removed")).to_contain_text("two")
    expect(items.nth(1).locator(".line.added")).to_contain_text("three")
    # Expanded rows stay open when new changes arrive.
    db.put("feed/b", "x")
    expect(items).to_have_count(4)
    expect(items.nth(2).locator(".line.added")).to_be_visible()
    db.delete("elsewhere")


@pytest.mark.parametrize("empty_pages", [9, 10])
def test_unfinished_scan_is_continued_or_reported(page: Page, db: Store, empty_pages: int) -> None:
    prefix = f"feed/scan-{empty_pages}/"
    revision = db.put(f"{prefix}a", "x")
    empty = {"revisions": [], "skipped": [], "more": True, "next_revision": revision}

    def end_early(route: Route) -> None:
        route.fulfill(json=empty)

    page.route(re.compile(f"/v1/history/{prefix}"), end_early, times=empty_pages)
    follow(page, "", prefix)
    if empty_pages == 10:
        expect(page.get_by_text("earlier revisions have not been searched")).to_be_visible()
        page.get_by_role("button", name="older").click()
    expect(changes(page)).to_have_count(1)


def test_pause_freezes_the_feed_without_losing_changes(page: Page, db: Store) -> None:
    follow(page)
    items = changes(page)
    db.put("feed/before", "x")
    expect(items).to_have_count(1)
    page.keyboard.press("p")
    db.put("feed/during", "x")
    expect(page.get_by_text("Paused, 1 new")).to_be_visible()
    expect(items).to_have_count(1)
    page.get_by_role("button", name="Resume").click()
    expect(items).to_have_count(2)


def test_filter_hides_other_keys(page: Page, db: Store) -> None:
    follow(page)
    items = changes(page)
    db.put("feed/apple", "x")
    db.put("feed/pear", "x")
    expect(items).to_have_count(2)
    page.get_by_label("Filter").fill("PEA")
    expect(items).to_have_count(1)
    db.put("feed/peach", "x")
    db.put("feed/apple", "y")
    expect(items).to_have_count(2)


def test_feed_starts_at_a_past_revision_with_store_timestamps(page: Page, db: Store) -> None:
    first = db.put("feed/old/a", "1")
    db.put("feed/old/a", "2")
    follow(page, f"?revision={first - 1}", "feed/old/")
    items = changes(page)
    expect(items).to_have_count(2)
    expect(items.nth(1)).to_contain_text(f"revision {first}")
    expect(items.nth(1).locator("time")).to_have_attribute("title", re.compile(r"\d+:\d\d:\d\d"))
    follow(page, "", "feed/old/")
    expect(items).to_have_count(2)


def test_markup_is_escaped(page: Page, db: Store) -> None:
    follow(page)
    db.put(f"feed/{MARKUP}", MARKUP)
    db.put(b"feed/\xff", b"\xfe\x00")
    items = changes(page)
    expect(items).to_have_count(2)
    for item in (items.nth(0), items.nth(1)):
        item.get_by_role("button", name="Diff").click()
        expect(item.locator(".line.added")).to_be_visible()
    expect(items.nth(1).locator(".line.added")).to_contain_text(MARKUP)
    expect(items.nth(1).locator("a.name")).to_have_text(f"feed/{MARKUP}")
    assert page.locator("main img").count() == 0


def test_rendered_rows_are_bounded(page: Page, db: Store) -> None:
    follow(page)
    for start in range(0, 500, 100):
        db.txn(then=[op.put(f"feed/{number:04}", "x") for number in range(start, start + 100)])
    items = changes(page)
    expect(items).to_have_count(5)
    expect(items.locator(".change")).to_have_count(15)
    items.first.get_by_text("97 more keys").click()
    expect(items.first).to_contain_text("feed/0499")
    for number in range(60):
        db.put(f"feed/single/{number}", "x")
    expect(items.first).to_contain_text("feed/single/59")
    assert items.count() == 50
    page.get_by_role("button", name="Older changes").click()
    expect(items).to_have_count(65)


def test_change_of_type_is_not_the_same_value(page: Page, db: Store) -> None:
    url = f"{page.url.partition('/ui/')[0]}/v1/config?prefix=feed/&format=json"
    page.request.put(url, data={"level": 1})
    follow(page)
    page.request.put(url, data={"level": "1"})
    expect(changes(page).locator(".change")).to_contain_text("1 type: number → string")
    expect(changes(page)).not_to_contain_text("same value")
    db.put("feed/level", "1")
    expect(changes(page).first).to_contain_text("same value")


def test_undo_restores_types_and_never_overwrites_a_later_change(page: Page, db: Store) -> None:
    url = f"{page.url.partition('/ui/')[0]}/v1/config?prefix=feed/&format=json"
    page.request.put(url, data={"port": 80, "debug": False, "host": "a"})
    follow(page)
    page.request.put(url, data={"port": "http", "host": "b", "added": 1})
    db.put("feed/host", "c")
    expect(changes(page)).to_have_count(2)
    undo = changes(page).last.get_by_role("button", name="Undo…")
    undo.click()
    expect(page.get_by_role("alert")).to_contain_text("feed/host changed since then")
    db.put("feed/host", "b")
    follow(page, f"?revision={db.revisions().current.revision - 3}")
    expect(changes(page)).to_have_count(3)
    undo.click()
    confirm_action(page, "Restore 3 keys and delete 1 key")
    expect(page.get_by_text("Done: 4 keys")).to_be_visible()
    assert document(page, "feed/") == '{"port": 80, "debug": false, "host": "a"}'


def test_undo_in_a_folder_reverses_the_whole_revision(page: Page, db: Store) -> None:
    db.put("feed/old/port", "80")
    follow(page, prefix="feed/new/")
    db.txn(then=[op.put("feed/new/port", "80"), op.delete("feed/old/port")])
    changes(page).get_by_role("button", name="Undo…").click()
    expect(page.get_by_text("also changed 1 key outside feed/new/")).to_be_visible()
    planned = page.get_by_role("list", name="Planned changes").get_by_role("link")
    expect(planned).to_have_text(["feed/new/port", "feed/old/port"])
    confirm_action(page, "Restore 1 key and delete 1 key")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    assert {item.key: item.text for item in db.items("feed/")} == {"feed/old/port": "80"}


def test_feed_resumes_after_leader_and_node_failures(open_page: OpenPage, cluster: Cluster) -> None:
    cluster.start()
    leader = cluster.leader()
    served = cluster.followers()[0]
    page = open_page(served.client_url, "#/changes/feed/?since=now")
    live = page.get_by_text("Live", exact=True)
    items = changes(page)
    expect(live).to_be_visible()
    with connect(cluster.urls, timeout=30) as db:
        db.put("feed/1", "x")
        expect(items).to_have_count(1)
        leader.kill()
        db.put("feed/2", "x")
        expect(items).to_have_count(2, timeout=30_000)
        expect(live).to_be_visible()
        leader.start()
        leader.wait_ready()
        served.kill()
        expect(page.get_by_text("Waiting for the member")).to_be_visible()
        db.put("feed/3", "x")
        served.start()
        served.wait_ready()
        expect(items).to_have_count(3, timeout=30_000)
        expect(live).to_be_visible()
        names = items.locator("a.name").all_inner_texts()
        assert names == ["feed/3", "feed/2", "feed/1"]


def test_feed_reports_gaps_from_compaction(open_page: OpenPage, cluster: Cluster) -> None:
    cluster.start()
    with connect(cluster.urls) as db, cluster.client() as client:
        db.put("feed/a", "1")
        second = db.put("feed/a", "2")
        last = db.put("feed/a", "3")
        client.compact(second)
        page = open_page(cluster.urls[0], "#/changes/feed/?revision=1")
        expect(page.locator(".notes")).to_contain_text("compacted")
        items = changes(page)
        expect(items.first).to_contain_text(f"revision {last}")

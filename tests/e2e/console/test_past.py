"""Tests for the History screen."""

import re
from urllib.parse import quote

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore.client import Store, connect, op
from kvstore.types import Policy
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


def open_history(page: Page, revision: int | None, prefix: str = "past/") -> None:
    query = "" if revision is None else f"?revision={revision}"
    page.goto(f"{page.url.partition('#')[0]}#/past/{prefix}{query}")


def plan(page: Page) -> Locator:
    return page.get_by_role("list", name="Planned changes").get_by_role("listitem")


def values(db: Store, prefix: str = "past/") -> dict[str, str]:
    return {item.key.removeprefix(prefix): item.text for item in db.items(prefix)}


def test_differences_are_shown_and_restored_atomically(page: Page, db: Store) -> None:
    db.put("past/changed", "a\nold")
    db.put("past/same", "x")
    then = db.put("past/deleted", MARKUP)
    db.put("past/changed", "a\nnew")
    db.put("past/same", "y")
    db.put("past/same", "x")
    db.delete("past/deleted")
    db.put("past/added", "x")
    open_history(page, then - 3)
    expect(page.get_by_text("The prefix had no keys at this revision")).to_be_visible()
    open_history(page, then)
    expect(page.get_by_text("Since then: 1 added, 1 deleted, 1 changed.")).to_be_visible()
    expect(plan(page)).to_have_count(3)
    item = plan(page).filter(has_text="past/changed")
    item.get_by_role("button", name="Diff").click()
    expect(item.locator(".line.added")).to_contain_text("old")
    expect(item.locator(".line.removed")).to_contain_text("new")
    page.get_by_role("button", name="Restore 2 keys and delete 1 key…").click()
    expect(page.get_by_role("dialog")).to_contain_text("applied atomically")
    page.get_by_role("dialog").get_by_role("button", name="Restore 2 keys and delete 1 key").click()
    expect(page.get_by_text("Done: 3 keys")).to_be_visible()
    assert values(db) == {"changed": "a\nold", "same": "x", "deleted": MARKUP}
    written = {item.key: item.revision for item in db.items("past/")}
    assert written["past/changed"] == written["past/deleted"], "one revision"


def test_only_selected_keys_are_restored(page: Page, db: Store) -> None:
    db.put("past/a", "1")
    then = db.put("past/b", "1")
    db.put("past/a", "2")
    db.put("past/b", "2")
    open_history(page, then)
    page.get_by_role("checkbox", name="Select past/a").uncheck()
    page.get_by_role("button", name="Restore 1 key…").click()
    page.get_by_role("dialog").get_by_role("button", name="Restore 1 key").click()
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db) == {"a": "2", "b": "1"}
    page.get_by_role("link", name="Export this revision").click()
    expect(page.get_by_text(f"2 keys at revision {then}.")).to_be_visible()


def test_restore_does_not_overwrite_concurrent_writes(page: Page, db: Store) -> None:
    db.put("past/a", "1")
    then = db.put("past/b", "1")
    db.put("past/a", "2")
    db.put("past/b", "2")
    open_history(page, then)
    page.get_by_role("button", name="Restore 2 keys…").click()
    expect(page.get_by_role("dialog")).to_be_visible()
    db.put("past/b", "written concurrently")
    page.get_by_role("dialog").get_by_role("button", name="Restore 2 keys").click()
    expect(page.get_by_role("alert")).to_contain_text("past/b changed since the plan was made")
    assert values(db) == {"a": "2", "b": "written concurrently"}
    page.get_by_role("button", name="Preview again").click()
    expect(plan(page)).to_have_count(2)


def test_restore_of_all_keys_must_be_typed_and_ignores_deselected_keys(
    page: Page, db: Store
) -> None:
    then = max(db.put(f"past/{name}", "saved") for name in ("a", "counter"))
    db.delete_prefix("past/")
    open_history(page, then, prefix="")
    page.get_by_role("checkbox", name="Select past/counter").uncheck()
    db.put("past/counter", "busy")
    page.get_by_role("button", name="Restore 1 key…").click()
    page.get_by_role("dialog").get_by_label("To confirm").fill("all keys")
    page.get_by_role("dialog").get_by_role("button", name="Restore 1 key").click()
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db) == {"a": "saved", "counter": "busy"}


def test_restore_warns_if_it_needs_several_transactions(page: Page, db: Store) -> None:
    db.put("past/large", "x" * 900_000)
    then = db.put("past/larger", "x" * 900_001)
    db.delete_prefix("past/")
    for start in (100, 200):
        db.txn(then=[op.put(f"past/{number}", "x") for number in range(start, start + 100)])
    before = db.revisions().current.revision
    open_history(page, then)
    page.get_by_role("button", name="Restore 2 keys and delete 200 keys…").click()
    expect(page.get_by_text("Too large for one transaction: 3 are needed")).to_be_visible()
    page.get_by_role("dialog").get_by_label("To confirm").fill("past/")
    page.get_by_role("dialog").get_by_role("button", name="Delete 200 keys").click()
    expect(page.get_by_text("Done: 202 keys")).to_be_visible()
    assert values(db) == {"large": "x" * 900_000, "larger": "x" * 900_001}
    page.get_by_role("link", name=f"return past/ to revision {before}").click()
    expect(page.get_by_role("button", name="Restore 200 keys and delete 2 keys…")).to_be_visible()


def test_steps_and_times_select_revisions(page: Page, db: Store) -> None:
    revisions = [db.put("past/a", str(number)) for number in range(3)]
    open_history(page, None)
    expect(page.get_by_text("This is the current revision")).to_be_visible()
    number = page.get_by_role("spinbutton", name="Revision")
    page.get_by_role("button", name="Previous change").click()
    expect(number).to_have_value(str(revisions[1]))
    expect(page.get_by_text("Since then: 1 changed.")).to_be_visible()
    page.keyboard.press("[")
    expect(number).to_have_value(str(revisions[0]))
    page.get_by_role("button", name="Next change").click()
    expect(number).to_have_value(str(revisions[1]))
    expect(page).to_have_url(re.compile(f"revision={revisions[1]}$"))
    page.get_by_label("Time").fill("2001-01-01T00:00:00")
    page.get_by_label("Time").blur()
    expect(number).not_to_have_value(str(revisions[1]))


def test_restore_skips_a_key_that_went_with_its_lease(
    open_page: OpenPage, shared_cluster: Cluster, db: Store
) -> None:
    with shared_cluster.client() as client:
        lease = client.lease_grant(600).ID
        client.put("past/leased", "x", lease=lease)
        then = db.put("past/other", "x")
        client.lease_revoke(lease)
    page = open_page(shared_cluster.urls[0], f"#/past/past/?revision={then}")
    expect(page.get_by_text("came or went with a lease: past/leased")).to_be_visible()
    expect(page.get_by_role("button", name="Restore")).to_have_count(0)


def test_compacted_revision_links_to_the_oldest_available(
    open_page: OpenPage, cluster: Cluster
) -> None:
    cluster.start()
    with connect(cluster.urls) as db, cluster.client() as client:
        last = [db.put("past/a", str(number)) for number in range(5)][-1]
        client.compact(last - 1)
    page = open_page(cluster.urls[0], "#/past/past/")
    notice = page.get_by_text(f"History before revision {last - 1} was compacted")
    expect(notice).to_contain_text("set “Keep history for” in a policy")
    expect(notice).to_be_visible()
    open_history(page, last - 2)
    expect(page.get_by_text(f"Revision {last - 2} was compacted")).to_be_visible()
    expect(page.get_by_text("no policy keeps the history of all keys under")).to_be_visible()
    expect(page.get_by_role("button", name="Restore")).to_have_count(0)
    page.get_by_role("link", name=f"revision {last - 1}").click()
    expect(page.get_by_role("button", name="Restore 1 key…")).to_be_visible()


def test_retained_history_is_listed_and_restored_after_compaction(
    open_page: OpenPage, new_cluster: ClusterMaker
) -> None:
    cluster = new_cluster(size=1)
    with connect(cluster.urls) as db, cluster.client() as client:
        client.policy_set(Policy(b"past/", keep_seconds=3600))
        client.policy_set(Policy(b"past/secret/", keep_seconds=3600, secret=True))
        before = {"changed": "old", "deleted": MARKUP, "secret/token": "sesame"}
        then = db.txn(then=[op.put(f"past/{k}", v) for k, v in before.items()], message=MARKUP)
        time = db.revisions().current.time
        assert time is not None
        wait_for(
            "time passes", lambda: db.put("tick", "") and db.revisions().current.time != time, 30
        )
        for number in range(60):
            db.put("past/changed", str(number))
        db.txn(then=[op.delete("past/deleted"), op.put("past/added", "x")])
        # A restore keeps a present secret, but replaces a placeholder.
        client.compact(db.put("past/secret/token", ""))

        page = open_page(cluster.urls[0], "#/past/past/")
        page.get_by_text("All changes, including retained history").click()
        rows = page.get_by_role("list", name="Changes, newest first").get_by_role("listitem")
        expect(rows).to_have_count(50)
        page.get_by_role("button", name="Older changes").click()
        expect(rows).to_have_count(63)
        rows.last.get_by_text("Diff").last.click()
        expect(rows.last.get_by_role("button", name="Reveal")).to_be_visible()
        expect(rows.last).not_to_contain_text("sesame")
        rows.last.get_by_role("link", name=f"revision {then.revision}").click()
        expect(page.get_by_text("Since then: 1 added, 1 deleted, 2 changed.")).to_be_visible()

        page.goto(f"{page.url.partition('?')[0]}?time={quote(time.isoformat())}")
        page.reload()
        expect(page.get_by_text("before it was set are missing").first).to_be_visible()
        secret = plan(page).filter(has_text="past/secret/token")
        secret.get_by_role("button", name="Diff").click()
        # The summary of the later change has a mask too.
        expect(secret.get_by_role("img", name="Secret value")).to_have_count(2)
        page.get_by_text("All keys at this revision").click()
        expect(page.get_by_role("list", name="All keys").get_by_role("listitem")).to_have_count(3)
        assert "sesame" not in page.content()
        page.get_by_role("button", name="Restore 3 keys and delete 1 key…").click()
        page.get_by_role("dialog").get_by_role("button", name="Restore 3 keys").click()
        expect(page.get_by_text("Done: 4 keys")).to_be_visible()
        assert values(db) == before


def test_restore_survives_leader_failure(open_page: OpenPage, cluster: Cluster) -> None:
    cluster.start()
    with connect(cluster.urls, timeout=30) as db:
        then = db.put("past/a", "old")
        db.put("past/a", "new")
        leader, served = cluster.leader(), cluster.followers()[0]
        page = open_page(served.client_url, f"#/past/past/?revision={then}")
        page.get_by_role("button", name="Restore 1 key…").click()
        expect(page.get_by_role("dialog")).to_be_visible()
        leader.kill()
        page.get_by_role("dialog").get_by_role("button", name="Restore 1 key").click()
        expect(page.get_by_text("Done: 1 key")).to_be_visible(timeout=30_000)
        assert values(db) == {"a": "old"}

"""Tests for starting, reviewing and ending rollouts in the console."""

import json
import re
from typing import Any

import pytest
from playwright.sync_api import Route, expect

from kvstore import types as t
from kvstore.types import calls
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console import rollouts
from tests.e2e.console.conftest import OpenPage, choose_file, go
from tests.e2e.console.rollouts import MARKUP, Shop, button, save
from tests.e2e.console.support import faults
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

node, shop = rollouts.node, rollouts.shop


def test_edit_is_rolled_out_and_committed(shop: Shop) -> None:
    shop.report("one")
    page = shop.open("ann", "key", "rps")
    dialog = save(page, "200")
    dialog.get_by_label("Start a rollout").check()
    dialog.get_by_label("Steps").fill("most")
    timeout = dialog.get_by_label("Timeout")
    for text, is_valid in (("1x", False), ("31d", False), ("1h30m", True), ("1d", True)):
        timeout.fill(text)
        assert timeout.evaluate("input => input.checkValidity()") is is_valid
    dialog.get_by_label("Bake").fill("0")
    dialog.get_by_label("Message").fill("raise the limit")
    button(dialog, "Start rollout").click()
    expect(dialog.get_by_role("alert")).to_contain_text("steps must be counts")
    assert faults(page) == []
    dialog.get_by_label("Steps").fill("1, 100%")
    button(dialog, "Start rollout").click()
    expect(page.get_by_role("region", name="Rollout to")).to_contain_text("0 of 1 canary confirmed")
    assert shop.values()["rps"] == "100"

    def is_committed() -> bool:
        shop.report("one")
        return shop.values()["rps"] == "200"

    wait_for("the rollout is committed", is_committed, 60.0)
    finished = page.get_by_role("table", name="Finished rollouts")
    expect(finished).to_contain_text(re.compile("committed.*ann: raise the limit"))


def test_forced_edit_is_rolled_out(shop: Shop) -> None:
    shop.send("root", "PATCH", f"/v1/config?prefix={shop.prefix}", {"rps": 101})
    shop.report("one")
    shop.require()
    page = shop.open("ann", "key", "rps")
    dialog = save(page, "many")
    dialog.get_by_label("Force this change").check()
    button(dialog, "Start rollout").click()
    expect(page.get_by_role("region", name="Rollout to")).to_be_visible()
    assert shop.rollout()["changes"][0]["value"] == "many"


def test_import_needs_the_approval_of_another_writer(shop: Shop) -> None:
    shop.root.policy_set(t.Policy(f"{shop.prefix}token".encode(), secret=True))
    shop.require(approval=True)
    ann = shop.open("ann", "bulk", "?do=import")
    choose_file(ann, "shop.json", json.dumps({"rps": MARKUP, "token": "hunter2"}))
    ann.get_by_label("Delete other keys").check()
    button(ann, "Import 2 keys and delete 1 key…").click()
    dialog = ann.get_by_role("dialog")
    expect(dialog).to_contain_text("requires a rollout that another user approves")
    expect(dialog.get_by_role("radio")).to_have_count(0)
    dialog.get_by_label("Steps").fill("none")
    dialog.get_by_label("Message").fill(MARKUP)
    button(dialog, "Request approval").click()
    expect(ann.get_by_text("You started this rollout")).to_be_visible()
    expect(button(ann, "Review…")).to_have_count(0)

    rob = shop.open("rob", "instances")
    expect(rob.get_by_text("you need write permission")).to_be_visible()
    expect(rob.get_by_role("region", name="Rollout to").get_by_role("button")).to_have_count(0)

    bob = shop.open("bob", "rollouts")
    button(bob, "Review…").click()
    review = bob.get_by_role("dialog")
    expect(review).to_contain_text("exactly these 3 changes")
    expect(review.locator(".line.added")).to_contain_text([MARKUP])
    expect(review.locator(".line.removed")).to_have_count(2)
    assert "hunter2" not in ann.content() + rob.content() + bob.content()
    assert bob.locator("main img, dialog img").count() == 0
    assert faults(bob) == []
    bob.keyboard.press("Enter")  # A stray key press approves nothing.
    button(review, "Reveal").click()
    expect(review).to_contain_text("hunter2")
    assert shop.values() == {"rps": "100", "old": "x"}
    button(review, "Approve").click()
    expect(ann.get_by_role("table", name="Finished rollouts")).to_contain_text("approved by bob")
    assert shop.values() == {"rps": MARKUP, "token": "hunter2"}


def test_approval_does_not_cover_a_replaced_rollout(shop: Shop) -> None:
    shop.require(approval=True)
    first = shop.start("200", "none")
    page = shop.open("bob", "instances")
    button(page, "Review…").click()
    shop.send("ann", "PATCH", f"/v1/rollouts/{shop.prefix}", {"id": first, "action": "abort"})
    shop.start("999", "none")
    expect(page.locator(".rollout .change-summary")).to_contain_text("999")
    review = page.get_by_role("dialog")
    expect(review.locator(".line.added")).to_contain_text("200")
    button(review, "Approve").click()
    expect(review.get_by_role("alert")).to_contain_text("ended before its approval")
    assert shop.rollout()["state"] == "awaiting_approval"


@pytest.mark.parametrize(
    ("screen", "rest", "opener", "expected"),
    [
        ("key", "old", "Delete", {"old": None}),
        ("bulk", "?do=delete", "Delete 2 keys…", {"old": None, "rps": None}),
        ("bulk", "old?do=rename&to={prefix}new", "Rename 1 key…", {"new": "x", "old": None}),
        ("past", "?revision={revision}", "Restore 1 key…", {"rps": "100"}),
    ],
)
def test_other_changes_become_rollouts_under_the_rule(
    shop: Shop, screen: str, rest: str, opener: str, expected: dict[str, str | None]
) -> None:
    shop.root.put(f"{shop.prefix}rps", "150")
    shop.require(approval=True)
    page = shop.open("ann", screen, rest.format(prefix=shop.prefix, revision=shop.revision))
    button(page, opener).click()
    page.get_by_label("Steps").fill("none")
    button(page, "Request approval").click()
    expect(page.get_by_role("region", name="Rollout to")).to_contain_text("Awaiting approval")
    changes = shop.rollout()["changes"]
    assert {c["key"].removeprefix(shop.prefix): c.get("value") for c in changes} == expected
    assert shop.values() == {"rps": "150", "old": "x"}


@pytest.mark.parametrize(("role", "name"), [("textbox", "Steps"), ("radio", "Start a rollout")])
def test_dialog_keeps_the_focus_when_its_check_ends(shop: Shop, role: Any, name: str) -> None:
    shop.require()
    page = shop.open("root", "bulk", "?do=delete")
    opener = button(page, "Delete 2 keys…")
    opener.wait_for()
    held: list[Route] = []
    page.route("**/v1/rollouts/**", lambda route: held.append(route))
    opener.click()
    field = page.get_by_role(role, name=name)
    field.focus()
    page.unroute("**/v1/rollouts/**")  # This releases the held requests.
    expect(button(page, "Start rollout")).to_be_enabled()
    expect(field).to_be_focused()


def test_new_key_is_kept_when_its_rollout_cannot_start(shop: Shop) -> None:
    shop.require()
    page = shop.open("ann", "key", "fresh?new=1")
    page.locator("textarea").fill("typed")
    button(page, "Create").click()
    button(page, "Start rollout").click()
    expect(page.get_by_role("dialog")).to_contain_text("no instance reports")
    page.keyboard.press("Escape")
    expect(page.locator("form.editor").get_by_label("Message")).to_be_visible()
    shop.report("one")
    button(page, "Create").click()
    page.get_by_label("Ignore the canaries").check()
    button(page, "Start rollout").click()
    expect(page.locator(".rollout .change-summary")).to_contain_text("typed")
    expect(page.locator(".rollout")).to_contain_text("failed requests are ignored")


def test_root_bypasses_the_rule_with_a_message(shop: Shop) -> None:
    shop.require(approval=True)
    page = shop.open("root", "key", "rps")
    dialog = save(page, "5")
    dialog.get_by_label("Emergency: write").check()
    button(dialog, "Save in an emergency").click()
    expect(dialog.locator("input[name=message]:invalid")).to_be_visible()
    dialog.get_by_label("Message").fill("outage")
    button(dialog, "Save in an emergency").click()
    expect(page.locator(".versions .author").first).to_have_text("root: [emergency] outage")
    for place, label in ("old?do=rename&to=shop/moved", "Rename"), ("?do=delete", "Delete"):
        go(page, f"bulk/{shop.prefix}{place}")
        button(page, f"{label} 1 key…").click()
        dialog.get_by_label("Emergency: write").check()
        dialog.get_by_label("Message").fill("outage")
        button(dialog, f"{label} 1 key in an emergency").click()
        expect(page.locator(".problem.done")).to_be_visible()
    assert shop.values() == {}


def test_screens_and_saves_account_for_canaries(shop: Shop) -> None:
    shop.report("one")
    shop.start("200", "1", "100%")
    page = shop.open("bob", "keys")
    effect = f"1 canary (one) runs another value for {shop.prefix}rps"
    for screen in ("search", "changes", "past", "bulk", "policies", "keys"):
        go(page, f"{screen}/{shop.prefix}")
        screen_notice = page.locator(f".rollout-notice:has(+ [data-screen={screen}])")
        expect(screen_notice).to_contain_text(effect)
    go(page, f"key/{shop.prefix}rps")
    expect(page.locator(".rollout-notice .change-summary")).to_have_text("100 → 200")
    dialog = save(page, "300")
    expect(dialog).to_contain_text(f"{effect}. A direct write aborts the rollout.")
    dialog.get_by_label("Start a rollout").check()
    expect(button(dialog, "Start rollout")).to_be_disabled()
    dialog.get_by_label("Write directly").check()
    button(dialog, "Save").click()
    expect(page.locator(".value .content")).to_have_text("300")
    expect(page.locator(".rollout-notice")).to_have_text("")
    assert shop.rollout()["state"] == "aborted"


def test_paused_rollout_is_resumed_and_aborted_immediately(shop: Shop) -> None:
    shop.report("one")
    change = t.RolloutChange(f"{shop.prefix}rps".encode(), shop.revision - 1, value=b"200")
    rollout = t.Rollout(shop.prefix.encode(), "0" * 8, [change], ["100%"], 0, 300_000, True)
    shop.root.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
    page = shop.open("bob", "instances")
    card = page.get_by_role("region", name="Rollout to")
    expect(card).to_contain_text("Paused")
    button(page, "Resume…").click()
    page.get_by_label("Continue without the check").check()
    button(page, "Resume").click()
    expect(card).to_contain_text("0 of 1 canary confirmed")
    button(page, "Abort…").click()
    page.get_by_label("Reason").fill(MARKUP)
    page.get_by_label("Immediately").check()
    with page.expect_request(lambda request: request.method == "PATCH") as sent:
        button(page, "Abort").click()
    assert json.loads(sent.value.post_data or "")["now"] is True
    expect(page.get_by_role("table", name="Finished rollouts")).to_contain_text(
        f"aborted by bob{MARKUP}"
    )
    assert shop.values()["rps"] == "100"


def test_instances_show_workers_turns_and_rejections(shop: Shop) -> None:
    shop.report("legacy", error="too small")
    shop.report("first", reload="restart", turn="down", hold_seconds=300)
    shop.report("second", reload="restart", turn="wanted", hold_seconds=300)
    for worker in "abc":
        prefixes = [shop.prefix.encode()]
        reporter = t.Reporter(
            prefixes, f"pool-{worker}", worker, main_name="pool", main_session="1"
        )
        report = t.ConfigReportRequest(reporter, revision=shop.revision, ttl=300, reload="live")
        shop.root.call(calls.CONFIG_REPORT, report)
    page = shop.open("rob", "keys")
    expect(page.locator(".rollout-notice")).to_contain_text("1 instance rejected the latest values")
    page.get_by_role("link", name="Show the reasons").click()
    rows = {
        "legacy": "too small.*not take turns",
        "first": "restarting",
        "second": "waiting for its",
    }
    for name, text in (rows | {"pool": "3reloads live"}).items():
        expect(page.get_by_role("row", name=name)).to_contain_text(re.compile(text))
    expect(page.get_by_text("1 restarting, 1 waiting. 1 instance does not wait")).to_be_visible()


def test_read_only_console_offers_no_action(new_cluster: ClusterMaker, open_page: OpenPage) -> None:
    cluster = new_cluster(size=1, flags=["--ui-read-only"])
    change = t.RolloutChange(b"shop/rps", value=b"200")
    rollout = t.Rollout(b"shop/", "0" * 8, [change], ["100%"], 0, 300_000)
    with cluster.client() as client:
        client.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
    card = open_page(cluster.urls[0], "#/instances/").get_by_role("region", name="Rollout to")
    expect(card).to_contain_text("This console is read-only")
    expect(card.get_by_role("button")).to_have_count(0)


def test_history_and_menu_show_requests_and_endings(shop: Shop) -> None:
    shop.require(approval=True)
    decline = {"id": shop.start(MARKUP, "none"), "action": "abort", "reason": "not today"}
    shop.send("bob", "PATCH", f"/v1/rollouts/{shop.prefix}", decline)
    failed = shop.start("200", "none")
    rollback = t.RolloutUpdateRequest(
        shop.prefix.encode(), failed, t.RolloutAction.ROLL_BACK, "0" * 8, reason="too slow"
    )
    shop.root.call(calls.ROLLOUT_UPDATE, rollback)
    shop.report("one")
    shop.start("300", "1", no_health=True)
    page = shop.open("bob", "rollouts")
    menu = page.get_by_role("navigation", name="Screens")
    expect(menu).to_contain_text(re.compile(r"Rollouts \d+ awaiting approval \d+ rolled back"))
    rows = page.get_by_role("table", name="Rollouts").locator("tbody > tr")
    expect(rows).to_contain_text(["too slow", "aborted by bobnot todayann"])
    rows.last.get_by_text("1 key").click()
    expect(rows.last.locator(".line.added")).to_contain_text([MARKUP])
    assert faults(page) == []
    button(page, "Review…").click()
    expect(page.get_by_role("dialog")).to_contain_text("requests are ignored. No check runs")


def test_verdict_and_its_options_are_shown_before_the_commit(shop: Shop) -> None:
    prefix, driver = shop.prefix.encode(), "0" * 8
    change = t.RolloutChange(prefix + b"rps", t.CURRENT_REVISION, value=b"300")
    rollout = t.Rollout(prefix, driver, [change], ["1"], 1000, 1000, ignore=["latency"])
    shop.root.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
    step = t.RolloutUpdateRequest(prefix, rollout.id, t.RolloutAction.STEP, driver, step=1)
    step.verdict, step.waiting, step.unjudged = "inconclusive", MARKUP, "not judged by traffic"
    step.reason = "shop: 1 of 40 requests failed on canaries"
    shop.root.call(calls.ROLLOUT_UPDATE, step)
    page = shop.open("bob", "instances")
    card = page.get_by_role("region", name="Rollout to")
    expected = f"Verdict so far: inconclusive; {MARKUP}{step.reason}Warning: not judged by traffic"
    expect(card).to_contain_text("Ignored: latency.")
    expect(card).to_contain_text(expected)
    go(page, f"rollouts/{shop.prefix}")
    expect(page.get_by_role("main")).to_contain_text(expected)
    step.action, step.verdict = t.RolloutAction.ROLL_BACK, "harmful"
    shop.root.call(calls.ROLLOUT_UPDATE, step)
    expect(page.get_by_role("main")).to_contain_text("Verdict: harmful")
    assert faults(page) == []


def test_minimum_bake_time_is_set_and_offered(shop: Shop) -> None:
    shop.require()
    page = shop.open("root", "policies", "?do=edit")
    page.get_by_role("spinbutton", name="Minimum bake time").fill("5")
    button(page, "Save").click()
    expect(page.get_by_text("canaries bake at least 5 minutes")).to_be_visible()
    go(page, f"key/{shop.prefix}rps")
    dialog = save(page, "200")
    expect(dialog.get_by_label("Bake")).to_have_value("300s")
    dialog.get_by_label("Bake").fill("1s")
    # This renders the settings again, as the end of the dialog's checks does.
    dialog.get_by_role("radio").last.check()
    dialog.get_by_role("radio").first.check()
    assert dialog.get_by_label("Bake").input_value() == "1s"
    button(dialog, "Start rollout").click()
    expect(dialog.get_by_role("alert")).to_contain_text("a bake time of at least 300s")


def test_menu_lists_only_the_screens_that_the_user_may_open(shop: Shop) -> None:
    page = shop.open("rob", "cluster")
    menu, tabs = (page.get_by_role("navigation", name=name) for name in ("Screens", "Section"))
    items = ("Overview", "Configuration", "History", "Rollouts", "Access", "Cluster")
    expect(menu.get_by_role("link")).to_have_text([re.compile(f"^{item}") for item in items])
    expect(tabs.get_by_role("link")).to_have_text(["Members", "Leases"])


def test_reserved_keys_are_listed_and_searched_only_on_request(shop: Shop) -> None:
    shop.report("reporter")
    page = shop.open("root", "keys")
    go(page, "search/?text=reporter")
    expect(page.get_by_text("No results in")).to_be_visible()
    go(page, "search/__kvstore/?text=reporter")
    expect(page.get_by_role("list", name="Results")).to_contain_text("__kvstore/")
    go(page, "keys/")
    expect(page.get_by_role("tree")).to_contain_text("shop/")
    expect(page.get_by_role("tree")).not_to_contain_text("__kvstore")
    page.get_by_text("All keys", exact=True).click()
    page.get_by_text("Reserved keys").click()
    expect(page.get_by_role("tree")).to_contain_text("reports/")

"""Tests for editing a prefix as one document."""

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore import types as t
from tests.e2e.console import test_rollouts
from tests.e2e.console.test_accessibility import faults
from tests.e2e.console.test_rollouts import MARKUP, Shop, button

pytestmark = [pytest.mark.e2e, pytest.mark.long]

node, shop = test_rollouts.node, test_rollouts.shop


def editor(page: Page) -> Locator:
    return page.get_by_role("textbox", name="Document")


def replace(page: Page, old: str, new: str) -> None:
    text = editor(page).input_value()
    assert old in text
    editor(page).fill(text.replace(old, new))


def review(page: Page) -> Locator:
    button(page, "Save…").click()
    return page.get_by_role("dialog")


def test_document_is_saved_after_a_diff_and_keeps_its_secret(shop: Shop) -> None:
    shop.root.policy_set(t.Policy(f"{shop.prefix}token".encode(), secret=True))
    stored = {"rps": 100, "token": "hunter2", "hosts": ["a"], "zip": "10115"}
    shop.send("ann", "PUT", f"/v1/config?prefix={shop.prefix}&format=json", stored)
    page = shop.open("ann", "keys")
    page.get_by_role("link", name="Open as document").click()
    for name in ("JSON", "Properties", "YAML"):
        tab = page.get_by_role("link", name=name)
        tab.click()
        expect(tab).to_have_attribute("aria-current", "page")
        text = editor(page).input_value()
        assert "********" in text
        editor(page).fill(text + "\n")
        review(page)
        expect(page.get_by_text("No changes to save")).to_be_visible()
        editor(page).fill(text)
    replace(page, "rps: 100", f"rps: {MARKUP}")
    dialog = review(page)
    expect(dialog.locator(".line.added")).to_contain_text([MARKUP])
    expect(dialog).to_contain_text("type: number → string")
    assert faults(page) == []
    assert "hunter2" not in page.content()
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values() == stored | {"rps": MARKUP, "hosts": '["a"]'}


def test_errors_are_shown_at_their_line(shop: Shop) -> None:
    schema = '{"properties": {"rps": {"type": "integer", "maximum": 500}}}'
    shop.root.policy_set(t.Policy(shop.prefix.encode(), schema=schema))
    page = shop.open("ann", "document")
    selection = "area => area.value.slice(area.selectionStart, area.selectionEnd)"
    for text, line in (("old: x\nold: y\n", 2), ("old: x\n\nrps: 900\n", 3)):
        editor(page).fill(text)
        button(page, f"Line {line}").click()
        assert editor(page).evaluate(selection) == text.splitlines()[line - 1]


def test_concurrent_change_is_merged(shop: Shop) -> None:
    shop.root.put(f"{shop.prefix}port", "80")
    page = shop.open("ann", "document")
    replace(page, "100", "200")
    dialog = review(page)
    expect(dialog).to_be_visible()
    shop.root.put(f"{shop.prefix}old", "theirs")
    button(dialog, "Save").click()
    button(page, "Merge…").click()
    button(page, "Continue editing").click()
    button(review(page), "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values() == {"old": "theirs", "port": "80", "rps": "200"}


def test_document_is_rolled_out(shop: Shop) -> None:
    shop.report("one")
    page = shop.open("ann", "document")
    replace(page, "100", "200")
    dialog = review(page)
    dialog.get_by_label("Start a rollout").check()
    dialog.get_by_label("Timeout").fill("5m")
    button(dialog, "Start rollout").click()
    expect(page.get_by_role("region", name="Rollout to")).to_contain_text("0 of 1 canary confirmed")
    assert (shop.values()["rps"], shop.rollout()["timeout_ms"]) == ("100", 300_000)


def test_reader_cannot_edit(shop: Shop) -> None:
    page = shop.open("rob", "document")
    expect(editor(page)).not_to_be_editable()
    expect(button(page, "Save…")).to_have_count(0)

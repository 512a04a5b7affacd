"""Tests for editing a prefix as one document."""

import re

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore import types as t
from kvstore.types.definitions import Definition, definition_key, encode_definition
from tests.e2e.console import rollouts
from tests.e2e.console.editor import editor, set_text, text_of
from tests.e2e.console.rollouts import MARKUP, Shop, button
from tests.e2e.console.support import faults

pytestmark = [pytest.mark.e2e, pytest.mark.long]

node, shop = rollouts.node, rollouts.shop


def replace(page: Page, old: str, new: str) -> None:
    text = text_of(page)
    assert old in text
    set_text(page, text.replace(old, new))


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
        expect(editor(page)).to_have_attribute("data-language", name.lower())
        text = text_of(page)
        assert "********" in text
        set_text(page, text + "\n")
        review(page)
        expect(page.get_by_text("No changes to save")).to_be_visible()
        set_text(page, text)
    replace(page, "rps: 100", f"rps: {MARKUP}")
    dialog = review(page)
    expect(dialog.locator(".line.added")).to_contain_text([MARKUP])
    expect(dialog).to_contain_text("type: number → string")
    assert faults(page) == []
    assert "hunter2" not in page.content() + text_of(page)
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values() == stored | {"rps": MARKUP, "hosts": '["a"]'}


def test_readers_are_listed_and_named_in_warnings(shop: Shop) -> None:
    base = f"{shop.prefix}base/"
    schema = '{"properties": {"rps": {"type": "integer"}}}'
    shop.root.policy_set(t.Policy(base.encode(), schema=schema))
    layers = f"prefix={base}&optional={base}&prefix={shop.prefix}"
    shop.send("ann", "GET", f"/v1/config?{layers}&format=json")
    definition = Definition((base, shop.prefix), optional=(base,))
    shop.root.put(definition_key("listed"), encode_definition(definition))
    shop.report("poller")
    page = shop.open("ann", "document")
    rows = page.get_by_role("table", name="Readers").get_by_role("row")
    expect(rows).to_have_count(3)
    expect(rows.nth(1)).to_contain_text("poller")
    expect(rows.nth(2)).to_contain_text(f"{base} + {shop.prefix}")
    expect(page.get_by_text("The list is complete since")).to_be_visible()
    assert faults(page) == []
    set_text(page, "rps: many\n")
    dialog = review(page)
    expect(dialog).to_contain_text("service ")
    expect(dialog).to_contain_text("in json format:")


def test_errors_are_shown_at_their_line(shop: Shop) -> None:
    schema = '{"properties": {"rps": {"type": "integer", "maximum": 500}}}'
    shop.root.policy_set(t.Policy(shop.prefix.encode(), schema=schema))
    page = shop.open("ann", "document")
    selection = "editor => editor.getRootNode().getSelection().toString()"
    for text, line in (("old: x\nold: y\n", 2), ("old: x\n\nrps: 900\n", 3)):
        set_text(page, text)
        button(page, f"Line {line}").click()
        assert editor(page).evaluate(selection) == text.splitlines()[line - 1]


def test_concurrent_changes_of_adjacent_keys_are_merged(shop: Shop) -> None:
    shop.root.put(f"{shop.prefix}port", "80")
    page = shop.open("ann", "document")
    replace(page, "100", "200")
    shop.root.put(f"{shop.prefix}port", "81")
    dialog = review(page)
    expect(dialog).to_contain_text("1 changed, in one revision")
    shop.root.put(f"{shop.prefix}old", "theirs")
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values() == {"old": "theirs", "port": "81", "rps": "200"}
    expect(editor(page)).to_contain_text("81")


@pytest.mark.parametrize(("side", "token"), [("Theirs", "theirs"), ("Yours", "mine")])
def test_concurrent_changes_of_one_secret_conflict(shop: Shop, side: str, token: str) -> None:
    shop.root.policy_set(t.Policy(f"{shop.prefix}token".encode(), secret=True))
    shop.root.put(f"{shop.prefix}token", "hunter2")
    page = shop.open("ann", "document")
    replace(page, "********", "mine")
    replace(page, "100", "200")
    shop.root.put(f"{shop.prefix}token", "theirs")
    dialog = review(page)
    expect(dialog.get_by_role("group", name=f"{shop.prefix}token")).to_be_visible()
    assert "theirs" not in page.content()
    dialog.get_by_label(side).check()
    button(dialog, "Continue").click()
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert (shop.values()["token"], shop.values()["rps"]) == (token, "200")


def test_concurrent_changes_of_a_whole_file_are_merged_by_line(shop: Shop) -> None:
    shop.root.put(shop.prefix, "a: 1\n# Between.\nb: 1\n")
    page = shop.open("ann", "document")
    expect(editor(page)).to_be_visible()
    shop.root.put(shop.prefix, "a: 1\n# Between.\nb: 2\n")
    replace(page, "a: 1", "a: 2")
    button(page, "Merge…").click()
    button(page, "Continue editing").click()
    button(review(page), "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values()[""] == "a: 2\n# Between.\nb: 2\n"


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


def test_editor_works_by_keyboard_under_the_content_security_policy(shop: Shop) -> None:
    page = shop.open("ann", "document")
    expect(editor(page)).to_be_visible()
    page.add_init_script(
        "window.blocked = [];"
        "addEventListener('securitypolicyviolation', (each) => blocked.push(each.blockedURI))"
    )
    page.reload()
    set_text(page, "")
    # "g k" and "?" are shortcuts outside of input fields.
    page.keyboard.type("db:\n")
    expect(editor(page).locator(".cm-line")).to_have_count(2)
    for key in ("Shift+Tab", "Tab"):
        page.keyboard.press(key)
    page.keyboard.type("host: gk?\nport: 1")
    assert text_of(page) == "db:\n  host: gk?\n  port: 1"
    name = editor(page).get_by_text("port", exact=True)
    color = "element => getComputedStyle(element).color"
    assert name.evaluate(color) != editor(page).evaluate(color)

    page.keyboard.press("Control+Home")
    page.keyboard.press("Control+Shift+BracketLeft")
    expect(name).to_have_count(0)
    page.keyboard.press("Control+Shift+BracketRight")
    page.keyboard.press("Control+f")
    page.keyboard.type("port")
    expect(page.locator(".cm-searchMatch")).to_have_text(["port"])
    assert faults(page) == []
    for key in ("Escape", "Escape", "Tab"):
        page.keyboard.press(key)
    expect(button(page, "Save…")).to_be_focused()

    editor(page).press("Control+Enter")
    button(page.get_by_role("dialog"), "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values() == {"db/host": "gk?", "db/port": "1"}
    assert page.evaluate("blocked") == []
    page.get_by_role("main").get_by_role("link", name="History").click()
    expect(page).to_have_url(re.compile(f"#/changes/{shop.prefix}"))


def test_comments_are_dropped_or_kept_only_by_choice(shop: Shop) -> None:
    page = shop.open("ann", "document")
    set_text(page, 'rps: 1\ncolor: "a #b"\nscript: |\n  # Not a comment.\n')
    button(review(page), "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()

    set_text(page, "rps: 2 # Dropped.\n")
    expect(page.get_by_text("Separate keys cannot hold comments")).to_be_visible()
    button(review(page), "Drop the comments").click()
    button(page.get_by_role("dialog"), "Save").click()
    expect(editor(page)).to_have_text("rps: 2")
    assert shop.values() == {"rps": "2"}

    set_text(page, text := "# Kept.\nrps:   2\n")
    dialog = review(page)
    expect(dialog).to_contain_text("PATCH requests are rejected")
    button(dialog, "Store the file whole").click()
    button(page.get_by_role("dialog"), "Save").click()
    expect(page.get_by_text("This file is stored whole")).to_be_visible()
    assert (shop.values(), text_of(page)) == ({"": text}, text)


def test_comments_are_found_in_every_format(shop: Shop) -> None:
    page = shop.open("ann", "document")
    find = "async (each) => (await import('./lib/comments.js')).hasComments(...each)"
    for name, with_comment, without in [
        ("json", '{"a": 1} // b', r'{"a": "\" // b"}'),
        ("properties", "a=1\\\\\n ! b", "a=1 # b\\\n# c"),
        ("yaml", "a: [1, # b\n  2]", "a: b#c\nd: 'e #f'"),
    ]:
        results = [page.evaluate(find, [text, name]) for text in (with_comment, without)]
        assert results == [True, False], name


def test_whole_file_is_edited_and_rolled_out_as_its_own_text(shop: Shop) -> None:
    file = "# The limit.\r\nlimit:   100\r\n"
    shop.root.put(shop.prefix, file)
    schema = '{"properties": {"limit": {"type": "integer", "maximum": 500}}}'
    shop.root.policy_set(t.Policy(shop.prefix.encode(), schema=schema))
    before = shop.values()
    page = shop.open("ann", "document")
    expect(page.get_by_text("Other keys override it: ")).to_contain_text("rps")
    assert text_of(page) == file.replace("\r", "")
    replace(page, "100", "900")
    expect(button(page, "Line 2")).to_be_visible()
    replace(page, "900", "200")
    dialog = review(page)
    expect(dialog.locator(".line.added")).to_contain_text(["limit:   200"])
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert shop.values() == before | {"": file.replace("100", "200")}

    shop.report("one")
    replace(page, "200", "300")
    dialog = review(page)
    dialog.get_by_label("Start a rollout").check()
    button(dialog, "Start rollout").click()
    expect(page.get_by_role("region", name="Rollout to")).to_contain_text("0 of 1 canary confirmed")


def test_unreadable_or_secret_whole_file_is_explained(shop: Shop) -> None:
    shop.root.put(shop.prefix, "a=hunter2")
    page = shop.open("ann", "document")
    expect(page.get_by_text("cannot be read as the prefix's document")).to_be_visible()
    shop.root.policy_set(t.Policy(shop.prefix.encode(), secret=True))
    page.reload()
    expect(page.get_by_role("link", name="Open its key")).to_be_visible()
    expect(editor(page)).to_have_count(0)

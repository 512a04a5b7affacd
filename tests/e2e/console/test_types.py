"""The console's actions keep a document's types and order, or say that they change."""

import json

import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Store, op
from tests.e2e.console.bulk import choose_file, confirm_action, export_as, values
from tests.e2e.console.conftest import document, go
from tests.e2e.console.rollouts import button, save
from tests.e2e.console.support import open_level, row

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SHOP = json.dumps({"port": 80, "labels": {"example.com/zip": "10115"}, "hosts": ["a"]})


def run(page: Page, label: str) -> None:
    confirm_action(page, label)
    expect(page.get_by_text("Done: ")).to_be_visible()


def import_file(page: Page, prefix: str, name: str, content: bytes, label: str) -> None:
    go(page, f"bulk/{prefix}?do=import")
    expect(page.get_by_label("Prefix", exact=True)).to_have_value(prefix)
    choose_file(page, name, content)
    run(page, label)


def test_hints_survive_import_rename_restore_and_export(page: Page, db: Store) -> None:
    import_file(page, "bulk/", "shop.json", SHOP.encode(), "Import 3 keys")
    revision = db.put("find/mark", "")
    go(page, "bulk/bulk/?do=rename&to=copy%2F")
    run(page, "Rename 3 keys")
    go(page, f"past/bulk/?revision={revision}")
    run(page, "Restore 3 keys")
    assert document(page, "copy/") == document(page, "bulk/") == SHOP
    go(page, "bulk/bulk/?do=export")
    for form, content in [(form, export_as(page, form)) for form in ("yaml", "zip", "json")]:
        import_file(page, f"past/{form}/", f"keys.{form}", content, "Import 3 keys")
        assert values(db, f"past/{form}/") == values(db, "bulk/")
    assert document(page, "past/yaml/") == document(page, "past/zip/") == SHOP
    assert json.loads(document(page, "past/json/"))["port"] == 80


def test_key_shows_its_type_needs_force_and_is_restored_with_it(page: Page, db: Store) -> None:
    import_file(page, "bulk/", "shop.json", SHOP.encode(), "Import 3 keys")
    go(page, "key/bulk/port")
    expect(page.locator(".key-facts")).to_contain_text("Typenumber")
    dialog = save(page, "eighty")
    expect(dialog).to_contain_text("the value is not a number")
    dialog.get_by_label("Force this change").check()
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    db.delete("bulk/port")
    versions = page.locator(".versions > li")
    expect(versions.first).to_contain_text("Deleted")
    versions.nth(2).locator("summary").click()
    confirm_action(page, "Restore")
    expect(page.get_by_text("Restored", exact=True)).to_be_visible()
    assert document(page, "bulk/") == SHOP


def test_rename_and_restore_keep_the_types_of_markers(page: Page, db: Store) -> None:
    db.txn(then=[op.put("bulk/port", "80"), op.put("bulk/.types/port=number/", "")])
    db.put("copy/port", "1")
    revision = db.put("copy/.types/port=string/", "")
    go(page, "bulk/bulk/?do=rename&to=copy%2F&overwrite=yes")
    expect(page.get_by_text("type: string → number")).to_be_visible()
    run(page, "Rename 1 key")
    assert values(db, "bulk/") == {}
    go(page, f"past/bulk/?revision={revision}")
    run(page, "Restore 1 key")
    assert document(page, "bulk/") == document(page, "copy/") == '{"port": 80}'
    assert values(db, "bulk/") == {b"port": b"80"}


def test_new_key_that_makes_a_document_unreadable_warns(page: Page, db: Store) -> None:
    import_file(page, "bulk/", "shop.json", SHOP.encode(), "Import 3 keys")
    open_level(page, "bulk/")
    row(page, "bulk/port").wait_for()
    page.keyboard.press("n")
    page.keyboard.type("hosts[0]")
    page.keyboard.press("Enter")
    page.locator("textarea").fill("b")
    page.keyboard.press("Control+Enter")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("cannot serve bulk/ in properties")
    button(dialog, "Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert values(db, "bulk/hosts[") == {b"0]": b"b"}


def test_new_key_warns_about_a_numeric_string_and_offers_types(page: Page, db: Store) -> None:
    import_file(page, "bulk/", "shop.json", SHOP.encode(), "Import 3 keys")
    go(page, "key/bulk/retries?new")
    page.locator("textarea").fill("3")
    button(page, "Create").click()
    dialog, kind = page.get_by_role("dialog"), page.get_by_role("combobox", name="Type")
    expect(dialog).to_contain_text("looks like a number")
    button(dialog, "Cancel").click()
    kind.select_option("number")
    button(page, "Create").click()
    expect(page.locator(".key-facts")).to_contain_text("Typenumber")

    go(page, "key/bulk/port")
    expect(page.locator(".key-facts")).to_contain_text("Typenumber")
    button(page, "Edit").click()
    expect(kind).to_have_value("number")
    kind.select_option("string")
    button(page, "Save").click()
    expect(dialog).to_contain_text("type: number → string")
    button(dialog, "Save").click()
    expect(page.locator(".key-facts")).to_contain_text("Typestring")
    expected = json.loads(SHOP) | {"port": "80", "retries": 3}
    assert document(page, "bulk/") == json.dumps(expected)

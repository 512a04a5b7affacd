"""Tests for importing a single configuration file."""

import json

import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Store
from tests.e2e.console.bulk import LONG_MS, confirm_action, values
from tests.e2e.console.conftest import choose_file, document, go

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.mark.parametrize(
    ("name", "text", "key"),
    [
        ("app.yaml", "db:\n  port: 80\n", b"db/port"),
        ("app.json", '{"db": {"port": 80}}', b"db/port"),
        ("app.jsonc", '{"db": {"port": 80,}} // note', b"db/port"),
        ("app.ini", "[db]\nport = 80\n", b"db/port"),
        ("app.toml", "[db]\nport = 80\n", b"db/port"),
        (".env.local", "export DB_PORT='80'\n", b"DB_PORT"),
        ("app.properties", "db.port = 80\n", b"db.port"),
    ],
)
def test_file_is_split_under_the_target(
    page: Page, db: Store, name: str, text: str, key: bytes
) -> None:
    go(page, "bulk/bulk/?do=import")
    choose_file(page, name, text)
    target = page.get_by_label("Target prefix")
    expect(target).to_have_value("bulk/")
    target.fill("copy/shop")
    page.keyboard.press("Enter")
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "copy/shop/") == {key: b"80"}


def test_import_replaces_the_type_of_a_key(page: Page, db: Store) -> None:
    db.put("copy/port", "80")
    db.put("copy/.types/port=number/", "")
    go(page, "bulk/copy/?do=import")
    choose_file(page, "app.yaml", "port: '80'\n")
    expect(page.get_by_text("type: number → string")).to_be_visible()
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "copy/") == {b"port": b"80"}
    assert document(page, "copy/") == '{"port": "80"}'


def test_large_file_and_its_types_are_one_revision(page: Page, db: Store) -> None:
    db.put("copy/old", "80")
    db.put("copy/.types/old=number/", "")
    go(page, "bulk/copy/?do=import")
    choose_file(page, "app.yaml", "".join(f"k{number}: 1\n" for number in range(5000)))
    page.get_by_label("Delete other keys").check()
    confirm_action(page, "Import 5,000 keys and delete 1 key")
    expect(page.get_by_text("Done: 5,001 keys")).to_be_visible(timeout=LONG_MS)
    items = list(db.items("copy/"))
    assert (len(items), len({item.revision for item in items})) == (5000, 1)


@pytest.mark.parametrize(("place", "key"), [("", b"bulk/db/port"), ("copy/", b"copy/bulk/db/port")])
def test_consul_export_keeps_its_names(page: Page, db: Store, place: str, key: bytes) -> None:
    go(page, f"bulk/{place}?do=import")
    choose_file(
        page, "dump.json", json.dumps([{"key": "bulk/db/port", "flags": 0, "value": "ODA="}])
    )
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    expect(page.get_by_label("Delete other keys")).to_have_count(0)
    assert values(db, key.decode()) == {b"": b"80"}


def test_invalid_file_can_be_imported_as_one_value(page: Page, db: Store) -> None:
    go(page, "bulk/bulk/?do=import")
    choose_file(page, "app.json", '{"a": 1,,}')
    expect(page.get_by_role("alert")).to_contain_text("app.json")
    page.get_by_label("Read the file as").select_option("One value")
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "bulk/") == {b"app.json": b'{"a": 1,,}'}


def test_profile_is_chosen_from_a_list(page: Page, db: Store) -> None:
    go(page, "bulk/bulk/?do=import")
    choose_file(page, "application.yml", "port: 80\n---\nspring.profiles: prod\nport: 443\n")
    expect(page.get_by_role("alert")).to_contain_text("default, prod")
    page.get_by_label("Profile").select_option("prod")
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert document(page, "bulk/") == '{"port": 443}'


def test_warnings_are_shown(page: Page, db: Store) -> None:
    go(page, "bulk/bulk/?do=import")
    choose_file(page, "app.yaml", "limits.json: '{broken'\n")
    expect(page.locator(".problem.warning")).to_contain_text("limits.json")

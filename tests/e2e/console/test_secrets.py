"""Tests that secrets stay out of the page until they are revealed, and that masks are not saved."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Store, connect
from kvstore.types import Policy
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.bulk import values
from tests.e2e.console.conftest import OpenPage, choose_file, go
from tests.e2e.console.support import faults

pytestmark = [pytest.mark.e2e, pytest.mark.long]

STORED = {b"host": b"db1", b"secret/password": b"hunter2", b"secret/nested/key": b"open"}


@pytest.fixture(scope="module")
def node(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start one node, on which app/secret/ is secret, including a folder with its own policy."""
    cluster = new_cluster_of_module(size=1)
    with cluster.client() as client:
        client.policy_set(Policy(b"app/secret/", secret=True))
        client.policy_set(Policy(b"app/secret/nested/", keep_versions=1))
    return cluster


@pytest.fixture
def db(node: Cluster) -> Iterator[Store]:
    with connect(node.urls) as db:
        db.delete_prefix("app/")
        db.put("app/secret/password", "hunter1")
        for name, value in STORED.items():
            db.put(b"app/" + name, value)
        yield db


@pytest.fixture
def page(open_page: OpenPage, node: Cluster, db: Store) -> Page:
    return open_page(node.urls[0], "#/cluster/")


def expect_masked(page: Page) -> None:
    expect(page.get_by_role("img", name="Secret value").first).to_be_visible()
    assert "hunter" not in page.content()


def reveal(page: Page) -> None:
    page.get_by_role("button", name="Reveal", exact=True).first.click()


def test_key_is_masked_until_revealed(page: Page, db: Store) -> None:
    go(page, "key/app/secret/password")
    expect(page.locator(".versions li").first).to_be_visible()
    page.keyboard.press("e")
    db.put("app/secret/password", "hunter3")
    expect(page.get_by_text("since you opened this page")).to_be_visible()
    expect_masked(page)
    assert faults(page) == []
    reveal(page)
    expect(page.locator(".value .content")).to_have_text("hunter3")
    expect(page.locator(".versions .short-diff").first).to_have_text("hunter2 → hunter3")
    page.get_by_role("button", name="Hide").click()
    expect_masked(page)


def test_restore_and_edit_never_write_the_mask(page: Page, db: Store) -> None:
    go(page, "key/app/secret/password")
    page.locator(".versions summary").nth(1).click()
    page.get_by_role("button", name="Restore…").click()
    expect_masked(page)
    page.get_by_role("dialog").get_by_role("button", name="Restore").click()
    expect(page.get_by_text("Restored", exact=True)).to_be_visible()
    assert values(db, "app/secret/password") == {b"": b"hunter1"}
    page.get_by_role("button", name="Reveal and edit").click()
    expect(page.locator("textarea")).to_have_value("hunter1")
    page.locator("textarea").fill("********")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_text("This is the mask")).to_be_visible()
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_conflict_with_a_new_secret_is_masked(page: Page, db: Store) -> None:
    go(page, "key/app/secret/new?new=1")
    page.locator("textarea").fill("mine")
    db.put("app/secret/new", "hunter5")
    page.get_by_role("button", name="Compare now").click()
    expect_masked(page)
    reveal(page)
    expect(page.locator(".conflict")).to_contain_text("hunter5")


def test_list_and_search_are_masked(page: Page) -> None:
    go(page, "keys/app/secret/")
    expect_masked(page)
    go(page, "key/app/secret/nested/key")
    expect(page.get_by_role("button", name="Reveal and edit")).to_be_visible()
    go(page, "search/app/?text=unter")
    expect(page.get_by_text("No results in")).to_be_visible()
    page.get_by_label("Search and reveal secret values").check()
    expect(page.locator(".excerpt")).to_have_text("hunter2")


def test_changes_follow_a_policy_that_is_set_later(page: Page, db: Store, node: Cluster) -> None:
    go(page, "changes/?since=now")
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    db.put("late/token", "none")
    expect(page.locator(".short-diff")).to_have_text("none")
    with node.client() as client:
        client.policy_set(Policy(b"late/", secret=True))
    db.put("late/token", "hunter9")
    expect_masked(page)
    page.get_by_role("button", name="Diff").first.click()
    expect(page.get_by_role("button", name="Reveal")).to_be_visible()
    expect_masked(page)
    reveal(page)
    expect(page.locator(".line.added")).to_contain_text("hunter9")


def test_previews_are_masked(page: Page, db: Store) -> None:
    before = db.put("app/host", "db1")
    # A restore keeps a present secret, but replaces a placeholder.
    db.put("app/secret/password", "")
    go(page, f"past/app/?revision={before}")
    page.get_by_role("button", name="Diff").click()
    page.locator(".all-keys > summary").click()
    page.locator(".all-keys summary", has_text="password").click()
    expect(page.get_by_role("button", name="Reveal")).to_have_count(2)
    expect_masked(page)
    go(page, "bulk/app/secret/password?do=copy&to=plain/")
    expect(page.get_by_role("alert")).to_contain_text("would not be secret under the new name")
    page.get_by_label("Unmask secrets").check()
    expect(page.get_by_text("loses the secret masking of the policy on")).to_be_visible()
    page.get_by_role("button", name="Value").click()
    expect_masked(page)


def test_copy_is_unmasked_in_its_dialog(page: Page, db: Store) -> None:
    db.put("app/draft", "hunter9")
    go(page, "bulk/app/draft?do=copy&to=app/secret.password")
    page.get_by_role("button", name="Copy 1 key…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Unmask secrets").check()
    dialog.get_by_role("button", name="Copy 1 key").click()
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "app/")[b"secret.password"] == b"hunter9"


def test_another_spelling_of_a_secret_needs_consent(page: Page, db: Store) -> None:
    go(page, "key/app/secret.password?edit")
    page.get_by_label("Value", exact=True).fill("hunter9")
    page.keyboard.press("Control+Enter")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("add a secret policy on app/secret.password under Policies")
    save = dialog.get_by_role("button", name=re.compile("Save|Create"))
    expect(save).to_be_disabled()
    dialog.get_by_label("Unmask secrets").check()
    save.click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert values(db, "app/")[b"secret.password"] == b"hunter9"


def export(page: Page, form: str, directory: Path) -> Path:
    page.get_by_label("Format").select_option(form)
    with page.expect_download() as download:
        page.get_by_role("button", name="Save").click()
    path = directory / f"export.{form}"
    download.value.save_as(path)
    return path


@pytest.mark.parametrize("form", ["yaml", "json", "tar"])
def test_masked_export_keeps_secrets_on_import(
    page: Page, db: Store, tmp_path: Path, form: str
) -> None:
    go(page, "bulk/app/?do=export")
    path = export(page, form, tmp_path)
    assert b"hunter" not in path.read_bytes()
    db.put("app/extra", "x")
    go(page, "bulk/app/?do=import")
    page.get_by_label("Choose files").set_input_files(path)
    kept = "keeping the stored secrets app/secret/nested/key, app/secret/password"
    expect(page.get_by_text(kept)).to_be_visible()
    page.get_by_label("Delete other keys").check()
    page.get_by_role("button", name="Delete 1 key…").click()
    page.get_by_label("Force this change").check()  # The key is newer than the export.
    page.get_by_role("dialog").get_by_role("button").first.click()
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert values(db, "app/") == STORED
    # The file declares its masks, so they are also skipped where no policy applies.
    page.get_by_label("Target prefix").fill("other/")
    page.keyboard.press("Enter")
    skipped = "not creating masked keys: other/secret/nested/key, other/secret/password"
    expect(page.get_by_text(skipped)).to_be_visible()


def test_export_reveals_on_request(page: Page, tmp_path: Path) -> None:
    go(page, "bulk/app/?do=export")
    page.get_by_label("Reveal 2 secrets").check()
    text = export(page, "yaml", tmp_path).read_text()
    assert "hunter2" in text
    assert "masked" not in text


def test_reserved_keys_are_not_exported_imported_or_pruned(
    page: Page, db: Store, tmp_path: Path
) -> None:
    db.put("__kvstore/candidates/app/secret/password", "hunter4")
    go(page, "key/__kvstore/candidates/app/secret/password")
    expect_masked(page)
    go(page, "bulk/?do=export")
    assert "__kvstore" not in export(page, "yaml", tmp_path).read_text()
    go(page, "bulk/?do=import")
    text = 'prefix: ""\nkeys:\n  __kvstore/x: 1\n  app/secret/password: "********"\n'
    choose_file(page, "keys.yaml", text)
    page.get_by_label("Delete other keys").check()
    plan = page.get_by_role("list", name="Planned changes")
    expect(plan).to_contain_text("app/host")
    expect(plan).not_to_contain_text("__kvstore")
    expect(plan).not_to_contain_text("password")

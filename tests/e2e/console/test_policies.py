"""Tests for the Policies screen, validation, messages and authors."""

import json
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore.client import Client, Store, connect
from kvstore.types import PermissionType, Policy
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.console.bulk import values
from tests.e2e.console.conftest import OpenPage, choose_file, go
from tests.e2e.console.support import faults, log_in

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"
MESSAGE = f"für 100% 😀 {MARKUP}"
SCHEMA = json.dumps(
    {
        "properties": {
            "limits": {"type": "object", "properties": {"rps": {"type": "integer"}}},
            "port": {"type": "integer", "maximum": 12345678901234567891},
        },
        "required": ["limits"],
    }
)


@pytest.fixture(scope="module")
def node(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start one node with authentication; ann can read and write a/."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client, ("ann", PermissionType.READWRITE, b"a/"))
    return cluster


@pytest.fixture
def root(node: Cluster) -> Iterator[Client]:
    """Connect as root, with a policy on a/ and nothing else."""
    with Client(node.urls, user="root", password="root-secret") as client:
        for policy in client.policy_list().policies:
            client.policy_delete(policy.prefix, force=True)
        Store(client.transport).delete_prefix("a/")
        client.policy_set(Policy(b"a/", SCHEMA, keep_versions=1000, require_message=True))
        yield client


@pytest.fixture
def db(node: Cluster, root: Client) -> Iterator[Store]:
    """Connect as ann."""
    with connect(node.urls, user="ann", password="ann-secret") as db:
        db.put("a/limits", '{"rps": 100, "burst": 5}', message="initial limit")
        yield db


def open_as(open_page: OpenPage, node: Cluster, user: str, place: str) -> Page:
    page = open_page(node.urls[0], f"#/{place}")
    log_in(page, user)
    expect(page.get_by_role("button", name=f"Log out {user}")).to_be_visible()
    return page


def button(within: Page | Locator, name: str) -> Locator:
    return within.get_by_role("button", name=name, exact=True)


def confirm_with_message(page: Page, action: str, message: str) -> None:
    """Check that the dialog insists on a message, then enter one."""
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Message").fill("  ")
    button(dialog, action).click()
    expect(dialog).to_contain_text("required by the policy")
    dialog.get_by_label("Message").fill(message)
    button(dialog, action).click()


def last_message(db: Store, key: str) -> tuple[str, str]:
    version = list(db.history(key))[-1]
    return version.user, version.message


def test_editor_validates_and_records_the_message(
    open_page: OpenPage, node: Cluster, db: Store
) -> None:
    page = open_as(open_page, node, "ann", "key/a/limits")
    button(page, "Edit").click()
    page.locator("textarea").fill('{"rps": "many"}')
    violations = page.get_by_role("list", name="Violations")
    expect(violations).to_have_text('/rps: "many" is not an integer (type)')
    assert faults(page) == []
    page.locator("textarea").fill('{"rps": 200, "burst": 5}')
    expect(page.get_by_text("The value matches the policy.")).to_be_visible()
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("dialog").get_by_label("Message")).to_be_focused()
    confirm_with_message(page, "Save", MESSAGE)
    versions = page.locator(".versions li")
    expect(versions.first.locator(".short-diff")).to_have_text('"rps": 100 → 200')
    expect(versions.first.locator(".author")).to_have_text(f"ann: {MESSAGE}")
    assert last_message(db, "a/limits") == ("ann", MESSAGE)
    assert page.locator("main img").count() == 0


def test_create_delete_and_restore_ask_for_a_message(
    open_page: OpenPage, node: Cluster, db: Store
) -> None:
    page = open_as(open_page, node, "ann", "key/a/new?new=1")
    page.locator("textarea").fill("1")
    button(page, "Create").click()
    expect(page.get_by_label("Message")).to_be_focused()
    page.keyboard.type("add")
    page.keyboard.press("Enter")
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    assert last_message(db, "a/new") == ("ann", "add")
    go(page, "key/a/limits")
    expect(page.locator(".value")).to_contain_text("rps")
    button(page, "Delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("reject their values and cannot start")
    confirm_with_message(page, "Delete", "remove")
    expect(page.locator(".versions li").first).to_contain_text("Deleted ann: remove")
    page.locator(".versions summary").nth(1).click()
    button(page, "Restore…").click()
    confirm_with_message(page, "Restore", "undo")
    expect(page.get_by_text("Restored", exact=True)).to_be_visible()
    assert last_message(db, "a/limits") == ("ann", "undo")


def test_bulk_actions_validate_and_ask_for_a_message(
    open_page: OpenPage, node: Cluster, db: Store
) -> None:
    page = open_as(open_page, node, "ann", "bulk/a/?do=import")
    choose_file(page, "app.yaml", "name: shop\nport: high\n")
    button(page, "Import 2 keys…").click()
    expect(page.get_by_role("list", name="Violations")).to_contain_text("a/port")
    button(page, "Cancel").click()
    page.get_by_label("Select a/port").uncheck()
    button(page, "Import 1 key…").click()
    confirm_with_message(page, "Import 1 key", "import")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert last_message(db, "a/name") == ("ann", "import")
    assert set(values(db, "a/")) == {b"limits", b"name"}
    go(page, "bulk/a/?do=delete")
    button(page, "Delete 2 keys…").click()
    confirm_with_message(page, "Delete 2 keys", "clean up")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    assert last_message(db, "a/name") == ("ann", "clean up")


def test_lists_show_values_authors_and_changes(
    open_page: OpenPage, node: Cluster, db: Store
) -> None:
    start = db.put("a/port", "80", message="first port")
    db.put("a/limits", '{"rps": 100,\n "burst": 9}', message="more burst")
    db.delete("a/port", message="no port")
    page = open_as(open_page, node, "ann", "keys/a/")
    expect(page.locator(".row .preview")).to_have_text('{"rps": 100, "burst": 9}')
    expect(page.locator(".row time")).to_contain_text("s ago")
    burst, port = '"burst": 5 → 9 ann: more burst', "80 ann: no port"
    go(page, f"changes/a/?revision={start}")
    expect(page.locator(".revision .short-diff")).to_have_text(["80", '"burst": 5 → 9'])
    expect(page.locator(".revision .author")).to_have_text(["ann: no port", "ann: more burst"])
    assert faults(page) == []
    go(page, f"past/a/?revision={start}")
    expect(page.locator("[data-screen=past] .change-summary")).to_have_text([burst, port])
    button(page, "Restore 2 keys…").click()
    confirm_with_message(page, "Restore 2 keys", "go back")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    assert last_message(db, "a/port") == ("ann", "go back")


def test_retained_history_is_paged_after_compaction(
    open_page: OpenPage, node: Cluster, root: Client, db: Store
) -> None:
    for number in range(450):
        db.put("a/many", str(number), message=f"m{number}")
    root.compact(db.put("a/port", "80", message="last"))
    page = open_as(open_page, node, "ann", "key/a/many")
    versions = page.locator(".versions li")
    expect(versions.first).to_contain_text("448 → 449")
    while (shown := versions.count()) < 450:
        button(page, "Show older versions").click()
        expect(versions).not_to_have_count(shown)
    expect(versions).to_have_count(450)
    expect(versions.last.locator(".author")).to_have_text("ann: m0")


def test_root_creates_edits_and_deletes_a_policy(
    open_page: OpenPage, node: Cluster, root: Client
) -> None:
    root.put("b/port", "high")
    page = open_as(open_page, node, "root", "policies/")
    button(page, "New policy").click()
    page.get_by_role("textbox", name="Prefix", exact=True).fill("b/")
    page.get_by_label("JSON Schema").fill("{")
    button(page, "Save").click()
    expect(page.get_by_role("alert")).to_contain_text("JSON")
    page.get_by_label("JSON Schema").fill(SCHEMA)
    page.get_by_role("spinbutton", name="Keep history for").fill("90")
    page.get_by_label("Mask the values").check()
    button(page, "Save").click()
    expect(page.get_by_role("list", name="Violations")).to_contain_text("b/port")
    assert faults(page) == []
    assert root.policy_list("b/").policies == []
    button(page, "Save anyway").click()
    expect(page.get_by_text("history of 90 days")).to_be_visible()
    expected = Policy(b"b/", SCHEMA, keep_seconds=90 * 86400, secret=True)
    assert root.policy_list("b/").policies == [expected]
    root.put("b/port", "80")
    button(page, "Edit").click()
    page.get_by_role("spinbutton", name="Keep history for").fill("1")
    button(page, "Save").click()
    expect(page.get_by_role("dialog")).to_contain_text("deleted permanently")
    button(page.get_by_role("dialog"), "Save").click()
    expect(page.get_by_text("history of 1 day")).to_be_visible()
    assert root.policy_list("b/").policies == [Policy(b"b/", SCHEMA, 0, 86400, secret=True)]
    button(page, "Delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("would unmask stored secrets")
    button(page.get_by_role("dialog"), "Delete").click()
    expect(page.get_by_role("table", name="Policies").get_by_role("link")).to_have_text(["a/"])


def test_lost_rules_are_confirmed_and_an_empty_history_field_keeps_the_limit(
    open_page: OpenPage, node: Cluster, root: Client
) -> None:
    nested = f"a/{MARKUP}/"
    page = open_as(open_page, node, "root", "policies/")
    button(page, "New policy").click()
    page.get_by_role("textbox", name="Prefix", exact=True).fill(nested)
    page.get_by_label("Mask the values").check()
    button(page, "Save").click()
    dialog = page.get_by_role("dialog")
    expect(page.get_by_text("schema (inherited)")).to_be_visible()
    assert root.policy_list(nested, exact=True).policies[0].keep_versions == 1000
    button(page, "Edit").click()
    page.get_by_role("spinbutton", name="Keep versions").fill("")
    button(page, "Save").click()
    expect(dialog).to_contain_text("all retained versions are deleted permanently")
    button(dialog, "Save").click()
    button(page, "Delete").click()
    expect(dialog).to_contain_text("lose the secret masking")
    button(dialog, "Cancel").click()
    expected = Policy(prefix=nested.encode(), require_message=True, secret=True)
    assert root.policy_list(nested, exact=True).policies == [expected]


def test_other_users_only_read_policies(open_page: OpenPage, node: Cluster, root: Client) -> None:
    page = open_as(open_page, node, "ann", "policies/a/?do=edit")
    expect(page.get_by_role("region", name="Schema")).to_contain_text("12345678901234567891")
    expect(page.get_by_text("Only root and a prefix's admins")).to_be_visible()
    expect(button(page, "Edit")).to_have_count(0)


def test_form_keeps_the_rollout_rules(open_page: OpenPage, node: Cluster, root: Client) -> None:
    root.policy_update("a/", require_approval=True, check_formats=True)
    page = open_as(open_page, node, "root", "policies/a/?do=edit")
    expect(page.get_by_label("Require a rollout for every change")).to_be_checked()
    page.get_by_label("Mask the values as secrets").check()
    button(page, "Save").click()
    expect(page.get_by_text("Policy saved")).to_be_visible()
    (saved,) = root.policy_list().policies
    assert saved.secret
    assert (saved.require_rollout, saved.require_approval, saved.check_formats) == (True,) * 3

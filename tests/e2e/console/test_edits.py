"""No edit or secret is lost or ignored, for root and for a team's admin."""

import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from playwright.sync_api import Page, Route, expect

from kvstore import types as t
from kvstore.client import Client, Store
from kvstore.tools.teams import add_team
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.console.bulk import choose_file, confirm_action, export_as, values
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.console.editor import editor, set_text, text_of
from tests.e2e.console.rollouts import button
from tests.e2e.console.support import faults, log_in
from tests.support.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def node(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start a node on which ``ann`` is the admin of the team ``shop``, and ``bob`` a writer."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        client.user_add("ann", "ann-secret")
        add_team(client, "shop", leads=["ann"])
        add_users(client, ("bob", t.PermissionType.READWRITE, b"config/shop."))
    return cluster


class Desk(NamedTuple):
    """A user's page, that user's client, a colleague's store, and a prefix of one test."""

    page: Page
    user: Client
    db: Store
    prefix: str

    def put(self, **entries: str) -> None:
        for name, value in entries.items():
            self.db.put(self.prefix + name, value)

    def stored(self, folder: str = "") -> dict[str, str]:
        return {k.decode(): v.decode() for k, v in values(self.db, self.prefix + folder).items()}

    def mask(self, name: str) -> None:
        self.user.policy_set(t.Policy((self.prefix + name).encode(), secret=True))


@pytest.fixture(params=["root", "ann"])
def desk(request: pytest.FixtureRequest, node: Cluster, open_page: OpenPage) -> Iterator[Desk]:
    name = request.param
    page = open_page(node.urls[0], "#/keys/config/shop.", viewport={"width": 1280, "height": 800})
    log_in(page, name)
    with (
        Client(node.urls, user=name, password=f"{name}-secret") as user,
        Client(node.urls, user="root", password="root-secret") as root,
    ):
        yield Desk(page, user, Store(root.transport), f"config/shop.{secrets.token_hex(3)}/")


def save_document(page: Page) -> None:
    button(page, "Save…").click()
    button(page.get_by_role("dialog"), "Save").click()
    expect(page.get_by_text("Saved as revision").last).to_be_visible()
    expect(editor(page)).to_be_editable()


def test_secret_survives_a_copy_and_stays_masked_in_a_rename(desk: Desk) -> None:
    page, prefix = desk.page, desk.prefix
    desk.put(**{"test/same": "1", "test/port": "2", "test/password": "hunter1"})
    desk.put(**{"live/same": "1", "live/port": "1", "live/password": "hunter2"})
    desk.mask("test/password")
    go(page, f"key/{prefix}live/password")
    button(page, "Mark as secret…").click()
    assert faults(page) == []
    button(page, "Mark as secret").click()
    expect(button(page, "Reveal and edit")).to_be_visible()
    expect(button(page, "Mark as secret…")).to_have_count(0)
    assert "hunter" not in page.content()

    go(page, f"bulk/{prefix}test/?do=copy&to={prefix}live/&overwrite=yes")
    summary = "Preview: 1 overwritten. 1 key is already identical. 1 existing secret is"
    expect(page.get_by_text(summary)).to_be_visible()
    button(page, "Select all").click()
    confirm_action(page, "Copy 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert desk.stored("live/") == {"same": "1", "port": "2", "password": "hunter2"}
    button(page, "Preview").click()
    expect(button(page, "Copy 0 keys…")).to_be_disabled()
    page.get_by_label(f"Select {prefix}live/password").check()
    confirm_action(page, "Copy 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert desk.stored("live/")["password"] == "hunter1"

    go(page, f"bulk/{prefix}live/?do=rename&to={prefix}prod/")
    expect(page.get_by_text(f"policy is first set on {prefix}prod/password")).to_be_visible()
    confirm_action(page, "Rename 3 keys")
    expect(page.get_by_text("Done: 3 keys")).to_be_visible()
    assert desk.stored("prod/") == desk.stored("test/")
    for folder in ("prod", "live"):
        go(page, f"key/{prefix}{folder}/password")
        expect(page.locator(".versions li").first).to_be_visible()
        assert "hunter" not in page.content()


@pytest.mark.parametrize("desk", ["bob"], indirect=True)
def test_user_who_cannot_set_policies_cannot_unmask_by_renaming(desk: Desk) -> None:
    page, key = desk.page, f"{desk.prefix}old/password"
    desk.put(**{"old/password": "hunter2", "old/port": "1"})
    Client.of(desk.db.transport).policy_set(t.Policy(key.encode(), secret=True))
    go(page, f"key/{desk.prefix}old/port")
    expect(button(page, "Edit")).to_be_visible()
    expect(button(page, "Mark as secret…")).to_have_count(0)
    go(page, f"bulk/{desk.prefix}old/?do=rename&to={desk.prefix}new/")
    expect(page.get_by_role("alert")).to_contain_text(f"{key} would not be secret")


def test_export_does_not_undo_a_later_change(desk: Desk) -> None:
    page, dialog = desk.page, desk.page.get_by_role("dialog")
    desk.put(port="1")
    go(page, f"bulk/{desk.prefix}?do=export")
    files = {form: export_as(page, form) for form in ("yaml", "json", "zip")}
    desk.put(port="2")
    go(page, f"bulk/{desk.prefix}?do=import")
    for form, content in files.items():
        with page.expect_response("**/ui/change"):
            choose_file(page, f"export.{form}", content)
        button(page, "Import 1 key…").click()
        expect(dialog).to_contain_text("port changed after this file was exported")
        expect(button(dialog, "Import 1 key")).to_be_disabled()
        button(dialog, "Cancel").click()


def test_corrected_file_is_read_again_in_its_encoding(desk: Desk, tmp_path: Path) -> None:
    page, file = desk.page, tmp_path / "shop.properties"
    go(page, f"bulk/{desk.prefix}?do=import")
    chooser = page.get_by_label("Choose files")
    file.write_text("city=Koeln\n")
    chooser.set_input_files(file)
    expect(button(page, "Import 1 key…")).to_be_visible()
    # Unlike Playwright, a browser fires no event if the input still has the same file.
    expect(chooser).to_have_value("")
    file.write_bytes("city=Köln\n".encode("latin-1"))
    chooser.set_input_files(file)
    expect(page.get_by_role("alert")).to_contain_text("line 1 is not UTF-8")
    expect(page.get_by_role("alert")).not_to_contain_text("--encoding")
    page.get_by_label("Encoding").select_option("windows-1252")
    confirm_action(page, "Import 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert desk.stored() == {"city": "Köln"}


def test_edit_of_a_whole_file_reaches_readers_and_keeps_a_colleagues(desk: Desk) -> None:
    page = desk.page
    desk.db.put(desk.prefix, "# Shop.\nport: 1\nhost: a\nzone: x\n")
    go(page, f"bulk/{desk.prefix}?do=import")
    choose_file(page, "shop.yaml", b"port: 2\nzone: y\n")
    confirm_action(page, "Import 2 keys")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    go(page, f"document/{desk.prefix}")
    mine = text_of(page).replace("port: 1", "port: 3")
    desk.db.put(desk.prefix, "# Shop.\nport: 1\nhost: b\nzone: x\n")
    set_text(page, mine)
    button(page, "Merge…").click()
    page.get_by_label("Both").check()
    button(page, "Continue editing").click()
    expect(page.get_by_text(f"Saving deletes {desk.prefix}port, which")).to_be_visible()
    save_document(page)
    editor(page).press("Control+z")
    merged = "# Shop.\nport: 3\nhost: b\nzone: x\n"
    assert text_of(page) == merged
    assert desk.stored() == {"": merged, "zone": "y"}


def test_editor_names_a_deleted_secret_and_undoes_only_own_edits(desk: Desk) -> None:
    page = desk.page
    desk.put(port="80", host="a", password="hunter2")
    desk.mask("password")
    go(page, f"document/{desk.prefix}")
    expect(page.get_by_text("removing the line deletes it")).to_be_visible()
    set_text(page, "host: a\nport: '80'\n")
    warning = f"Saving deletes 1 secret: {desk.prefix}password"
    expect(page.get_by_text(warning)).to_be_visible()
    desk.put(host="theirs")
    button(page, "Save…").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(warning)
    expect(dialog.locator("li", has_text="password").locator(".badge")).to_have_text(
        ["deleted", "secret"]
    )
    button(dialog, "Save").click()
    expect(editor(page)).to_contain_text("theirs")
    expect(editor(page)).to_be_editable()
    saved = text_of(page)
    editor(page).press("x")
    assert text_of(page) != saved
    for _ in range(3):
        editor(page).press("Control+z")
    assert text_of(page) == saved
    assert desk.stored() == {"port": "80", "host": "theirs"}


def test_selected_deletion_keeps_the_check_for_neighbors(desk: Desk) -> None:
    page, dialog = desk.page, desk.page.get_by_role("dialog")
    desk.put(**{"shop/a": "1", "shop/b": "1", "shop-admin/a": "1"})
    go(page, f"bulk/{desk.prefix}shop?do=delete")
    page.get_by_label(f"Select {desk.prefix}shop/a").uncheck()
    button(page, "Delete 2 keys…").click()
    expect(dialog).to_contain_text(f"also covers '{desk.prefix}shop-admin/'")
    expect(button(dialog, "Delete 2 keys")).to_be_disabled()
    button(dialog, "Cancel").click()
    page.get_by_label(f"Select {desk.prefix}shop-admin/a").uncheck()
    confirm_action(page, "Delete 1 key")
    expect(page.get_by_text("Done: 1 key")).to_be_visible()
    assert desk.stored() == {"shop/a": "1", "shop-admin/a": "1"}


def test_rollout_options_have_own_lines_and_notices_end_with_the_rollout(desk: Desk) -> None:
    page, dialog = desk.page, desk.page.get_by_role("dialog")
    desk.put(port="1")
    desk.user.policy_set(t.Policy(desk.prefix.encode(), require_approval=True))

    def add_warning(route: Route) -> None:
        response = route.fetch()
        warnings = {"warnings": ["few canaries"]} if route.request.method == "POST" else {}
        route.fulfill(response=response, json=response.json() | warnings)

    page.route(f"**/v1/rollouts/{desk.prefix}", add_warning)
    go(page, f"key/{desk.prefix}port?edit")
    page.locator("textarea").fill("2")
    button(page, "Save").click()
    dialog.get_by_label("Steps").fill("none")
    boxes = dialog.locator(".rollout-settings [type=checkbox]")
    assert len(set(boxes.evaluate_all("all => all.map((box) => box.offsetLeft)"))) == 1
    button(dialog, "Request approval").click()
    expect(page.locator(".notices")).to_contain_text("few canaries")
    page.get_by_role("button", name="Abort").click()
    dialog.get_by_role("button", name="Abort").click()
    expect(page.locator(".notices")).not_to_contain_text("few canaries")
    expect(page.locator("nav .badges")).not_to_contain_text("awaiting")
    page.unroute_all(behavior="ignoreErrors")


@pytest.mark.parametrize("is_closed", [False, True], ids=["open", "closed"])
def test_logout_clears_the_page_and_ends_the_session_once_the_member_responds(
    desk: Desk, is_closed: bool
) -> None:
    page, url = desk.page, desk.page.url
    desk.put(password="hunter2")
    go(page, f"key/{desk.prefix}password")
    expect(page.locator(".value")).to_contain_text("hunter2")
    page.route("**/ui/session", lambda route: route.abort("connectionrefused"))
    with page.expect_event("requestfailed", lambda request: request.method == "DELETE"):
        page.get_by_role("button", name="Log out").click()
    expect(page.get_by_role("heading", name="Logging out")).to_be_visible()
    assert "hunter2" not in page.content()
    if is_closed:
        page.close()
        page = page.context.new_page()
        page.goto(url)
    else:
        page.unroute("**/ui/session")
    expect(page.get_by_role("dialog", name="Log in")).to_be_visible()
    assert page.context.cookies() == []


def test_save_during_a_leader_change_is_applied_once_and_reported(
    new_cluster: ClusterMaker, authority: Authority, open_page: OpenPage
) -> None:
    cert, key = authority.pair("member")
    flags = [f"--{peer}cert-file={cert}" for peer in ("", "peer-")]
    flags += [f"--{peer}key-file={key}" for peer in ("", "peer-")]
    flags += [f"--peer-trusted-ca-file={authority.file}", "--bcrypt-cost=4"]
    cluster = new_cluster(flags=flags, tls=authority.client("client"), peers_too=True)
    leader, url = cluster.leader(), cluster.followers()[0].client_url
    with cluster.client() as client:
        client.put("a/", "port: 1\n")
        add_users(client)
    page = open_page(url, "#/document/a/", ignore_https_errors=True)
    log_in(page)
    set_text(page, "port: 2\n")
    button(page, "Save…").click()
    save = button(page.get_by_role("dialog"), "Save")
    expect(save).to_be_enabled()
    statuses = []

    def lose_leader_and_response(route: Route) -> None:
        leader.kill()
        statuses.append(route.fetch(timeout=60_000).status)
        route.abort("connectionreset")

    page.route("**/ui/change", lose_leader_and_response, times=1)
    save.click()
    expect(page.locator(".notices")).to_contain_text("Saved", timeout=60_000)
    expect(editor(page)).to_be_editable()
    expect(page.locator("#document-status")).to_be_empty()
    assert statuses in ([200], [503]), "the first attempt was applied, or found no leader"
    with Client([url], user="ann", password="ann-secret", tls=cluster.tls) as ann:
        (stored,) = ann.get("a/").kvs
    assert (stored.value, stored.version) == (b"port: 2\n", 2)

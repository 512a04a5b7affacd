"""The console and the CLI give the same warnings before a destructive action."""

import shlex
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, Route, expect

from kvstore.cli.main import main
from kvstore.client import Client, Store
from kvstore.types import PermissionType
from tests.e2e.browser import Browser
from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.console.support import log_in_with_password
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

ROUTE = "gateway/routes/invoices"
OPEN = "path: /invoices/*\nservice: billing\n"
PROTECTED = OPEN + "allow: {groups: [staff]}\n"
MARKUP = "<img src=x onerror=alert(1)>"

Cli = Callable[[str, str], list[str]]


@pytest.fixture
def cli(capfd: pytest.CaptureFixture[str]) -> Cli:
    """Return a function that runs a command against a URL and returns its warnings."""

    def cli(url: str, command: str) -> list[str]:
        assert main([f"--endpoints={url}", *shlex.split(command)]) == 0
        lines = capfd.readouterr().err.splitlines()
        return [line.removeprefix("warning: ") for line in lines if line.startswith("warning: ")]

    return cli


def expect_warnings(page: Page, warnings: list[str]) -> None:
    """Check the warnings of the open dialog, and cancel it."""
    assert warnings
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("list", name="Warnings").get_by_role("listitem")).to_have_text(
        warnings
    )
    dialog.get_by_role("button", name="Cancel").click()
    expect(dialog).to_be_hidden()


def click(page: Page, place: str, button: str) -> None:
    go(page, place)
    page.get_by_role("button", name=button).first.click()


def test_key_actions_give_the_same_warnings(
    page: Page, db: Store, shared_cluster: Cluster, cli: Cli
) -> None:
    url = shared_cluster.urls[0]
    db.put(ROUTE, PROTECTED)
    db.put("gateway/consumers/ada", f"groups: [staff]\nkeys: [{{sha256: {'a' * 64}}}]")
    deletion = cli(url, "gateway delete consumers/ada --dry-run")
    click(page, "key/gateway/consumers/ada", "Delete")
    expect_warnings(page, deletion)
    click(page, "bulk/gateway/consumers/?do=rename&to=copy/", "Rename 1 key…")
    expect_warnings(page, deletion)
    click(page, "bulk/gateway/?do=delete", "Delete 2 keys…")
    expect_warnings(page, cli(url, "del gateway/ --prefix --dry-run"))


def test_key_actions_that_expose_a_service_must_be_forced(page: Page, db: Store) -> None:
    def expect_rejection() -> None:
        dialog = page.get_by_role("dialog")
        expect(dialog).to_contain_text("exposes service billing")
        expect(dialog.get_by_label("Force this change")).to_be_visible()
        dialog.get_by_role("button", name="Cancel").click()
        expect(dialog).to_be_hidden()

    db.put("services/billing/1", "127.0.0.1:80")
    opened = db.put(ROUTE, OPEN)
    db.put(ROUTE, PROTECTED)
    click(page, f"key/{ROUTE}", "Delete")
    expect_rejection()
    click(page, f"past/gateway/routes/?revision={opened}", "Restore 1 key…")
    expect_rejection()
    click(page, f"key/{ROUTE}", "Edit")
    page.locator("textarea").fill(OPEN)
    page.keyboard.press("Control+Enter")
    expect_rejection()
    assert [item.text for item in db.items(ROUTE)] == [PROTECTED]


def test_instance_actions_give_the_same_warnings(
    page: Page, db: Store, shared_cluster: Cluster, cli: Cli
) -> None:
    with db.lease(60) as lease:
        key = f"services/{MARKUP}/only"
        db.put(key, "127.0.0.1:80", lease=lease)
        warnings = cli(shared_cluster.urls[0], f"lease revoke {lease.id:x} --dry-run")
        for place, button in (
            (f"leases/0x{lease.id:x}", "Revoke"),
            (f"services/{MARKUP}", "Drain only"),
            (f"key/{key}", "Delete"),
        ):
            click(page, place, button)
            expect_warnings(page, warnings)


def test_confirming_before_a_warning_arrives_does_not_count(page: Page, db: Store) -> None:
    db.put(ROUTE, PROTECTED)
    held: list[Route] = []
    go(page, f"key/{ROUTE}")
    button = page.get_by_role("button", name="Delete").first
    button.wait_for()
    page.route("**/ui/change", lambda route: held.append(route), times=1)
    with page.expect_request("**/ui/change"):
        button.click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name="Delete").click(force=True)
    held[0].fulfill(status=429, json={"message": "too many checks"})
    expect(dialog).to_contain_text("cannot check the consequences: too many checks")
    assert db.get(ROUTE) is not None
    dialog.get_by_role("button", name="Delete").click()
    expect(dialog).to_be_hidden()
    wait_for("the route is deleted", lambda: db.get(ROUTE) is None, 30)


@pytest.fixture
def secured(new_cluster) -> str:
    """Return the URL of a secured node, where ann may write one route and its service."""
    cluster: Cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    client: Client
    with cluster.client() as client:
        for name in ("root", "ann"):
            client.user_add(name, name)
            client.role_add(name)
            client.user_grant_role(name, name)
        client.role_grant_permission("ann", PermissionType.READWRITE, ROUTE)
        client.role_grant_permission(
            "ann", PermissionType.READWRITE, "services/billing/", "services/billing0"
        )
        client.token_create("web", ["ann"])
        client.put(ROUTE, OPEN)
        client.auth_enable()
    return cluster.urls[0]


def test_access_actions_give_the_same_warnings(open_page: OpenPage, secured: str, cli: Cli) -> None:
    page = open_page(secured, "#/users/")
    log_in_with_password(page, "root", "root")
    for button, command in (
        ("Delete the user ann", "user delete ann"),
        ("Revoke the role ann from ann", "user revoke-role ann ann"),
        (f"Revoke: read and write the key {ROUTE}", f"role revoke-permission ann {ROUTE}"),
        ("Delete the role ann", "role delete ann"),
    ):
        page.get_by_role("button", name=button).click()
        expect(page.get_by_role("dialog")).to_contain_text("This would ")
        expect_warnings(page, cli(secured, f"--user=root:root {command} --dry-run"))
    page.get_by_role("button", name="Disable…").click()
    expect(page.get_by_role("list", name="Warnings")).to_be_visible()
    expect_warnings(page, cli(secured, "--user=root:root auth disable"))


def test_least_privilege_user_sees_which_check_was_skipped(
    open_page: OpenPage, secured: str, cli: Cli
) -> None:
    page = open_page(secured, f"#/key/{ROUTE}")
    log_in_with_password(page, "ann", "ann")
    page.get_by_role("button", name="Delete").first.click()
    warnings = cli(secured, f"--user=ann:ann del {ROUTE} --dry-run")
    assert [warning.startswith("cannot check") for warning in warnings] == [True]
    expect_warnings(page, warnings)


def test_checks_require_a_same_origin_login(secured: str) -> None:
    browser, path, body = Browser(), "/ui/change", '{"batch": {}, "dry_run": true}'
    assert browser.send(secured, path, "POST", body).status == 401
    browser.log_in(secured, "ann", "ann")
    assert browser.send(secured, path, "POST", body).status == 200
    assert browser.send(secured, path, "POST", body, page="").status == 403
    path = "/ui/consequences/auth/role/delete"
    assert browser.send(secured, path, "POST", '{"role": "ann"}').status == 403

"""Tests for the Users screen."""

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect

from kvstore.client import Client
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.service_pages import rows_of
from tests.e2e.console.support import log_in_with_password, press

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def one(new_cluster) -> Cluster:
    cluster: Cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    return cluster


@pytest.fixture
def client(one: Cluster) -> Iterator[Client]:
    with one.client() as client:
        yield client


def test_enabling_authentication_creates_root(
    open_page: OpenPage, one: Cluster, client: Client
) -> None:
    page = open_page(one.urls[0], "#/users/")
    expect(page.get_by_text("Authentication is disabled.")).to_be_visible()
    press(page, "Enable…", ("Password for the new root user", "top"), done="Enable")
    expect(page.get_by_text("Authentication is enabled")).to_be_visible()
    # The page is already logged in as root.
    expect(page.get_by_role("button", name="Log out root")).to_be_visible()
    press(page, "Add a role…", ("Name", "web"), ("Key or prefix", "web/"), done="Add")
    expect(page.get_by_role("row", name=re.compile("^web"))).to_contain_text(
        "read and write keys with prefix web/"
    )
    press(page, "Add a user…", ("Name", MARKUP), ("Password", "pw"), done="Add")
    row = page.get_by_role("row", name=re.compile("^<img"))
    expect(row).to_contain_text("no access to keys")
    row.get_by_role("button", name=re.compile("^Grant a role")).click()
    page.get_by_role("dialog").get_by_label("Role").select_option("web")
    page.get_by_role("dialog").get_by_role("button", name="Grant").click()
    expect(row.locator(".tag")).to_contain_text("web")
    with Client([one.urls[0]], 10, user=MARKUP, password="pw") as user:
        user.put("web/a", "1")
    press(page, "Disable…", done="Disable")
    expect(page.get_by_text("Authentication is disabled.")).to_be_visible()


def test_permission_check_explains_its_result(
    open_page: OpenPage, one: Cluster, client: Client
) -> None:
    client.user_add(MARKUP, "pw")
    for role, kind, key, end in (
        ("first", PermissionType.READ, b"a/", b"a0"),
        ("second", PermissionType.READWRITE, b"a0", b"b"),
        (MARKUP, PermissionType.READ, b"one", b""),
        ("left", PermissionType.READ, b"u/", b"u/m"),
        ("right", PermissionType.READ, b"u/m", b"u0"),
    ):
        client.role_add(role)
        client.role_grant_permission(role, kind, key, end)
        client.user_grant_role(MARKUP, role)
    page = open_page(one.urls[0], "#/users/")
    response = page.locator(".may ~ [role=status]")
    form = page.locator("form.may")
    form.get_by_label("Can").fill(MARKUP)
    for what, scope, keys, expected in (
        ("read", "prefix", "a/b", "through the role first: read keys with prefix a/"),
        ("read", "prefix", "a", "No: none of the roles"),
        ("write", "key", "a/b", "grants write access to this key"),
        ("read", "key", "one", f"through the role {MARKUP}: read the key one"),
        ("read", "prefix", "one", "but not the keys from one\\x00 onward"),
        # Only both roles together cover the range.
        ("read", "prefix", "u/", "and through the role right"),
        ("manage", "prefix", "", "requires the root role"),
    ):
        form.get_by_label("Action").select_option(what)
        if what != "manage":
            form.get_by_label("Scope").select_option(scope)
            form.get_by_label("Key or prefix").fill(keys)
        form.get_by_role("button", name="Check").click()
        expect(response).to_contain_text(expected)
    page.reload()
    expect(response).to_contain_text("requires the root role")


def test_non_root_user_sees_only_their_own_permissions(
    open_page: OpenPage, one: Cluster, client: Client
) -> None:
    for name in ("root", "ada"):
        client.user_add(name, "pw")
        client.role_add(name)
        client.user_grant_role(name, name)
    client.role_grant_permission("ada", PermissionType.READ, b"app/", b"app0")
    client.put("secret", "", lease=client.lease_grant(600).ID)
    client.auth_enable()
    page = open_page(one.urls[0], "#/users/")
    log_in_with_password(page, "ada", "pw")
    expect(page.get_by_role("heading", level=1)).to_have_text("Permissions of ada")
    expect(page.get_by_text("read keys with prefix app/")).to_be_visible()
    expect(page.get_by_role("button", name=re.compile("^(Add|Delete|Disable)"))).to_have_count(0)
    page.get_by_label("Key or prefix").fill("app/x")
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("Yes, through the role ada")).to_be_visible()
    for place, expected in (
        ("leases/", "Listing leases requires"),
        ("services/", "ada cannot read keys under services/"),
        ("services/app", "ada cannot read keys under services/app/"),
        ("gateway/", "You need read permission on gateway/members/"),
    ):
        page.goto(f"{one.urls[0]}/ui/#/{place}")
        expect(page.get_by_text(expected).first).to_be_visible()


def test_users_roles_and_permissions_can_be_removed(
    open_page: OpenPage, one: Cluster, client: Client
) -> None:
    client.user_add("ada", "pw")
    client.role_add("web")
    client.role_grant_permission("web", PermissionType.READWRITE, b"\0", b"\0")
    client.user_grant_role("ada", "web")
    page = open_page(one.urls[0], "#/users/")
    expect(page.get_by_text("read and write all keys")).to_be_visible()
    press(page, "Revoke: read and write all keys", done="Revoke")
    expect(page.get_by_text("read and write all keys")).to_have_count(0)
    assert client.role_get("web").perm == []
    press(page, "Revoke the role web from ada", done="Revoke")
    expect(page.get_by_role("button", name="Revoke the role web from ada")).to_have_count(0)
    assert client.user_get("ada").roles == []
    press(page, "Delete the role web", done="Delete")
    expect(page.get_by_role("button", name="Delete the role web")).to_have_count(0)
    press(page, "Change the password of ada", ("New password", "other"), done="Change")
    press(page, "Delete the user ada", done="Delete")
    expect(page.get_by_text("There are no users.")).to_be_visible()
    assert (client.user_list().users, client.role_list().roles) == ([], [])


def test_rows_are_read_with_one_request(open_page: OpenPage, one: Cluster, client: Client) -> None:
    for name in ("ada", "bob", "eve"):
        client.role_add(f"{name}-role")
        client.role_grant_permission(f"{name}-role", PermissionType.READ, f"{name}/", f"{name}0")
        client.user_add(name, "pw")
        client.user_grant_role(name, f"{name}-role")
    page = open_page(one.urls[0], "#/users/")
    users, roles = (rows_of(page, name) for name in ("Users", "Roles"))
    expect(users).to_contain_text(["adaada-role", "bobbob-role", "eveeve-role"])
    expect(roles).to_contain_text(["prefix ada/", "prefix bob/", "prefix eve/"])

    paths: list[str] = []
    page.on("request", lambda request: paths.append(urlsplit(request.url).path))
    client.role_delete("eve-role")
    page.get_by_label("Find").fill("ev")
    expect(users).to_contain_text(["evenone"])
    expect(roles).to_contain_text(["eve-roleno permissions"])
    assert [path for path in paths if re.search("/auth/|/accounts", path)] == ["/ui/accounts"]

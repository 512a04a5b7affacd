"""Tests for the Tokens screen, and for changing one's own password."""

import re

import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import log_in_with_password

pytestmark = [pytest.mark.e2e, pytest.mark.long]

NAME = "<b>web?#"


@pytest.fixture
def secured(new_cluster: ClusterMaker) -> Cluster:
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        client.role_add("web")
        client.role_grant_permission("web", PermissionType.READWRITE, "web/", "web0")
        client.user_add("ann", "first")
        client.user_add("root", "top")
        client.user_grant_role("root", "root")
        client.auth_enable()
    return cluster


def take_secret(page: Page) -> str:
    dialog = page.get_by_role("dialog", name=f"Secret of {NAME}")
    secret = dialog.get_by_label("Secret").input_value()
    dialog.get_by_role("button", name="Close").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    return secret


def test_durations_carry_rounded_minutes(open_page: OpenPage, secured: Cluster) -> None:
    script = """async (seconds) => seconds.map((await import("/ui/lib/format.js")).duration)"""
    durations = open_page(secured.urls[0]).evaluate(script, [86399, 7500])
    assert durations == ["24 h 0 min", "2 h 5 min"]


def test_token_is_created_rotated_and_revoked(open_page: OpenPage, secured: Cluster) -> None:
    def write(token: str) -> None:
        with Client(secured.urls, 10, token=token) as client:
            client.put("web/a", "1")

    page = open_page(secured.urls[0], "#/tokens/")
    log_in_with_password(page, "root", "top")
    expect(page.get_by_text("There are no tokens.")).to_be_visible()
    page.get_by_role("button", name="Create a token…").click()
    dialog = page.get_by_role("dialog", name="Create a token")
    dialog.get_by_label("Name").fill(NAME)
    dialog.get_by_role("button", name="Create").click()
    # The dialog stays open until a role is chosen.
    dialog.get_by_label("web", exact=True).check()
    dialog.get_by_role("button", name="Create").click()
    first = take_secret(page)
    row = page.get_by_role("row").filter(has_text=NAME)
    expect(row).to_contain_text(re.compile("web.*in 90 days.*not seen"))
    write(first)

    row.get_by_role("button", name="Rotate").click()
    page.get_by_role("dialog").get_by_role("button", name="Rotate").click()
    second = take_secret(page)
    expect(row).to_contain_text(re.compile(r"in 90 days\s*old secret: in 2[34] h"))
    expect(row).not_to_contain_text("not seen")
    write(first)
    write(second)

    row.get_by_role("button", name="Revoke").click()
    expect(page.get_by_role("dialog")).to_contain_text(f"This would revoke token {NAME}")
    page.get_by_role("dialog").get_by_role("button", name="Revoke").click()
    expect(page.get_by_text("There are no tokens.")).to_be_visible()
    for secret in (first, second):
        with pytest.raises(KvError, match="invalid auth token"):
            write(secret)


def test_user_changes_their_password_and_stays_logged_in(
    open_page: OpenPage, secured: Cluster
) -> None:
    page = open_page(secured.urls[0], "#/tokens/")
    log_in_with_password(page, "ann", "first")
    expect(page.get_by_text("Only root and a team's admins can view")).to_be_visible()
    page.get_by_role("link", name="Users").click()
    page.get_by_role("button", name="Change your password…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("New password").fill("second")
    dialog.get_by_label("Current password").fill("wrong")
    page.keyboard.press("Enter")
    expect(dialog.get_by_role("alert")).to_contain_text("The current password is wrong.")
    dialog.get_by_label("Current password").fill("first")
    page.keyboard.press("Enter")
    expect(page.get_by_text("Password changed")).to_be_visible()
    page.reload()
    expect(page.get_by_role("heading", level=1)).to_have_text("Permissions of ann")
    with Client(secured.urls, 10, user="ann", password="second") as client:
        assert client.user_get("ann").roles == []

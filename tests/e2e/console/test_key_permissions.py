"""Tests for key permissions and session expiry in the console."""

import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import expect

from kvstore.client import Client
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import log_in

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def auth_cluster(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start one node with authentication: ann can write under a/, and rob can only read there."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        for key in ("a/1", "a/2", "b/1", "c"):
            client.put(key, "secret" if key == "c" else "old")
        writes, reads = PermissionType.READWRITE, PermissionType.READ
        add_users(client, ("ann", writes, b"a/"), ("rob", reads, b"a/"))
    return cluster


def test_user_sees_only_readable_keys(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0], "#/keys/")
    log_in(page, "rob")
    rows = page.locator(".tree .row")
    expect(rows).to_have_count(1)
    expect(rows).to_contain_text("2 keys")
    expect(page.get_by_role("button", name="New key")).to_have_count(0)
    rows.click()
    page.locator(".row[title='a/1']").click()
    expect(page.locator(".value .content")).to_have_text("old")
    expect(page.get_by_text("You have read-only access to this key.")).to_be_visible()
    for name in ("Edit", "Delete"):
        expect(page.get_by_role("button", name=name, exact=True)).to_have_count(0)
    page.keyboard.press("e")
    expect(page.locator("textarea")).to_have_count(0)


def test_edits_survive_session_expiry(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0], "#/key/a/2")
    log_in(page, "ann")
    page.get_by_role("button", name="Edit", exact=True).click()
    page.locator("textarea").fill("typed")
    # Simulate 30 minutes of inactivity.
    page.context.clear_cookies()
    page.keyboard.press("Control+Enter")
    log_in(page, "ann")
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    expect(page.get_by_text("Saved as revision")).to_be_visible()
    with Client(auth_cluster.urls, user="ann", password="ann-secret") as client:
        assert client.get("a/2").kvs[0].value == b"typed"


def test_denied_key_shows_the_grant_command(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0], "#/key/c")
    log_in(page, "ann")
    expect(page.get_by_text("ann cannot read the key c")).to_be_visible()
    page.get_by_text("How an administrator can grant access").click()
    command = page.locator("pre").inner_text()
    assert command.endswith(" --user=root role grant-permission ann read c")
    program = f"{Path(sys.executable).parent}/{command}".replace("=root", "=root:root-secret")
    subprocess.run(program, shell=True, check=True, capture_output=True)
    page.reload()
    expect(page.locator(".value .content")).to_have_text("secret")


def test_denied_prefix_shows_the_grant_command(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0], "#/keys/b/")
    log_in(page, "ann")
    expect(page.get_by_text("ann cannot read keys under b/")).to_be_visible()
    expect(page.locator("pre")).to_contain_text("role grant-permission --prefix ann read b/")
    expect(page.get_by_role("button", name="New key")).to_have_count(0)
    page.goto(f"{auth_cluster.urls[0]}/ui/#/keys/")
    expect(page.get_by_role("button", name="New key")).to_be_visible()


def test_copied_commands_include_the_user(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0], "#/key/a/1")
    log_in(page, "rob")
    page.evaluate("navigator.clipboard.writeText = async (text) => { window.copied = text }")
    for form, word in (("curl", " -u rob "), ("kvstore", " --user=rob "), ("Python", 'user="rob"')):
        page.get_by_text("Copy as").click()
        page.get_by_role("button", name=form, exact=True).click()
        assert word in page.evaluate("window.copied")

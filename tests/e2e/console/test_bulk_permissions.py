"""Tests for permissions and copied commands on the screens that cover many keys."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore.client import connect
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import log_in
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def auth_cluster(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start a node where ann can write under ``app/`` and read under ``shared/``."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        client.put("shared/a", "old")
        for key in ("app/a", "app/b", "shared/a", "secret/a"):
            client.put(key, "needle")
        writes, reads = PermissionType.READWRITE, PermissionType.READ
        add_users(client, ("ann", writes, b"app/"), ("ann", reads, b"shared/"))
    return cluster


@pytest.fixture
def ann(open_page: OpenPage, auth_cluster: Cluster) -> Page:
    """Open the console as ann."""
    page = open_page(auth_cluster.urls[0], "#/leases/")
    log_in(page)
    return page


def show(page: Page, place: str) -> None:
    page.evaluate("place => { location.hash = place }", place)


def listed(page: Page, name: str) -> Locator:
    return page.get_by_role("list", name=name).get_by_role("listitem")


def test_user_is_directed_to_readable_prefixes(ann: Page) -> None:
    show(ann, "#/changes/?since=oldest")
    expect(listed(ann, "Changes, newest first")).to_have_count(4)
    show(ann, "#/past/")
    expect(ann.get_by_text("You can read only some of these keys")).to_be_visible()
    ann.get_by_role("link", name="app/").click()
    ann.get_by_role("link", name="All changes").click()
    expect(ann.get_by_text("Live", exact=True)).to_be_visible()
    expect(listed(ann, "Changes, newest first")).to_have_count(2)
    show(ann, "#/search/?text=needle")
    expect(listed(ann, "Results")).to_have_count(3)


def test_reader_is_offered_no_writes(ann: Page) -> None:
    show(ann, "#/bulk/shared/")
    expect(ann.get_by_role("navigation", name="Actions").get_by_role("link")).to_have_text(
        ["Export", "Copy"]
    )
    show(ann, "#/bulk/shared/?do=delete")
    expect(ann.get_by_text("ann cannot write keys under shared/")).to_be_visible()
    show(ann, "#/past/shared/?revision=2")
    expect(ann.get_by_role("heading", name="Differences")).to_be_visible()
    expect(ann.get_by_role("button", name="Restore")).to_have_count(0)
    show(ann, "#/bulk/shared/?do=copy&to=secret%2F")
    expect(ann.get_by_text("No write permission for keys under secret/")).to_be_visible()


PLACES = {
    "search": "#/search/copied/?text=the%20value&in=values",
    "changes": "#/changes/copied/?since=oldest",
    "past": "#/past/copied/?revision={revision}",
    "export": "#/bulk/copied/?do=export",
}


@needs("curl")
@pytest.mark.parametrize("place", PLACES)
def test_copied_commands_match_the_screen(
    page: Page, shared_cluster: Cluster, place: str, tmp_path: Path
) -> None:
    with connect(shared_cluster.urls) as db:
        revision = db.put(f"copied/it's {MARKUP}", "the value")
        page.evaluate("navigator.clipboard.writeText = async (text) => { window.copied = text }")
        show(page, PLACES[place].format(revision=revision))
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        for form in ("curl", "kvstore") if place == "changes" else ("curl", "kvstore", "Python"):
            page.get_by_text("Copy as").click()
            page.get_by_role("button", name=form, exact=True).click()
            program = [sys.executable, "-uc"] if form == "Python" else ["bash", "-c"]
            done = subprocess.run(
                ["timeout", "60", *program, page.evaluate("copied")],
                capture_output=True,
                text=True,
                cwd=tmp_path,
                env={**os.environ, "PATH": path},
                check=False,
            )
            wrote = (tmp_path / "DIRECTORY").is_dir()
            assert "copied/it's" in done.stdout or wrote, done.stderr
        db.delete_prefix("copied/")

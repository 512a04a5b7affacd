"""Tests for the Usage screen."""

import pytest
from playwright.sync_api import expect

from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PREFIX = "usage/<img src=x onerror=alert(1)>é/"


def test_heavy_client_and_prefix_are_listed(open_page: OpenPage, cluster: Cluster) -> None:
    own, other, _ = cluster.members
    with cluster.client() as client, client.clone([own.client_url]) as direct:
        for number in (0, 1, 2, 2):
            direct.put(f"{PREFIX}{number}", bytes(100_000))
    page = open_page(own.client_url, "#/usage/")
    expect(page.get_by_role("table", name="Heaviest clients")).to_contain_text("127.0.0.1")
    expect(page.get_by_role("table", name="Busiest prefixes")).to_contain_text(PREFIX)
    largest = page.get_by_role("table", name="Largest prefixes").get_by_role("row")
    folder = largest.filter(has=page.get_by_role("link", name=PREFIX, exact=True))
    expect(folder.get_by_role("cell")).to_have_text([PREFIX, "392 KiB", "98 KiB", "3"])
    link = page.get_by_role("link", name=other.name, exact=True)
    expect(link).to_have_attribute("href", f"{other.client_url}/ui/#/usage/?depth=2")

    page.get_by_role("link", name="Prefix depth 1").click()
    busiest = page.get_by_role("table", name="Busiest prefixes")
    busiest.get_by_role("link", name="usage/", exact=True).click()
    expect(page).to_have_url(f"{own.client_url}/ui/#/keys/usage/")

    page.route("**/v1/top*", lambda route: route.fulfill(status=403, json={"message": "denied"}))
    page.get_by_role("link", name="Cluster", exact=True).click()
    page.get_by_role("link", name="Usage", exact=True).click()
    expect(page.get_by_text("Viewing usage requires the root role.")).to_be_visible()

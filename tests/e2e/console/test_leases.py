"""Tests for the Leases screen."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Client
from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def client(shared_cluster: Cluster) -> Iterator[Client]:
    with shared_cluster.client() as client:
        yield client


def test_countdown_ticks_and_resets_on_renewal(page: Page, client: Client) -> None:
    lease = client.lease_grant(40).ID
    client.put(MARKUP, MARKUP, lease=lease)
    client.put("leases/other", "", lease=lease)
    page.goto(f"{page.url.partition('#')[0]}#/leases/")
    row = page.get_by_role("row", name=re.compile(f"0x{lease:x}"))
    expect(row.get_by_role("link", name=MARKUP)).to_be_visible()
    expect(row.locator(".time-left .words")).to_have_text(re.compile("^3[0-9] s$"))
    before = row.locator(".time-left .words").inner_text()
    expect(row.locator(".time-left .words")).not_to_have_text(before)
    row.get_by_role("link", name=f"0x{lease:x}").click()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"Lease 0x{lease:x}")
    expect(
        page.get_by_role("heading", name="2 keys, deleted when the lease expires")
    ).to_be_visible()
    page.get_by_role("button", name="Renew").click()
    expect(page.locator(".time-left .words")).to_have_text(re.compile("^(40|39) s$"))
    client.lease_revoke(lease)
    expect(page.get_by_text(f"Lease 0x{lease:x} not found")).to_be_visible()


def test_revoke_lists_the_keys_to_delete(page: Page, client: Client) -> None:
    lease = client.lease_grant(600).ID
    for key in (MARKUP, "revoked/a", "revoked/b"):
        client.put(key, "", lease=lease)
    page.goto(f"{page.url.partition('#')[0]}#/leases/0x{lease:x}")
    page.get_by_role("button", name=re.compile("^Revoke")).click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("listitem")).to_have_text([MARKUP, "revoked/a", "revoked/b"])
    # Enter must not confirm the deletion.
    page.keyboard.press("Enter")
    expect(dialog).to_be_hidden()
    assert len(client.lease_time_to_live(lease, keys=True).keys) == 3
    page.keyboard.press("r")
    dialog.get_by_role("button", name="Delete 3 keys").click()
    expect(page.get_by_text("Lease revoked and 3 keys deleted")).to_be_visible()
    assert client.lease_time_to_live(lease).TTL == -1
    expect(page.get_by_role("heading", level=1)).to_have_text("Leases")


def test_large_lease_list_is_paginated(open_page: OpenPage, new_cluster) -> None:
    cluster = new_cluster(size=1)
    with cluster.client() as client:
        for number in range(1, 2_001):
            client.lease_grant(1_000 + number, number)
    page = open_page(cluster.urls[0], "#/leases/")
    sizes: list[int] = []
    page.on("response", lambda response: sizes.append(len(response.body())))
    expect(page.get_by_text("2,000 leases")).to_be_visible()
    expect(page.get_by_role("row")).to_have_count(51)
    page.get_by_role("link", name="Next").click()
    expect(page.get_by_text("51 to 100 of 2,000")).to_be_visible()
    expect(page.get_by_role("row", name=re.compile(r"0x33\b"))).to_contain_text("min")
    assert max(sizes) < 50_000


def test_lookup_by_id_explains_invalid_ids(page: Page, client: Client) -> None:
    lease = client.lease_grant(600).ID
    page.goto(f"{page.url.partition('#')[0]}#/leases/")
    field = page.get_by_label("Lease", exact=True)
    for text, shown in (
        (str(lease), "No keys are attached to this lease."),
        ("0x1234567", "Lease 0x1234567 not found"),
        ("abc", "write 0xabc"),
    ):
        page.goto(f"{page.url.partition('#')[0]}#/leases/")
        field.fill(text)
        field.press("Enter")
        expect(page.get_by_text(shown)).to_be_visible()

"""Tests for the Services screen."""

import json
import re
import urllib.request
from pathlib import Path
from typing import Any

import msgspec
import pytest
from playwright.sync_api import Page, expect

from kvstore.client import Client, Item, Store
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.types import HealthReportRequest, calls
from kvstore.types.recent_traffic import TrafficWindow
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


def show(page: Page, place: str) -> None:
    page.goto(f"{page.url.partition('#')[0]}#/services/{place}")


def stored(db: Store, key: str) -> Item:
    item = db.get(key)
    assert item is not None, key
    return item


def renew(url: str, service: str, instance: str, address: str) -> None:
    """Register an instance through the REST API, as a curl script would."""
    target = f"{url}/v1/services/{service}/{instance}?ttl=30s"
    urllib.request.urlopen(urllib.request.Request(target, address.encode(), method="PUT")).close()


def test_instances_update_live(page: Page, db: Store) -> None:
    show(page, "live")
    expect(page.get_by_text("The service live has no instances")).to_be_visible()
    metadata = {"zone": "b", "version": "1.10", "health": "/healthz"}
    details: Any = metadata
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with db.register("live", address, instance=MARKUP, ttl=20, **details) as registration:
        row = page.get_by_role("row", name=re.compile(address))
        expect(row).to_contain_text(MARKUP)
        for text in (*metadata.values(), "serving"):
            expect(row).to_contain_text(text)
        expect(row.locator(".time-left .words")).to_have_text(re.compile(r"^\d+ s$"))
        report = HealthReportRequest(registration.key.encode(), registration.id, failing=True)
        Client.of(db.transport).call(calls.HEALTH_REPORT, report)
        expect(row).to_contain_text("fails its health check")
    expect(page.get_by_text("The service live has no instances")).to_be_visible()


def test_drained_instance_stays_drained_after_registering_again(
    page: Page, db: Store, shared_cluster: Cluster
) -> None:
    for number in (1, 2):
        renew(shared_cluster.urls[1], "drained", f"i{number}", f"127.0.0.{number}:80")
    lease = stored(db, "services/drained/i1").lease
    show(page, "drained")
    row = page.get_by_role("row", name=re.compile("127.0.0.1:80"))
    row.get_by_role("button", name="Drain i1").click()
    expect(row).to_contain_text("draining")
    expect(page.get_by_text("1 of 2 serving, 1 draining")).to_be_visible()
    renew(shared_cluster.urls[1], "drained", "i1", "127.0.0.1:80")
    item = stored(db, "services/drained/i1")
    assert (item.json()["draining"], item.lease) == (True, lease)
    row.get_by_role("button", name="Resume i1").click()
    expect(row).to_contain_text("serving")
    assert "draining" not in stored(db, "services/drained/i1").text


def test_draining_the_last_instance_requires_confirmation(page: Page, db: Store) -> None:
    with db.register("last", "127.0.0.7:80", instance="only"):
        show(page, "last")
        page.get_by_role("button", name="Drain only").click()
        expect(page.get_by_role("dialog")).to_contain_text("503")
        page.keyboard.press("Enter")
        assert "draining" not in stored(db, "services/last/only").text
        page.get_by_role("button", name="Drain only").click()
        page.get_by_role("dialog").get_by_role("button", name="Drain").click()
        expect(page.get_by_text("none serving")).to_be_visible()


def test_service_list_shows_problems(page: Page, db: Store) -> None:
    with db.register(MARKUP, "127.0.0.7:80"), db.register("listed", "127.0.0.8:80", draining=True):
        show(page, "")
        expect(page.get_by_role("link", name=MARKUP)).to_be_visible()
        expect(page.get_by_role("row", name=re.compile("^listed"))).to_contain_text("none serving")
        page.get_by_label("Find").fill("onerror")
        expect(page.get_by_role("row")).to_have_count(2)
        page.get_by_role("link", name=MARKUP).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(f"Service {MARKUP}")


def test_drained_instance_is_reported_safe_to_stop(
    page: Page, db: Store, shared_cluster: Cluster, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    options = [f"--listen=127.0.0.1:{port}", f"--endpoints={','.join(shared_cluster.urls)}"]
    gateway = Foreground(["gateway", "--workers=1", *options], tmp_path / "gateway.log")
    try:
        with db.register("stopped", "127.0.0.1:9", instance="one"):
            show(page, "stopped")
            page.get_by_role("button", name="Drain one").click()
            page.get_by_role("dialog").get_by_role("button", name="Drain").click()
            expect(page.get_by_text("safe to stop")).to_be_visible()
    finally:
        gateway.discard()


def test_only_healthy_instances_count_as_serving(page: Page, db: Store) -> None:
    for name in "abc":
        db.put(f"services/checked/{name}", '{"address": "127.0.0.7:80", "health": "/up"}')
    record = {
        "revisions": {"services/": 10**9},
        "aside": ["services/checked/a"],
        "unhealthy": ["services/checked/a"],
        "starting": ["services/checked/b"],
    }
    try:
        with db.lease(600) as lease:
            db.put("gateway/members/checking/1", json.dumps(record), lease=lease)
            show(page, "checked")
            expect(page.get_by_text("1 of 3 serving")).to_be_visible()
            expect(page.get_by_text("awaiting its first health check")).to_be_visible()
            passing = json.dumps({"revisions": record["revisions"]})
            db.put("gateway/members/passing/1", passing, lease=lease)
            expect(page.get_by_text("3 of 3 serving")).to_be_visible()
            expect(page.get_by_text("ejected by 1 of 2 gateway processes")).to_be_visible()
    finally:
        for name in "abc":
            db.delete(f"services/checked/{name}")


def test_failing_instance_is_shown_with_its_traffic_and_last_change(page: Page, db: Store) -> None:
    key, window = "services/failing/a", TrafficWindow(60, 600, 300, 18, (300,))
    status = Gateway(errors={key: (600, 300, 0, 0)}, recent={"failing": window, key: window})
    with db.lease(600) as lease:
        db.put(key, "127.0.0.9:80", lease=lease)
        db.put("gateway/members/failing/1", msgspec.json.encode(status), lease=lease)
        for place, row in (("", "failing"), ("failing", "127.0.0.9:80")):
            show(page, place)
            expect(page.get_by_text("failed 50% of 600 requests, last change: rev")).to_be_visible()
            expect(page.get_by_role("row", name=re.compile(row))).to_contain_text(
                re.compile(r"10\.0.*50\.0%.*341 ms.*394 ms")
            )

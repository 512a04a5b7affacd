"""Tests for the Instances screen."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from kvstore.types import Policy
from tests.e2e.browser import Browser
from tests.e2e.commands import Foreground
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import faults

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


def report(url: str, name: str, error: str = "") -> None:
    """Read an instance's values, and report them as applied or rejected."""
    query = "prefix=shop/&session=1"
    view = Browser().send(url, f"/v1/config?{query}&instance={name}").json
    body = f'{{"revision": {view["revision"]}, "rollout": "{view["rollout"]}", "error": "{error}"}}'
    response = Browser().send(url, f"/v1/instances/{name}?{query}&ttl=5m", "PUT", body, page="")
    assert response.status == 200, response.body


def test_rollout_is_followed_to_its_rollback(
    open_page: OpenPage, new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster(size=1)
    (url,) = cluster.urls
    with cluster.client() as client:
        client.policy_set(Policy(b"shop/token", secret=True))
        client.put("shop/rps", "100")
    page = open_page(url, "#/instances/")
    expect(page.get_by_text("No instance reports.")).to_be_visible()
    for name in ("one", "two"):
        report(url, name)
    expect(page.get_by_text("2 instances: 2 applied")).to_be_visible()
    source = tmp_path / "shop.yaml"
    source.write_text("prefix: shop/\nkeys:\n  rps: 200\n  token: hunter2\n")
    options = ["--steps=1,100%", "--bake=5m", "--timeout=5m", "-m", MARKUP]
    rollout = Foreground([f"--endpoints={url}", "rollout", str(source), *options], tmp_path / "log")
    try:
        card = page.get_by_role("region", name="Rollout to shop/")
        expect(card).to_contain_text("Step 1 of 2: 0 of 1 canary confirmed, 1 waiting")
        expect(card.locator(".author")).to_have_text(MARKUP)
        expect(card.locator(".change-summary")).to_have_text(["100 → 200", "********"])
        card.locator("summary").last.click()
        expect(card.get_by_role("button", name="Reveal")).to_be_visible()
        assert "hunter2" not in page.content()
        card.get_by_role("button", name="Reveal").click()
        expect(card.locator(".line.added")).to_contain_text("hunter2")
        canary = page.get_by_role("row", name="canary").inner_text().split()[0]
        report(url, canary)
        expect(card).to_contain_text("1 of 1 canary confirmed")
        assert faults(page) == []
        report(url, canary, MARKUP)
        finished = page.get_by_role("table", name="Finished rollouts")
        expect(finished).to_contain_text("rolled back")
        expect(finished.locator(".reason")).to_contain_text(MARKUP)
        expect(page.get_by_text("2 instances: 1 rejected, 1 applied")).to_be_visible()
        expect(card).to_have_count(0)
        assert page.locator("main img").count() == 0
    finally:
        rollout.discard()


def test_instance_is_shown_with_its_registration(
    open_page: OpenPage, new_cluster: ClusterMaker
) -> None:
    (url,) = new_cluster(size=1).urls
    body = '{"revision": 1, "error": "invalid", "service": "shop/127.0.0.1:80"}'
    path = "/v1/instances/host-1?prefix=shop/&session=1&ttl=5m"
    assert Browser().send(url, path, "PUT", body, page="").status == 200
    page = open_page(url, "#/instances/")
    expect(page.get_by_role("row", name="host-1")).to_contain_text("shop/127.0.0.1:80")
    page = open_page(url, "#/keys/shop/")
    expect(page.locator(".rollout-notice")).to_contain_text("host-1 [shop/127.0.0.1:80]")

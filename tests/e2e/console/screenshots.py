"""Takes the guides' screenshots of a temporary three-node cluster: ``make screenshots``."""

import base64
import json
import sys
import tempfile
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import Any, Final
from urllib.request import Request, urlopen

from playwright.sync_api import Page, expect, sync_playwright

from kvstore import types as t
from kvstore.client import Client
from kvstore.types import calls
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import add_users
from tests.e2e.console.conftest import CHROMIUM, go, launch
from tests.e2e.console.editor import set_text, text_of
from tests.e2e.console.support import log_in
from tests.e2e.processes import wait_for

GUIDES: Final = Path(__file__).parents[3] / "docs" / "guides"
FLAGS: Final = ("--bcrypt-cost=4", "--ui-label=staging")
SHOP: Final = "config/shop/"
STAGING: Final = "config/shop-staging/"
PAY: Final = "config/pay/"
SHARED: Final = "config/base/"
SERVICES: Final = (
    *("accounts", "billing", "cart", "catalog", "images", "inventory"),
    *("mail", "orders", "pay", "reviews", "search", "shop"),
)
SETTINGS: Final = {
    "db": {"pool": 10, "port": 5432, "password": "example"},
    "limits": {"rps": 100, "burst": 20},
    "regions": ["eu", "us"],
    "debug": False,
}
STAGED: Final = {
    "db": {"pool": 10, "port": 5432},
    "limits": {"rps": 500, "burst": 20},
    "regions": ["eu", "us"],
    "checkout": "one-page",
}
SCHEMA: Final = {
    "properties": {"limits": {"properties": {"rps": {"type": "integer", "maximum": 1000}}}}
}


def send(cluster: Cluster, method: str, path: str, body: object = None, message: str = "") -> Any:
    """Call REST as the user ``deploy``."""
    headers = {"Authorization": f"Basic {base64.b64encode(b'deploy:deploy-secret').decode()}"}
    if message:
        headers["X-Kvstore-Message"] = message
    data = None if body is None else json.dumps(body).encode()
    with urlopen(
        Request(cluster.urls[0] + path, data, headers, method=method), timeout=30
    ) as reply:
        return json.load(reply)


def register_services(client: Client) -> None:
    """Register four instances of each service."""
    lease = client.lease_grant(3600).ID
    for service, number in product(SERVICES, range(1, 5)):
        key = f"services/{service}/{service}-{number}"
        value = {"address": f"127.0.0.{number}:8080", "version": "1.4", "health": "/healthz"}
        client.put(key, json.dumps(value | {"zone": "ab"[number % 2]}), lease=lease)


def report_health(cluster: Cluster) -> None:
    """Let all instances of mail fail their checks, and one of search."""
    with Client(cluster.urls, user="root", password="root-secret") as client:
        for item in client.call(calls.RANGE, t.RangeRequest(b"services/", b"services0")).kvs:
            is_failing = item.key.startswith((b"services/mail/", b"services/search/search-2"))
            client.call(
                calls.HEALTH_REPORT, t.HealthReportRequest(item.key, item.lease, is_failing)
            )


def populate(cluster: Cluster) -> None:
    """Store two services' settings, with policies and a short history."""
    send(cluster, "PUT", f"/v1/config?prefix={PAY}&format=json", {"retries": 3})
    with cluster.client() as client:
        register_services(client)
        add_users(client, ("deploy", t.PermissionType.READWRITE, b"config/"))
    with Client(cluster.urls, user="root", password="root-secret") as client:
        client.role_grant_permission("deploy", t.PermissionType.READ, b"services/", b"services0")
        client.put("gateway/routes/shop", "host: shop.example.com\nservice: shop\n")
        client.policy_set(t.Policy(SHOP.encode(), schema=json.dumps(SCHEMA), keep_versions=20))
        client.policy_set(t.Policy(f"{SHOP}db/password".encode(), secret=True))
        client.policy_set(t.Policy(PAY.encode(), require_rollout=True, require_approval=True))
        client.policy_set(t.Policy(b"secrets/", secret=True))
        for name, host in (("shop", "db1.internal"), ("shop-staging", "db.staging.internal")):
            client.put(f"config/{name}-local/db/host", host)
            client.put(f"secrets/{name}/api_key", f"the key of {name}")
            layers = [SHARED, f"config/{name}/", f"config/{name}-local/", f"secrets/{name}/"]
            definition = {"layers": layers, "promoted": layers[1]}
            client.put(f"service-definitions/{name}", json.dumps(definition))
        client.role_grant_permission("deploy", t.PermissionType.READ, b"secrets/", b"secrets0")
    defaults = {"log_level": "info", "limits": {"rps": 50}}
    send(cluster, "PUT", f"/v1/config?prefix={SHARED}&format=json", defaults, "Add the defaults")
    send(cluster, "PUT", f"/v1/config?prefix={SHOP}&format=json", SETTINGS, "Import shop.yaml")
    send(cluster, "PUT", f"/v1/config?prefix={STAGING}&format=json", STAGED, "Try the new checkout")
    for rps, message in ((400, "Prepare for the sale"), (250, "Reduce the database's load")):
        send(cluster, "PATCH", f"/v1/config?prefix={SHOP}", {"limits": {"rps": rps}}, message)


def report(cluster: Cluster) -> bool:
    """Let four instances confirm their values, and return whether one of them is a canary."""
    layers = (SHARED, SHOP, "config/shop-local/", "secrets/shop/")
    query, has_canary = "".join(f"prefix={layer}&" for layer in layers) + "session=1", False
    for name in ("shop-1", "shop-2", "shop-3", "shop-4"):
        view = send(cluster, "GET", f"/v1/config?{query}&instance={name}")
        body = {"revision": view["revision"], "rollout": view["rollout"], "reload": "live"}
        send(cluster, "PUT", f"/v1/instances/{name}?{query}&ttl=5m", body | {"service": "shop"})
        has_canary |= bool(view["rollout"])
    return has_canary


def start_rollouts(cluster: Cluster) -> None:
    """Start one rollout that bakes on a canary, and one that awaits approval."""
    report_health(cluster)
    report(cluster)
    path = f"/v1/config?prefix={SHOP}&steps=1,50%25,100%25&bake=10m"
    send(cluster, "PATCH", path, {"limits": {"rps": 500}}, "Raise the limit")
    wait_for("a canary confirms", lambda: report(cluster), 30.0)
    send(
        cluster, "PATCH", f"/v1/config?prefix={PAY}&steps=none", {"retries": 5}, "Retry more often"
    )


def take_screenshots(page: Page, cluster: Cluster, folder: Path) -> None:
    """Write ``console-NAME.png`` for each screen that the guides show."""

    def capture(name: str, *expected: str) -> None:
        for text in expected:
            expect(page.locator("body")).to_contain_text(text, timeout=60_000)
        expect(page.locator(".loading")).to_have_count(0)
        page.mouse.move(0, 0)
        # The README shows only the first screen of the overview.
        path = folder / f"console-{name}.png"
        page.screenshot(path=path, full_page=name != "overview", animations="disabled")

    follower = cluster.followers()[-1]
    populate(cluster)
    page.set_viewport_size({"width": 1200, "height": 736})
    page.goto(f"{cluster.urls[0]}/ui/#/key/{SHOP}limits/rps")
    log_in(page, "root")
    page.locator(".versions summary").first.click()
    capture("key", "Typenumber", "Last change", "Diff")

    go(page, f"document/{SHOP}")
    text = text_of(page)
    set_text(page, text.replace("250", "2500"))
    capture("document", "Line 6")
    set_text(page, text)

    go(page, "compare/?from=shop-staging&to=shop")
    capture("compare", "Promote 2 keys and delete 1 key", "db.staging.internal")

    start_rollouts(cluster)
    go(page, "rollouts/")
    page.reload()
    capture("rollout", "1 awaiting approval", "1 of 1 canary confirmed")
    go(page, "services/shop")
    capture("service", "1 of 1 canary confirmed", "overrides 50", "Prepare for the sale")

    with Client(cluster.urls[:1], user="root", password="root-secret") as client:
        client.save_snapshot(lambda _: None)
    report_health(cluster)
    follower.kill()
    go(page, "overview/")
    attention = "3 services need attention · No gateway is running for 1 route"
    capture("overview", " seconds; one more failure", attention, "min left")


def main() -> None:
    if CHROMIUM is None:
        sys.exit("chromium was not found: install it, as in 'apt-get install chromium'")
    with (
        tempfile.TemporaryDirectory() as directory,
        closing(Cluster(Path(directory), flags=FLAGS)) as cluster,
        sync_playwright() as playwright,
    ):
        cluster.start()
        take_screenshots(launch(playwright).new_page(), cluster, GUIDES)


if __name__ == "__main__":
    main()

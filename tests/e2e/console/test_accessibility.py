"""Accessibility checks of every screen with axe, in both themes."""

from collections.abc import Iterator
from typing import Literal

import pytest
from playwright.sync_api import expect

from kvstore.client import connect
from tests.e2e.cluster import Cluster
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import faults

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SCHEMES: tuple[Literal["light", "dark"], ...] = ("light", "dark")
PLACES = (
    *("cluster/", "keys/", "keys/axe/", "key/axe/value", "search/?text=axe", "changes/"),
    *(
        "changes/axe/",
        "past/",
        "past/axe/",
        "bulk/axe/",
        "leases/",
        "usage/",
        "services/",
        "services/axe",
    ),
    *("gateway/", "gateway/?url=http%3A%2F%2Faxe%2F", "users/", "users/?user=axe&what=read"),
    *("services/?do=add", "services/axe?do=edit", "compare/?from=axe&to=axe-copy%2F"),
    *("overview/", "explain/?prefix=axe/"),
    *("instances/", "policies/", "policies/?do=new", "bulk/axe/?do=import", "document/axe/"),
)


@pytest.fixture(scope="module")
def stored(shared_cluster_of_module: Cluster) -> Iterator[Cluster]:
    """Create data for every screen."""
    cluster = shared_cluster_of_module
    with connect(cluster.urls) as db, cluster.client() as client:
        db.put("axe/value", '{"a": [1, true, null]}')
        db.put("axe/value", '{"a": [1, false, null]}')
        db.put("axe/other", "b")
        db.put("service-definitions/axe", '{"layers": ["axe/"], "promoted": "axe/"}')
        db.put("gateway/routes/axe", "path: /axe\nservice: axe\n")
        client.user_add("axe", "pw")
        client.role_add("axe")
        client.user_grant_role("axe", "axe")
        with db.register("axe", "127.0.0.7:80", zone="a", version="1"):
            yield cluster
        client.user_delete("axe")
        client.role_delete("axe")
        db.delete("gateway/routes/axe")


@pytest.mark.parametrize("place", PLACES)
def test_screen_has_no_serious_violations(open_page: OpenPage, stored: Cluster, place: str) -> None:
    page = open_page(stored.urls[0], f"#/{place}")
    page.locator(".screen > *").first.wait_for(state="attached")
    expect(page.locator(".loading")).to_have_count(0)
    page.wait_for_timeout(500)
    for scheme in SCHEMES:
        page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
        assert faults(page) == [], scheme


def test_dialogs_have_no_serious_violations(open_page: OpenPage, stored: Cluster) -> None:
    page = open_page(stored.urls[0], "#/users/")
    for button in ("Add a user…", "Add a role…", "Enable…", "Keyboard shortcuts"):
        page.get_by_role("button", name=button).click()
        page.get_by_role("dialog").wait_for()
        for scheme in SCHEMES:
            page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
            assert faults(page) == [], f"{button}, {scheme}"
        page.keyboard.press("Escape")

"""A team's service with two environments, and its fixtures. Tests run as root and as its admin."""

import base64
import json
import re
import secrets
from collections.abc import Iterator
from typing import Any
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore import types as t
from kvstore.client import Client, Store
from kvstore.tools.teams import add_team
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import log_in

as_both = pytest.mark.parametrize("user", ["root", "ann"])


@pytest.fixture(scope="module")
def teams_node(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start a node on which ann leads the team shop, and rob reads its configuration only."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        for name in ("root", "ann", "rob"):
            client.user_add(name, f"{name}-secret")
        client.user_grant_role("root", "root")
        add_team(client, "shop", leads=["ann"])
        add_team(client, "blog")
        client.role_add("rob")
        client.user_grant_role("rob", "rob")
        for folder in ("config", "service-definitions"):
            client.role_grant_permission("rob", t.PermissionType.READ, f"{folder}/", f"{folder}0")
        client.put("config/base/log_level", "info")
        client.put("config/blog.web/title", "private")
        client.put("service-definitions/blog.web", '{"layers": ["config/blog.web/"]}')
        client.put("services/blog.web/a", "127.0.0.1:1")
        client.auth_enable()
    return cluster


class Service:
    """The service of one test, which is not defined at first."""

    def __init__(self, url: str, root: Client, open_page: OpenPage) -> None:
        self.url, self.root, self._open_page = url, root, open_page
        self.db = Store(root.transport)
        self.name = f"shop.s{secrets.token_hex(3)}"
        self.staging = f"{self.name}-staging"
        self.key = f"service-definitions/{self.name}"

    def open(self, user: str, place: str) -> Page:
        page = self._open_page(self.url, f"#/{place}")
        log_in(page, user)
        return page

    def send(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Basic {base64.b64encode(b'root:root-secret').decode()}"}
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(self.url + path, data, headers, method=method), timeout=30) as reply:
            return json.load(reply)

    def define(self, name: str, values: dict[str, object]) -> None:
        """Define a service with the standard layout, and store its promoted layer."""
        self.send("PUT", f"/v1/service-definitions/{name}")
        self.db.apply(f"config/{name}/", values)

    def document(self, name: str) -> Any:
        """Return the configuration that a service's instances get."""
        return self.send("GET", f"/v1/config?service={name}&format=json")

    def definition(self) -> Any:
        item = self.db.get(self.key)
        return item and item.json()


@pytest.fixture
def service(teams_node: Cluster, open_page: OpenPage) -> Iterator[Service]:
    with Client(teams_node.urls, user="root", password="root-secret") as root:
        yield Service(teams_node.urls[0], root, open_page)


def rows_of(page: Page, table: str) -> Locator:
    return page.get_by_role("table", name=table).locator("tbody tr")


def confirm(page: Page, label: str) -> None:
    """Confirm the open dialog, once its checks have ended."""
    button = page.get_by_role("dialog").get_by_role("button", name=re.compile(f"^{label}"))
    expect(button).to_be_enabled()
    button.click()


def expect_no_denial(page: Page) -> None:
    expect(page.locator(".loading")).to_have_count(0)
    expect(page.locator("body")).not_to_contain_text(re.compile("permission denied", re.IGNORECASE))

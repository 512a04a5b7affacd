"""A prefix whose changes are rolled out from the console, and its fixtures."""

import base64
import json
import secrets
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Locator, Page

from kvstore import types as t
from kvstore.client import Client
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.console.conftest import OpenPage
from tests.e2e.console.support import log_in

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def node(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start a node where ann and bob can write under shop/, and rob can only read there."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    writes, reads = t.PermissionType.READWRITE, t.PermissionType.READ
    with cluster.client() as client:
        users = ("ann", writes, b"shop/"), ("bob", writes, b"shop/"), ("rob", reads, b"shop/")
        add_users(client, *users)
    return cluster


class Shop:
    """A prefix of one test, with the keys rps and old."""

    def __init__(self, url: str, root: Client, open_page: OpenPage) -> None:
        self.url, self.root, self._open_page = url, root, open_page
        self.prefix = f"shop/{secrets.token_hex(2)}/"
        root.put(f"{self.prefix}rps", "100")
        header = root.put(f"{self.prefix}old", "x").header
        assert header is not None
        self.revision = header.revision

    def open(self, user: str, screen: str, rest: str = "") -> Page:
        page = self._open_page(self.url, f"#/{screen}/{self.prefix}{rest}")
        log_in(page, user)
        return page

    def send(self, user: str, method: str, path: str, body: object = None) -> Any:
        credentials = base64.b64encode(f"{user}:{user}-secret".encode()).decode()
        data = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Basic {credentials}"}
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.load(response)

    def require(self, *, approval: bool = False) -> None:
        policy = t.Policy(self.prefix.encode(), require_rollout=True, require_approval=approval)
        self.root.policy_set(policy)

    def report(self, name: str, **fields: object) -> None:
        """Read an instance's values as rob, and report them."""
        query = f"prefix={self.prefix}&session=1"
        view = self.send("rob", "GET", f"/v1/config?{query}&instance={name}")
        body = {"revision": view["revision"], "rollout": view["rollout"], **fields}
        self.send("rob", "PUT", f"/v1/instances/{name}?{query}&ttl=5m", body)

    def start(self, value: str, *steps: str, **fields: object) -> str:
        """Start a rollout of rps as ann, and return its ID."""
        changes = [{"key": f"{self.prefix}rps", "value": value}]
        body = {"changes": changes, "steps": steps, "timeout_ms": 300_000, **fields}
        return str(self.send("ann", "POST", f"/v1/rollouts/{self.prefix}", body)["id"])

    def rollout(self) -> Any:
        """Return the rollout in progress, or else the last one."""
        return self.send("root", "GET", f"/v1/rollouts/{self.prefix}?reveal")["rollouts"][0]

    def values(self) -> dict[str, str]:
        items = self.send("root", "GET", f"/v1/kv/{self.prefix}?prefix")["kvs"]
        return {item["key"].removeprefix(self.prefix): item["value"] for item in items}


@pytest.fixture
def shop(node: Cluster, open_page: OpenPage) -> Iterator[Shop]:
    with Client(node.urls, user="root", password="root-secret") as root:
        yield Shop(node.urls[0], root, open_page)


def button(where: Page | Locator, name: str) -> Locator:
    return where.get_by_role("button", name=name, exact=True)


def save(page: Page, value: str) -> Locator:
    """Edit the key on the page, and return the confirmation dialog."""
    button(page, "Edit").click()
    page.locator("textarea").fill(value)
    button(page, "Save").click()
    return page.get_by_role("dialog")

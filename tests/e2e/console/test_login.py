"""Tests for console logins in a real browser: cookies, headers and cross-origin requests."""

import json
import urllib.request
from typing import Any

import pytest
from playwright.sync_api import expect

from kvstore.client import Client
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.console.conftest import OpenPage, wait_for_preload
from tests.e2e.console.support import log_in
from tests.e2e.processes import wait_for
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e

PUT = """async ([url, mode]) => {
    const body = JSON.stringify({ key: "YS9i", value: "MQ==" });
    const options = { method: "POST", body, mode, credentials: "include" };
    try {
        return (await fetch(url + "/v3/kv/put", options)).status;
    } catch (error) {
        return String(error);
    }
}"""
"""Writes a/b from the page that runs it."""

READ_OVER_WEBSOCKET = """(url) => new Promise((resolve) => {
    const socket = new WebSocket(url.replace("http", "ws") + "/v3/kv/range");
    socket.onopen = () => socket.send('{"key":"YS9i"}');
    socket.onmessage = (event) => resolve(JSON.parse(event.data));
    socket.onerror = () => resolve("rejected");
})"""


def count(client: Client) -> int:
    """Return the version of a/b."""
    items = client.get(b"a/b").kvs
    return items[0].version if items else 0


def test_login_and_logout_keep_the_cookie_from_scripts(
    auth_cluster: Cluster, open_page: OpenPage
) -> None:
    url = auth_cluster.urls[0]
    page = open_page(url)
    log_in(page)
    (cookie,) = page.context.cookies()
    assert (cookie["httpOnly"], cookie["sameSite"], cookie["secure"]) == (True, "Strict", False)
    assert page.evaluate("document.cookie") == ""
    assert page.evaluate(PUT, [url, "cors"]) == 200
    # The content security policy allows a WebSocket to the page's own node.
    response: Any = page.evaluate(READ_OVER_WEBSOCKET, url)
    assert response["kvs"][0]["value"] == "MQ=="
    page.reload()
    page.get_by_role("button", name="Log out ann").click()
    expect(page.get_by_role("dialog", name="Log in")).to_be_visible()
    assert page.context.cookies() == []
    assert page.evaluate(PUT, [url, "cors"]) != 200


def test_page_on_another_port_cannot_use_the_session(
    auth_cluster: Cluster, open_page: OpenPage
) -> None:
    url, other = auth_cluster.urls[:2]
    page = open_page(url)
    log_in(page)
    with Client([url], user="root", password="root-secret") as root:
        before = count(root)
        # The console's policy blocks requests to other nodes, so use a page without one.
        stranger = page.context.new_page()
        stranger.goto(f"{other}/version")
        for mode in ("no-cors", "cors"):
            assert stranger.evaluate(PUT, [url, mode]) != 200
        assert stranger.evaluate(READ_OVER_WEBSOCKET, url) == "rejected"
        assert count(root) == before
        assert page.evaluate(PUT, [url, "cors"]) == 200
        assert count(root) == before + 1


@pytest.mark.long
def test_cookie_is_secure_over_tls(
    new_cluster: ClusterMaker, authority: Authority, open_page: OpenPage
) -> None:
    cert, key = authority.pair("server")
    flags = [f"--cert-file={cert}", f"--key-file={key}", "--bcrypt-cost=4"]
    cluster = new_cluster(size=1, flags=flags, tls=authority.client("client"))
    with cluster.client() as client:
        add_users(client)
    (url,) = cluster.urls
    page = open_page(url, ignore_https_errors=True)
    log_in(page)
    (cookie,) = page.context.cookies()
    assert (cookie["name"][:7], cookie["secure"]) == ("__Host-", True)
    assert page.evaluate(PUT, [url, "cors"]) == 200
    assert page.evaluate(READ_OVER_WEBSOCKET, url)["kvs"][0]["value"] == "MQ=="


def test_password_change_prompts_for_a_new_login(
    auth_cluster: Cluster, open_page: OpenPage
) -> None:
    page = open_page(auth_cluster.urls[0])
    log_in(page)
    with Client(auth_cluster.urls, user="root", password="root-secret") as root:
        root.user_change_password("ann", "ann-secret")
    page.goto(f"{auth_cluster.urls[0]}/ui/#/keys/a/")
    dialog = page.get_by_role("dialog", name="Log in")
    expect(dialog).to_contain_text("Your session has expired")
    expect(dialog.get_by_label("Name")).to_have_value("ann")
    expect(dialog.get_by_label("Password")).to_be_focused()
    # The dialog cannot be dismissed.
    page.keyboard.press("Escape")
    page.keyboard.press("Escape")
    page.keyboard.type("ann-secret")
    page.keyboard.press("Enter")
    expect(dialog).to_be_hidden()


def test_login_as_another_user_reloads_the_page(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0])
    log_in(page)
    page.context.clear_cookies()
    # Avoid a click, because the login dialog may already be open.
    page.evaluate("location.hash = '#/users/'")
    log_in(page, "root")
    expect(page.get_by_role("heading", level=1)).to_have_text("Users and roles")


@pytest.mark.long
def test_only_user_activity_extends_the_session(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0])
    log_in(page)
    wait_for_preload(page)
    page.clock.install()
    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.url))
    page.clock.fast_forward(120_000)
    for _ in range(3):
        page.wait_for_event("request", lambda request: request.url.endswith("/health"))
    assert not [url for url in requests if url.endswith("/ui/session")]
    with page.expect_request("**/ui/session"):
        page.keyboard.press("Shift")


def has_leader(url: str) -> bool:
    """Read ``has_leader`` without logging in."""
    with urllib.request.urlopen(f"{url}/ui/session", timeout=5) as response:
        result: bool = json.load(response)["has_leader"]
        return result


@pytest.mark.long
def test_login_waits_for_a_quorum_and_explains_why(
    new_cluster: ClusterMaker, open_page: OpenPage
) -> None:
    cluster = new_cluster(flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client)
    first, *others = cluster.members
    early = open_page(first.client_url)
    form = early.get_by_role("dialog", name="Log in")
    form.get_by_label("Name").fill("ann")
    form.get_by_label("Password").fill("ann-secret")
    for member in others:
        member.kill()
    early.keyboard.press("Enter")
    wait_for("the end of the leadership", lambda: not has_leader(first.client_url), 20)
    late = open_page(first.client_url)
    for page in (late, early):
        dialog = page.get_by_role("dialog", name="Log in")
        expect(dialog).to_contain_text("Cannot log in: the cluster has no leader")
        expect(dialog).to_contain_text(f"1 of 3 members reachable: {first.name}.")
        expect(dialog).to_contain_text(f"start {others[0].name} and {others[1].name}")
    # A cluster that began with authentication rejects the anonymous health request.
    late.route("**/v1/cluster/health", lambda route: route.fulfill(status=401, json={}))
    expect(late.get_by_role("alert")).to_contain_text("Run 'kvstore doctor' with your credentials")
    others[0].start()
    expect(early.get_by_role("button", name="Log out ann")).to_be_visible(timeout=30_000)
    expect(late.get_by_role("alert")).to_be_hidden()


@pytest.mark.long
def test_trusted_types_block_html_injection(auth_cluster: Cluster, open_page: OpenPage) -> None:
    page = open_page(auth_cluster.urls[0])
    expect(page.get_by_role("dialog", name="Log in")).to_be_visible()
    rejected = """() => {
        try { document.body.innerHTML = "<b>x</b>"; } catch (error) { return error.name; }
    }"""
    assert page.evaluate(rejected) == "TypeError"

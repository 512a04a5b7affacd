"""A team's lead follows the teams guide in the console."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from kvstore.client import Client
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.tools.teams import add_team
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.console.support import faults, log_in

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture
def cluster(new_cluster: ClusterMaker) -> Cluster:
    """Return a cluster on which ``ann`` leads the team ``shop``, beside the team ``blog``."""
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        for name in ("root", "ann"):
            client.user_add(name, f"{name}-secret")
        client.user_grant_role("root", "root")
        add_team(client, "shop", leads=["ann"])
        add_team(client, "blog")
        client.token_create("blog.ci", ["team-blog"])
        client.put("gateway/consumers/blog.reader", "groups: [blog.staff]")
        client.put("gateway/routes/blog.web", "host: blog.test\nservice: blog.web\nallow: anyone")
        client.put("services/blog.web/a", "127.0.0.1:1")
        client.put("services/shop.cart/a", "127.0.0.1:2")
        client.auth_enable()
    return cluster


@pytest.fixture
def root(cluster: Cluster) -> Iterator[Client]:
    with Client(cluster.urls, 10, user="root", password="root-secret") as client:
        yield client


@pytest.fixture
def page(open_page: OpenPage, cluster: Cluster) -> Page:
    page = open_page(cluster.urls[0], "#/users/")
    log_in(page)
    return page


def fill_dialog(page: Page, button: str, fields: dict[str, str], done: str) -> Locator:
    page.get_by_role("button", name=button).click()
    dialog = page.get_by_role("dialog")
    for label, text in fields.items():
        dialog.get_by_label(re.compile(f"^{label}")).fill(text)
    assert faults(page) == []
    dialog.get_by_role("button", name=done, exact=True).click()
    return dialog


def save(page: Page) -> None:
    dialog = page.get_by_role("dialog", name=re.compile("^Save "))
    button = dialog.get_by_role("button", name="Save", exact=True)
    expect(button).to_be_enabled()
    expect(dialog).not_to_contain_text(re.compile("cannot check|Checking"))
    button.click()


def take_secret(page: Page, title: str) -> str:
    dialog = page.get_by_role("dialog", name=title)
    secret = dialog.get_by_role("textbox").input_value()
    dialog.get_by_role("button", name="Close").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    return secret


def create_key(page: Page, key: str, value: str) -> None:
    go(page, "keys/")
    page.get_by_role("button", name="New key").click()
    page.get_by_role("dialog").get_by_role("textbox").fill(key)
    page.get_by_role("button", name="Continue").click()
    page.get_by_label("Value", exact=True).fill(value)
    page.get_by_role("button", name="Create", exact=True).click()
    expect(page.get_by_text("Saved as revision").last).to_be_visible()
    expect(page.get_by_role("button", name="Who may read it")).to_be_visible()


def test_lead_manages_policies_secrets_and_tokens(
    page: Page, cluster: Cluster, root: Client
) -> None:
    expect(page.get_by_text("administer keys with prefix config/shop.")).to_be_visible()
    go(page, "policies/config/shop.?do=edit")
    expect(page.get_by_text("Only root can change this policy.")).to_be_visible()
    expect(page.get_by_role("button", name="Delete")).to_have_count(0)

    go(page, "policies/")
    page.get_by_role("button", name="New policy").click()
    page.get_by_label("Prefix", exact=True).fill("config/shop.cart/")
    page.get_by_label("JSON Schema").fill('{"properties": {"max_items": {"type": "integer"}}}')
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_role("button", name="Edit")).to_be_visible()
    assert root.policy_list("config/shop.cart/", exact=True).policies[0].schema

    page.get_by_role("link", name="Access").click()
    page.get_by_role("link", name="Tokens").click()
    fields = {"Name": "shop.cart", "Read only": "secrets/blog.web/\nsecrets/shop.cart/"}
    dialog = fill_dialog(page, "Create a token…", fields, "Create")
    expect(dialog.get_by_role("alert")).to_contain_text("secrets/blog.web/")
    dialog.get_by_label("Read only").fill("secrets/shop.cart/")
    dialog.get_by_role("button", name="Create").click()
    token = take_secret(page, "Secret of shop.cart")
    expect(page.get_by_role("table", name="Tokens")).to_contain_text("read secrets/shop.cart/")
    expect(page.get_by_role("table", name="Tokens")).not_to_contain_text("blog.ci")

    create_key(page, "secrets/shop.cart/password", "hunter2")
    with Client(cluster.urls, 10, token=token) as service:
        assert service.get("secrets/shop.cart/password").kvs[0].value == b"hunter2"
    page.get_by_role("button", name="Who may read it").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile(r"token\s*shop.cart\s*read"))

    go(page, "tokens/")
    fill_dialog(page, "Rotate the token shop.cart", {}, "Rotate")
    assert take_secret(page, "Secret of shop.cart") != token
    page.get_by_role("button", name="Revoke the token shop.cart").click()
    expect(dialog).to_contain_text("which may read secrets/shop.cart/*")
    dialog.get_by_role("button", name="Revoke").click()
    expect(page.get_by_text("There are no tokens.")).to_be_visible()

    go(page, "policies/config/shop.cart/?do=show")
    fill_dialog(page, "Delete", {}, "Delete")
    expect(page.get_by_text("Policy deleted")).to_be_visible()


def test_lead_manages_consumers_and_routes(page: Page, root: Client) -> None:
    go(page, "gateway/")
    dialog = fill_dialog(
        page, "Create a consumer…", {"Name": "shop.web", "Groups": "staff"}, "Review"
    )
    expect(dialog.get_by_role("alert")).to_contain_text("staff")
    dialog.get_by_label("Groups").fill("shop.callers")
    dialog.get_by_role("button", name="Review").click()
    save(page)
    keys = [take_secret(page, "API key of shop.web")]
    fill_dialog(page, "Add a key to shop.web", {"Note": "second"}, "Review")
    save(page)
    keys.append(take_secret(page, "API key of shop.web"))
    stored = root.get("gateway/consumers/shop.web").kvs[0].value.decode()
    assert [hash_of_key(key) in stored for key in keys] == [True, True]
    expect(page.get_by_role("table", name="Consumers")).not_to_contain_text("blog.reader")

    fields = {"Name": "shop.cart", "Service": "shop.cart", "Allowed groups": "shop.callers"}
    fill_dialog(page, "Create a route…", fields | {"Host": "blog.test"}, "Review")
    expect(dialog.get_by_role("alert")).to_contain_text("blog.test")
    dialog.get_by_label(re.compile("^Host")).fill("cart.test")
    dialog.get_by_role("button", name="Review").click()
    save(page)
    row = page.get_by_role("table", name="Routes").get_by_role("row", name="cart.test")
    expect(row).to_contain_text("group shop.callers")

    page.get_by_label("Request URL").fill("http://cart.test/")
    page.get_by_label("Consumer", exact=True).fill("shop.web")
    page.get_by_role("button", name="Explain").click()
    expect(page.get_by_text("Routed to shop.cart")).to_be_visible()


def test_lead_rolls_out_a_change(page: Page, root: Client) -> None:
    create_key(page, "config/shop.cart/greeting", "hello")
    root.policy_update("config/shop.cart/", require_approval=True)
    page.reload()
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Value", exact=True).fill("bonjour")
    page.get_by_role("button", name="Save", exact=True).click()
    page.get_by_role("dialog").get_by_label("Message").fill("greet in French")
    page.get_by_role("dialog").get_by_label("Steps").fill("none")
    page.get_by_role("button", name="Request approval").click()
    expect(page.get_by_text("The rollout awaits approval")).to_be_visible()


def test_no_screen_fails_for_a_team(page: Page) -> None:
    for screen, text in {
        "overview": "shop.cart|2 services",
        "services": "2 services",
        "services/shop.cart": "127.0.0.1:2",
        "keys": "services/",
        "policies": "secrets/shop.",
        "changes": "shop.cart|Choose a prefix",
        "rollouts": "No finished rollouts",
        "instances": "[Nn]o instance",
        "gateway": "blog.test",
        "tokens": "There are no tokens",
    }.items():
        go(page, screen if "/" in screen else f"{screen}/")
        expect(page.get_by_role("main")).to_contain_text(re.compile(text))
        expect(page.get_by_role("main")).not_to_contain_text(
            re.compile("[Pp]ermission denied|cannot check")
        )

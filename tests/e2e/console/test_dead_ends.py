"""Root, a team's admin and a member without ``admin`` can continue from every screen."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from kvstore.client import Client
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.tools.teams import add_team
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.console.support import faults, log_in
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

LAPTOP = {"width": 1280, "height": 800}
RAW_ERROR = re.compile("[Pp]ermission denied|You do not have permission")
COMMAND_ADVICE = re.compile(r"--[a-z]{3}|kvstore [a-z]|command again|over REST|apply a file")
ROUTE = """\
# The checkout
host: cart.shop.example.com
service: shop.cart
map_urls: false
allow: {groups: [shop.callers], addresses: [10.0.0.0/8]}
"""


@pytest.fixture(scope="module")
def cluster(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Return a cluster on which ``ann`` leads the team ``shop``, and ``bob`` only writes for it."""
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        for name in ("root", "ann", "bob"):
            client.user_add(name, f"{name}-secret")
        client.user_grant_role("root", "root")
        add_team(client, "shop", leads=["ann"])
        add_team(client, "blog")
        client.role_add("writer")
        client.role_grant_permission(
            "writer", PermissionType.READWRITE, "config/shop.", "config/shop/"
        )
        client.role_grant_permission("writer", PermissionType.READ, "services/", "services0")
        client.user_grant_role("bob", "writer")
        for key in ("config/base/log", "config/shop.cart/size", "config/blog.web/title"):
            client.put(key, "1")
        client.put("gateway/consumers/shop.web", "groups: [shop.callers]")
        # This long list squeezes the other columns of the table.
        allow = ", ".join(f"blog.reader{number}" for number in range(60))
        route = f"host: blog.test\nservice: blog.web\nallow: {{groups: [{allow}]}}"
        client.put("gateway/routes/blog.web", route)
        lease = client.lease_grant(3600).ID
        client.put("services/blog.web/a", "127.0.0.1:1", lease=lease)
        client.put("secrets/blog.web/session", "1", lease=lease)
        for number in (2, 3):
            client.put(f"services/shop.cart/i{number}", f"127.0.0.1:{number}")
        client.policy_update("services/shop.cart/", require_message=True)
        client.auth_enable()
    return cluster


@pytest.fixture(scope="module")
def root(cluster: Cluster) -> Iterator[Client]:
    with Client(cluster.urls, 10, user="root", password="root-secret") as client:
        yield client


@pytest.fixture
def page(open_page: OpenPage, cluster: Cluster, user: str) -> Page:
    page = open_page(cluster.urls[0], "#/users/", viewport=LAPTOP)
    log_in(page, user)
    return page


def visit(page: Page, place: str) -> Locator:
    """Open a screen, and wait until it has loaded."""
    page.evaluate("document.querySelector('.screen').classList.add('previous')")
    if page.url.endswith(f"#/{place}"):
        page.reload()
    go(page, place)
    expect(page.locator(".screen:not(.previous)")).to_be_attached()
    expect(page.locator(".view > .loading")).to_have_count(0)
    return page.get_by_role("main")


def click(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def save(page: Page) -> None:
    dialog = page.get_by_role("dialog", name=re.compile("^Save "))
    expect(dialog).not_to_contain_text("Checking")
    if dialog.get_by_label("Force this change").is_visible():
        dialog.get_by_label("Force this change").check()
    dialog.get_by_role("button", name="Save", exact=True).click()


def stored(root: Client, key: str) -> str:
    return root.get(key).kvs[0].value.decode()


@pytest.mark.parametrize("user", ["ann", "bob"])
def test_no_link_or_typed_prefix_ends_in_a_raw_denial(page: Page, user: str) -> None:
    """Follow the links, one for each screen and team."""
    places, seen = ["overview/"], set()
    for place in places:
        text = visit(page, place).inner_text()
        assert not RAW_ERROR.search(text), f"{place}: {text}"
        for link in page.locator("a[href^='#/']").evaluate_all("all => all.map(a => a.hash)"):
            kind = (link.split("/")[1], "blog" in link, "shop" in link)
            if kind not in seen:
                seen.add(kind)
                places.append(link[2:])
    assert len(places) > 20

    for screen in ("changes", "past", "bulk", "document", "rollouts", "instances", "search"):
        main = visit(page, f"{screen}/config/blog.web/?text=1")
        expect(main).to_contain_text(f"{user} cannot read keys under config/blog.web/")
        expect(main.get_by_label("Prefix", exact=True)).to_have_value("config/blog.web/")
        expect(main.get_by_label("Prefix", exact=True)).to_be_visible()
    main = visit(page, "explain/?prefix=config/blog.web/")
    expect(main).to_contain_text(f"{user} cannot read keys under config/blog.web/")

    visit(page, "changes/config/blog.web/").get_by_role("link", name="config/shop.").click()
    expect(page.get_by_role("link", name="config/shop.cart/size")).to_be_visible()

    visit(page, "keys/")
    click(page, "New key")
    page.get_by_role("dialog").get_by_label("Name").fill("config/blog.web/x")
    click(page, "Continue")
    expect(page.get_by_role("dialog")).to_contain_text("You cannot write config/blog.web/x")


@pytest.mark.parametrize("user", ["ann"])
def test_review_finds_a_missing_permission_and_keeps_the_input(page: Page) -> None:
    visit(page, "policies/")
    click(page, "New policy")
    prefix = page.get_by_label("Prefix", exact=True)
    expect(prefix).to_have_value("config/shop.")
    prefix.fill("config/blog.web/")
    click(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("You manage only the policies on")
    expect(page.get_by_role("alert")).not_to_contain_text(COMMAND_ADVICE)
    prefix.fill("config/shop.")
    visit(page, "gateway/")
    dialog = page.get_by_role("dialog")
    for kind, labels in (("route", ("Service", "Allowed consumers")), ("consumer", ("Groups",))):
        click(page, f"Create a {kind}…")
        for label in ("Name", *labels):
            field = dialog.get_by_label(re.compile(f"^{label}"))
            expect(field).to_have_value("shop.")
            field.fill("shop.web")
        dialog.get_by_label(re.compile("^Name")).fill("other")
        click(page, "Review")
        alert = dialog.get_by_role("alert")
        expect(alert).to_contain_text(f"needs write permission on gateway/{kind}s/other")
        expect(alert).not_to_contain_text(COMMAND_ADVICE)
        expect(dialog.get_by_label(re.compile(f"^{labels[-1]}"))).to_have_value("shop.web")
        click(page, "Cancel")


@pytest.mark.parametrize("user", ["root", "ann"])
def test_route_is_edited_and_a_failed_save_keeps_the_input(page: Page, root: Client) -> None:
    key = "gateway/routes/shop.cart"
    root.put(key, ROUTE)
    visit(page, "gateway/")
    host = page.get_by_role("table", name="Routes").get_by_text("cart.shop.example.com")
    assert host.evaluate("e => e.offsetHeight < 1.8 * parseFloat(getComputedStyle(e).fontSize)")
    click(page, "Edit the route shop.cart")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Allowed consumers").fill("shop.web")
    dialog.get_by_label("Allowed groups").fill("")
    assert faults(page) == []
    click(page, "Review")
    expect(page.get_by_role("dialog", name=f"Save {key}?")).to_be_visible()
    root.put(key, ROUTE + "path: /v2/*\n")
    save(page)
    expect(dialog.get_by_role("alert")).to_contain_text("Another client changed the document")
    expect(dialog.get_by_label("Allowed consumers")).to_have_value("shop.web")
    click(page, "Review")
    save(page)
    expect(page.get_by_text("Route shop.cart saved")).to_be_visible()
    allow = "allow:\n  consumers:\n    - shop.web\n  addresses:\n    - 10.0.0.0/8\n"
    assert stored(root, key) == ROUTE.partition("allow")[0] + allow + "path: /v2/*\n"

    first, second = (hash_of_key(each) for each in ("first", "second"))
    consumer = f"keys:\n  - sha256: {first}\n    note: laptop\n  - sha256: {second}\n"
    root.put("gateway/consumers/shop.web", consumer)
    click(page, "Keys of shop.web")
    dialog.get_by_role("row", name="laptop").get_by_label(first[:8]).check()
    click(page, "Remove the selected key…")
    save(page)
    expect(page.get_by_text("API key removed")).to_be_visible()
    assert stored(root, "gateway/consumers/shop.web") == f"keys:\n  - sha256: {second}\n"


@pytest.mark.parametrize("user", ["root", "ann"])
def test_drain_asks_for_a_required_message(page: Page) -> None:
    visit(page, "services/shop.cart")
    for verb, notice in (("Drain", "Draining i2"), ("Resume", "i2 is serving again")):
        click(page, f"{verb} i2")
        page.get_by_role("dialog").get_by_label("required by the policy").fill("new kernel")
        click(page, verb)
        expect(page.get_by_text(notice)).to_be_visible()


@pytest.mark.parametrize("user", ["root", "ann"])
def test_token_shows_its_secret_after_a_late_cancel(
    page: Page, cluster: Cluster, user: str
) -> None:
    visit(page, "tokens/")
    click(page, "Create a token…")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill(f"shop.{user}")
    if user == "root":
        dialog.get_by_label("team-shop").check()
    else:
        dialog.get_by_label("Read only").fill("config/shop.cart/")
    expect(dialog.get_by_role("button", name="Cancel")).to_be_in_viewport(ratio=1)
    held: list[Route] = []
    page.route("**/v1/tokens", lambda route: held.append(route), times=1)
    click(page, "Create")
    wait_for("the request is sent", lambda: page.title() and held, 15)
    click(page, "Cancel")
    held[0].continue_()
    secret = page.get_by_role("dialog", name=f"Secret of shop.{user}").get_by_role("textbox")
    with Client(cluster.urls, 10, token=secret.input_value()) as service:
        assert service.get("config/shop.cart/size").kvs


@pytest.mark.parametrize("user", ["root", "ann"])
def test_advice_names_the_consoles_controls(page: Page, root: Client, user: str) -> None:
    folder = f"config/shop.{user}/"
    url = page.url.partition("/ui/")[0]
    options = {"Content-Type": "application/json", "Origin": url}
    assert page.request.put(f"{url}/v1/config?prefix={folder}", data={"n": 1}, headers=options).ok
    visit(page, f"key/{folder}n")
    click(page, "Edit")
    page.get_by_label("Value", exact=True).fill("many")
    click(page, "Save")
    alert = page.get_by_role("dialog").get_by_role("alert")
    expect(alert).to_contain_text(re.compile("change the Type field.*select “Force this change”"))
    expect(alert).not_to_contain_text(COMMAND_ADVICE)

    # The commit fails, after a dry run that passed.
    page.get_by_role("dialog").get_by_role("button", name="Cancel").click()
    page.get_by_label("Value", exact=True).fill("2")
    click(page, "Save")
    expect(page.get_by_role("dialog")).not_to_contain_text("Checking")
    root.policy_update(folder, require_message=True)
    save_button = page.get_by_role("dialog").get_by_role("button", name="Save")
    save_button.click()
    alert = page.get_by_role("alert")
    expect(alert).to_contain_text(f"under {folder}. Enter one in the Message field.")
    expect(page.get_by_label("Value", exact=True)).to_have_value("2")


@pytest.mark.parametrize("user", ["root", "ann"])
def test_undo_of_a_compacted_revision_points_to_a_restore(page: Page, root: Client) -> None:
    *_, header = [root.put("config/shop.cart/size", value).header for value in "234"]
    assert header is not None
    visit(page, "changes/config/shop.cart/")
    undo = page.get_by_role("button", name="Undo…")
    expect(undo.nth(2)).to_be_visible()
    click(page, "Pause")
    root.compact(header.revision)
    undo.nth(2).click()
    expect(page.get_by_role("alert")).to_contain_text("use “Restore a past state”")
    expect(page.get_by_role("alert")).not_to_contain_text(COMMAND_ADVICE)


@pytest.mark.parametrize("user", ["bob"])
def test_changed_role_reaches_an_open_page(page: Page, root: Client) -> None:
    main = visit(page, "key/config/base/log")
    expect(main).to_contain_text("bob cannot read the key config/base/log")
    root.user_grant_role("bob", "team-shop")
    try:
        expect(main).to_contain_text("You have read-only access")
        expect(page.get_by_role("link", name="Gateway")).to_be_visible()
        visit(page, "key/config/shop.cart/size")
        click(page, "Edit")
        page.get_by_label("Value", exact=True).fill("unsaved")
    finally:
        root.user_revoke_role("bob", "team-shop")
    expect(page.get_by_role("link", name="Gateway")).to_have_count(0)
    expect(page.get_by_label("Value", exact=True)).to_have_value("unsaved")

"""The Compare screen, whose promotion is that of ``kvstore promote``."""

import re

import pytest
from playwright.sync_api import Page, expect

from kvstore import types as t
from kvstore.client import attributed
from tests.e2e.console import service_pages
from tests.e2e.console.conftest import go
from tests.e2e.console.rollouts import MARKUP, button
from tests.e2e.console.service_pages import (
    Service,
    as_both,
    confirm,
    expect_no_denial,
    rows_of,
)
from tests.e2e.console.support import faults

pytestmark = [pytest.mark.e2e, pytest.mark.long]

service, teams_node = service_pages.service, service_pages.teams_node

PROMOTE = "Promote 3 keys and delete 1 key…"
SAME = {f"same{number}": number for number in range(10)}
OWN = {"log_level": "info", "pin": "prod-pin", "host": "prod-db", "password": "prod-password"}
PROMOTED = SAME | OWN | {"rps": 200, "port": 80, "banner": MARKUP}


@pytest.fixture
def pair(service: Service) -> Service:
    """Define two environments that differ in every way."""
    service.define(service.name, SAME | {"rps": 100, "port": "80", "legacy": "on"})
    service.define(service.staging, SAME | {"rps": 200, "port": 80, "banner": MARKUP})
    for name, label in ((service.name, "prod"), (service.staging, "test")):
        service.root.policy_set(t.Policy(f"config/{name}/pin".encode(), secret=True))
        service.db.put(f"config/{name}/pin", f"{label}-pin")
        service.db.put(f"config/{name}-local/host", f"{label}-db")
        service.db.put(f"secrets/{name}/password", f"{label}-password")
    return service


def compare(pair: Service, user: str) -> Page:
    return pair.open(user, f"compare/?from={pair.staging}&to={pair.name}")


@as_both
def test_only_differences_are_shown_and_promoted(pair: Service, user: str) -> None:
    page = compare(pair, user)
    expect(rows_of(page, "Promoted differences")).to_have_count(4)
    assert sorted(rows_of(page, "Promoted differences").all_text_contents()) == [
        f"banner{MARKUP}not setadded",
        "legacynot setondeleted",
        "port8080retypedtype: string → number",
        "rps200100changed",
    ]
    name, staging = pair.name, pair.staging
    assert sorted(rows_of(page, "Other differences").all_text_contents()) == [
        f'host"test-db"config/{staging}-local/host"prod-db"config/{name}-local/hostvalue',
        f"password********secrets/{staging}/password********secrets/{name}/passwordsecret",
        f"pin********config/{staging}/pin********config/{name}/pinsecret",
    ]
    assert not re.search("(prod|test)-(pin|password)", page.content())
    assert faults(page) == []

    button(page, PROMOTE).click()
    page.get_by_label("Message").fill("release 7")
    # This edit is not in the plan that was shown.
    pair.db.put(f"config/{staging}/rps", "999")
    confirm(page, "Promote")
    expect(page.get_by_text("Done: 4 keys")).to_be_visible()
    assert pair.document(name) == PROMOTED
    pair.db.put(f"config/{staging}/rps", "200")
    button(page, "Compare").click()
    expect(page.get_by_text("Nothing to promote")).to_be_visible()
    expect_no_denial(page)


@as_both
def test_change_after_the_review_is_not_overwritten(pair: Service, user: str) -> None:
    page = compare(pair, user)
    button(page, PROMOTE).click()
    expect(page.get_by_role("dialog")).to_be_visible()
    pair.db.put(f"config/{pair.name}/rps", "150")
    before = pair.document(pair.name)
    confirm(page, "Promote")
    expect(page.get_by_role("alert")).to_contain_text("rps changed since")
    assert pair.document(pair.name) == before
    button(page, "Preview again").click()
    expect(page.get_by_role("table", name="Promoted differences")).to_contain_text("rps200150")


@as_both
def test_promotion_can_be_rolled_out(pair: Service, user: str) -> None:
    folder = f"config/{pair.name}/"
    query = f"prefix={folder}&session=1"

    def report() -> None:
        view = pair.send("GET", f"/v1/config?{query}&instance={pair.name}")
        body = {"revision": view["revision"], "rollout": view["rollout"]}
        pair.send("PUT", f"/v1/instances/{pair.name}?{query}&ttl=5m", body)

    report()
    page = compare(pair, user)
    button(page, PROMOTE).click()
    page.get_by_label("Start a rollout").check()
    confirm(page, "Start rollout")
    expect(page.get_by_role("region", name=f"Rollout to {folder}")).to_be_visible()
    (rollout,) = pair.send("GET", f"/v1/rollouts/{folder}")["rollouts"]
    keys = sorted(each["key"].removeprefix(folder) for each in rollout["changes"])
    assert keys == ["banner", "legacy", "port", "rps"]
    assert pair.document(pair.name)["rps"] == 100
    go(page, f"services/{pair.name}")
    expect(page.get_by_role("region", name=f"Rollout to {folder}")).to_be_visible()


@as_both
def test_missing_secret_blocks_the_promotion_until_it_is_waived(pair: Service, user: str) -> None:
    pair.db.put(f"secrets/{pair.staging}/api_key", "test-key")
    page = compare(pair, user)
    expect(page.get_by_role("alert")).to_contain_text("no value for api_key")
    expect(page.get_by_role("alert")).not_to_contain_text("--allow-missing")
    expect(page.get_by_role("link", name=f"Edit secrets/{pair.name}/")).to_be_visible()
    expect(rows_of(page, "Other differences")).to_have_count(8)
    page.get_by_label("Values that the target does not need").fill("api_key")
    button(page, "Continue").click()
    button(page, PROMOTE).click()
    confirm(page, "Promote")
    expect(page.get_by_text("Done: 4 keys")).to_be_visible()
    assert pair.document(pair.name) == PROMOTED


def test_emergency_fix_stays(pair: Service) -> None:
    folder = f"config/{pair.name}/"
    pair.db.put(f"config/{pair.staging}/rps", "100")
    pair.root.policy_set(t.Policy(folder.encode(), require_rollout=True))
    with attributed("overload", emergency=True):
        pair.db.put(f"{folder}rps", "5")
    page = compare(pair, "ann")
    expect(page.get_by_text("keeping an emergency fix")).to_contain_text("overload")
    expect(page.get_by_role("table", name="Promoted differences")).not_to_contain_text("rps")
    expect(rows_of(page, "Other differences").filter(has_text="rps")).to_have_count(1)


def test_value_that_is_secret_only_in_the_target_stays_masked(pair: Service) -> None:
    pair.db.put(f"secrets/{pair.name}/token", "prod-token")
    pair.root.put(f"config/{pair.staging}/token", "test-token")
    page = compare(pair, "ann")
    expect(page.get_by_role("table", name="Promoted differences")).to_contain_text("token********")
    assert not re.search("(prod|test)-token", page.content())


def test_reader_compares_but_cannot_promote(service: Service) -> None:
    service.define(service.name, {"rps": 100})
    service.define(service.staging, {"rps": 200, "motd": "one\ntwo"})
    page = compare(service, "rob")
    expect(page.get_by_text("Promoting requires write permission")).to_be_visible()
    expect(page.get_by_role("table", name="Promoted differences")).to_contain_text("rps200100")
    expect(page.get_by_role("button", name=re.compile("^Promote"))).to_have_count(0)
    button(page, "Diff of motd").click()
    expect(page.get_by_role("dialog").locator(".added")).to_have_count(2)
    page.keyboard.press("Escape")
    expect_no_denial(page)

    # A promotion depends on these secrets, which rob may not read.
    service.db.put(f"secrets/{service.staging}/password", "test-password")
    button(page, "Compare").click()
    expect(page.get_by_text("This promotion needs write permission")).to_be_visible()
    expect_no_denial(page)


def test_unsuitable_pair_is_explained(pair: Service) -> None:
    page = compare(pair, "ann")
    expect(button(page, PROMOTE)).to_be_visible()
    for source, reason in (
        ("blog.web", "No definition that you may read"),
        ("config/blog.web/", "requires read permission on config/blog.web/"),
        (pair.name, "must not overlap"),
    ):
        page.get_by_label("Source").fill(source)
        expect(button(page, PROMOTE)).to_be_hidden()
        button(page, "Compare").click()
        expect(page.get_by_role("alert")).to_contain_text(reason)
        expect_no_denial(page)
    go(page, f"compare/?from=config/{pair.staging}&to=config/{pair.name}/")
    expect(button(page, PROMOTE)).to_be_visible()

"""The callers in ``tests/rules/callers.py`` that need a real member or a browser."""

import json
import re
from collections.abc import Iterator
from typing import Any
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import Page, expect

from kvstore import types as t
from kvstore.cli.main import main
from kvstore.client import Client, Store, connect
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console.bulk import confirm_action
from tests.e2e.console.conftest import OpenPage, choose_file, go
from tests.e2e.console.editor import set_text, text_of
from tests.rules import callers, services

pytestmark = [pytest.mark.e2e, pytest.mark.long]

NEIGHBOR = "also covers 'config/shopping/'"


@pytest.fixture(scope="module")
def url(new_cluster_of_module: ClusterMaker) -> str:
    return new_cluster_of_module().urls[0]


@pytest.fixture
def db(url: str) -> Iterator[Store]:
    with connect([url]) as store:
        yield store
        for prefix in ("services/", "gateway/", "config/"):
            store.delete_prefix(prefix)


@pytest.fixture
def page(open_page: OpenPage, url: str) -> Page:
    return open_page(url, "#/cluster/")


def send(url: str, method: str, target: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urlopen(Request(url + target, data, method=method)) as response:
        return json.load(response)


def test_every_caller_shows_the_same_verdict(page, db, url, capfd, monkeypatch):
    def run(line):
        code = main([*line.split(), f"--endpoints={url}"])
        return code, " ".join("".join(capfd.readouterr()).split())

    def verdicts(rows):
        return {row["service"]: (row["health"], row["reason"]) for row in rows}

    services.populate(db)
    for expected in (services.WITH_GATEWAY, services.WITHOUT_GATEWAY):
        problems = {name: pair for name, pair in expected.items() if pair[0] != "healthy"}
        for route in callers.JUDGE_SERVICES.routes:
            assert verdicts(send(url, *route.split())["services"]) == expected
        for command in callers.JUDGE_SERVICES.commands:
            code, output = run(command)
            for name, (health, reason) in problems.items():
                assert re.search(f"({name} is {health}|{health} [^$]*{name}): {reason}", output)
            report = json.loads(run(f"{command} -w json")[1])
            if command == "doctor":
                findings = [each for each in report["problems"] if "discovery" in each["runbook"]]
                assert {each["severity"] for each in findings} == {"info"}
                continue
            assert (code, verdicts(report["health"]), "HEALTH" in output) == (0, expected, False)
            with monkeypatch.context() as patch:
                patch.setattr("sys.stdout.isatty", lambda: True)
                patch.setenv("COLUMNS", "200")
                assert all(reason in run(command)[1] for _, reason in problems.values())
        for screen in callers.JUDGE_SERVICES.screens:
            go(page, f"{screen}/")
            for name, (health, reason) in problems.items():
                expect(page.get_by_role("main")).to_contain_text(f"{name}{health}: {reason}")
        go(page, "services/dead")
        expect(page.locator(".state")).to_have_text(": ".join(expected["dead"]))
        db.delete(services.GATEWAY)

    assert run("service deregister crashed 1")[0] == 0
    go(page, "overview/")
    expect(page.locator(".state")).to_contain_text("No gateway is running for 3 routes")
    db.delete_prefix("gateway/")
    expect(page.locator(".state")).to_contain_text("2 services are unchecked")
    expect(page.get_by_role("region", name="Services")).to_contain_text("2 of 4 healthy")


def report_layers(db: Store, url: str) -> None:
    db.apply("config/base/", {"db": {"port": 1}})
    db.put("config/prod/password", "hunter2")
    query = "prefix=config/base/&prefix=config/prod/&session=1"
    view = send(url, "GET", f"/v1/config?{query}&instance=one")
    report = {"revision": view["revision"], "service": "shop"}
    send(url, "PUT", f"/v1/instances/one?{query}&ttl=5m", report)


@pytest.mark.parametrize("screen", callers.HIDE_VALUES.screens)
def test_recent_changes_show_values_only_on_request(page, db, url, screen):
    report_layers(db, url)
    go(page, {"overview": "overview/", "services": "services/shop"}[screen])
    change = page.locator(".change", has_text="config/prod/password").first
    expect(change).to_be_visible()
    assert "hunter2" not in page.get_by_role("list", name="Latest changes").inner_html()
    change.get_by_role("button", name="Diff").click()
    expect(change).to_contain_text("hunter2")


def test_override_of_a_secret_warns_before_it_writes(page: Page, db: Store, url: str) -> None:
    report_layers(db, url)
    Client.of(db.transport).policy_set(t.Policy(b"config/base/pin", secret=True))
    db.put("config/base/pin", "top-secret")
    go(page, "services/shop")
    expect(page.get_by_text("not masked there")).to_have_count(1)
    page.get_by_role("link", name="Override in config/prod/: pin").click()
    page.get_by_label("Value", exact=True).fill("other")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("dialog")).to_contain_text("add a secret policy on config/prod/pin")
    assert db.get("config/prod/pin") is None


def test_property_can_be_edited_and_overridden(page, db, url):
    report_layers(db, url)
    Client.of(db.transport).policy_set(t.Policy(b"config/prod/pin", secret=True))
    db.put("config/prod/pin", "top-secret")
    go(page, "services/shop")
    for action, value in (("Edit", "2"), ("Override in config/prod/", "3")):
        page.get_by_role("link", name=f"{action}: db.port").click()
        page.get_by_label("Value", exact=True).fill(value)
        page.keyboard.press("Control+Enter")
        page.get_by_role("dialog").get_by_label("directly").check()
        page.get_by_role("dialog").get_by_role("button", name="Save").click()
        expect(page.get_by_role("button", name="Edit", exact=True)).to_be_visible()
        page.go_back()
    merged = page.get_by_role("table", name="Merged configuration")
    expect(merged).to_contain_text("db.port3numberconfig/prod/db/portoverrides 2 in config/base/")
    page.get_by_role("link", name="Edit: pin").click()
    expect(page.get_by_role("button", name="Reveal and edit")).to_be_focused()
    assert "top-secret" not in page.content()


def with_neighbor(db: Store) -> int:
    """Store a folder and then its neighbor, and return the revision in between."""
    revision = db.apply("config/shop/", {"a": 1}).revision
    db.put("config/shopping/a", "1")
    return revision


@pytest.mark.parametrize("screen", callers.COVER_NEIGHBORS.screens)
def test_screen_names_a_neighbor_or_leaves_it_alone(page, db, screen):
    revision = with_neighbor(db)
    if screen == "past":
        db.put("config/shop/a", "2")
        go(page, f"past/config/shop?revision={revision}")
        planned = page.get_by_role("list", name="Planned changes").get_by_role("link")
        expect(planned).to_have_text(["config/shop/a"])
        return
    if screen == "users":
        go(page, "users/")
        page.get_by_role("button", name="Add a role…").click()
        page.get_by_role("dialog").get_by_label("Name").fill("shop")
        page.get_by_role("dialog").get_by_label("Key or prefix").fill("config/shop")
        page.keyboard.press("Enter")
    else:
        go(page, "bulk/config/shop?do=delete")
        page.get_by_role("button", name="Delete 2 keys").click()
    expect(page.get_by_text(NEIGHBOR)).to_be_visible()


@pytest.mark.parametrize("screen", callers.RENAME_KEYS.screens)
def test_screen_names_a_lost_rule(page, db, screen):
    db.put("config/old/a", "1")
    Client.of(db.transport).policy_set(t.Policy(b"config/old/", schema='{"type": "object"}'))
    go(page, f"{screen}/config/old/?do=rename&to=config%2Fnew%2F")
    expect(page.get_by_text("config/new/a loses the schema")).to_be_visible()


@pytest.mark.parametrize("screen", callers.EDIT_DOCUMENTS.screens)
def test_screen_writes_only_the_added_key(page, db, screen):
    db.put("config/app/port", "81")
    if screen == "document":
        go(page, "document/config/app/")
        set_text(page, text_of(page) + "a: new\n")
        confirm_action(page, "Save")
    elif screen == "bulk":
        go(page, "bulk/config/app/?do=import")
        choose_file(page, "app.yaml", 'port: "81"\na: new\n')
        confirm_action(page, "Import 1 key")
    else:
        go(page, f"{screen}/config/app/a?edit")
        page.get_by_label("Value", exact=True).fill("new")
        page.keyboard.press("Control+Enter")
    expect(page.get_by_text(re.compile("Saved as revision|Done: "))).to_be_visible()
    assert [(item.text, item.version) for item in db.items("config/app/")] == [
        ("new", 1),
        ("81", 1),
    ]

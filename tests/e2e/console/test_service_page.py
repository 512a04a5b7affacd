"""A service's page, and the forms for its definition."""

import json
import re

import pytest
from playwright.sync_api import Page, expect

from kvstore import types as t
from kvstore.changes.grants import Grants
from kvstore.client import Client
from kvstore.types.definitions import read_definition
from tests.e2e.console import service_pages
from tests.e2e.console.conftest import go
from tests.e2e.console.editor import editor, set_text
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


def follow(page: Page, name: str) -> None:
    page.get_by_role("link", name=name, exact=True).last.click()


def review(page: Page, label: str) -> None:
    button(page, "Review…").click()
    confirm(page, label)


def edit_configuration(page: Page, text: str) -> None:
    follow(page, "Edit configuration")
    set_text(page, text)
    button(page, "Save…").click()
    confirm(page, "Save")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(editor(page)).to_be_editable()


@as_both
def test_service_goes_from_nothing_to_a_promoted_change(service: Service, user: str) -> None:
    name, staging = service.name, service.staging
    page = service.open(user, "overview/")
    page.get_by_role("navigation", name="Screens").get_by_role("link", name="Services").click()
    follow(page, "Add a service")
    expect(page.get_by_label("Name", exact=True)).to_have_value("shop." if user == "ann" else "")
    page.get_by_label("Name", exact=True).fill(name)
    page.get_by_label("yaml").check()
    review(page, "Add")
    expect(page.locator(".state")).to_have_text("no registered instances")
    layers = ["config/base/", f"config/{name}/", f"config/{name}-local/", f"secrets/{name}/"]
    expected = {"layers": layers, "promoted": layers[1], "formats": ["json", "yaml"]}
    assert service.definition() == expected
    assert service.document(name) == {"log_level": "info"}

    edit_configuration(page, "rps: 100\nlegacy: true\n")
    follow(page, name)
    follow(page, "Add an environment")
    expect(page.get_by_label("Name", exact=True)).to_have_value(staging)
    review(page, "Add")
    button(page, "Promote 2 keys…").click()
    confirm(page, "Promote")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()

    follow(page, staging)
    expect(page.get_by_role("region", name="Definition")).to_contain_text("Read as json, yaml")
    edit_configuration(page, "rps: 200\n")
    follow(page, staging)
    follow(page, "Compare and promote")
    button(page, "Promote 1 key and delete 1 key…").click()
    confirm(page, "Promote")
    expect(page.get_by_text("Done: 2 keys")).to_be_visible()
    assert service.document(name) == {"log_level": "info", "rps": 200}
    expect_no_denial(page)


@as_both
def test_page_shows_the_whole_service_and_undoes_a_change(service: Service, user: str) -> None:
    name = service.name
    service.define(name, {"rps": 1, "log_level": MARKUP})
    service.db.put(f"secrets/{name}/password", "hunter2")
    service.db.put(f"config/{name}/rps", "2", message="a mistake")
    page = service.open(user, "services/")
    listed = rows_of(page, "Services").filter(has_text=name)
    expect(listed).to_contain_text("no registered instances")
    listed.get_by_role("link").click()
    uses = ["config/base/", "promoted", f"{name}-local/", f"secrets/{name}/never promoted, secret"]
    expect(rows_of(page, "Layers")).to_contain_text(uses)
    merged = page.get_by_role("table", name="Merged configuration")
    expect(merged).to_contain_text(f'config/{name}/log_leveloverrides "info" in config/base/')
    expect(merged).to_contain_text(f"password********stringsecrets/{name}/password")
    changes = page.get_by_role("list", name="Latest changes").locator(".revision")
    # The definition has marked three layers in one revision.
    expect(changes.filter(has_text=f"{name}-local/")).to_contain_text(f"secrets/{name}/")

    service.db.put(f"services/{name}/a", "127.0.0.1:9")
    service.db.put(f"gateway/routes/{name}", f"host: {name}.test\nservice: {name}")
    expect(rows_of(page, "Instances of")).to_contain_text("127.0.0.1:9")
    expect(rows_of(page, "Routes")).to_contain_text(f"{name}.test")
    button(changes.filter(has_text="a mistake"), "Undo…").click()
    button(page, "Restore 1 key…").click()
    confirm(page, "Restore")
    expect(merged).to_contain_text("rps1number")
    assert service.document(name)["rps"] == 1
    assert "hunter2" not in page.content()
    assert faults(page) == []
    page.set_viewport_size({"width": 360, "height": 740})
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    expect_no_denial(page)


@as_both
def test_definition_is_edited_without_overwriting_and_removed(service: Service, user: str) -> None:
    name = service.name
    service.define(name, {"rps": 1})
    page = service.open(user, f"services/{name}")
    follow(page, "Edit definition")
    layers = page.get_by_role("textbox", name=re.compile("^Layers"))
    layers.fill(f"config/{name}/\nconfig/{name}/")
    button(page, "Review…").click()
    expect(page.get_by_role("alert")).to_contain_text("is listed twice")
    layers.fill(f"config/{name}/")

    button(page, "Review…").click()
    expect(page.get_by_role("dialog")).to_contain_text(f"secrets/{name}/")
    service.send("PUT", f"/v1/service-definitions/{name}", {"formats": ["env"]})
    confirm(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was written")
    assert service.definition()["formats"] == ["json", "env"]
    button(page, "Review…").click()
    expect(page.get_by_role("alert")).to_contain_text("Another user has changed this definition")
    button(page, "Review…").click()
    expect(page.get_by_role("dialog")).to_contain_text("formats: json env")
    confirm(page, "Save")
    expect(rows_of(page, "Layers")).to_have_count(1)
    assert service.document(name) == {"rps": 1}

    button(page, "Remove…").click()
    confirm(page, "Remove")
    expect(page.get_by_text("This service has no definition")).to_be_visible()
    assert service.definition() is None
    assert service.db.get(f"config/{name}/rps") is not None


def test_environment_shares_no_layer_that_belongs_to_its_source(service: Service) -> None:
    name, staging = service.name, service.staging
    own = ["legacy/pay/", "legacy/production/", "vault/pay/"]
    service.root.policy_set(t.Policy(b"vault/pay/", secret=True))
    for layer in ("defaults/", *own):
        service.db.put(f"{layer}rps", "1")
    fields = {"layers": ["defaults/", *own], "promoted": own[0]}
    service.send("PUT", f"/v1/service-definitions/{name}", fields)
    page = service.open("root", f"services/{name}?do=environment")
    layers = page.get_by_role("textbox", name=re.compile("^Layers"))
    expected = [
        "defaults/",
        f"config/{staging}/",
        f"config/{staging}-local/",
        f"secrets/{staging}/",
    ]
    page.get_by_label("yaml").check()
    page.get_by_label("Name", exact=True).fill(f"{name}-test")
    expect(layers).to_have_value("\n".join(expected).replace(staging, f"{name}-test"))
    page.get_by_label("Name", exact=True).fill(staging)
    layers.fill("\n".join([*expected, "legacy/production"]))
    button(page, "Review…").click()
    expect(page.get_by_role("alert")).to_contain_text("already reads legacy/production/")
    layers.fill("\n".join(expected))
    review(page, "Add")
    expect(page).to_have_url(re.compile("compare"))
    stored = service.db.get(f"service-definitions/{staging}")
    assert stored is not None
    assert stored.json() == {
        "layers": expected,
        "promoted": expected[1],
        "formats": ["json", "yaml"],
    }

    links = page.locator(".document-services").get_by_role("link")
    for layer, services in (("defaults/", [name, staging]), (own[0], [name])):
        go(page, f"document/{layer}")
        expect(links).to_have_text(services)


@as_both
def test_token_for_a_service_has_the_grants_of_the_command(service: Service, user: str) -> None:
    name = service.name
    service.define(name, {"rps": 1})
    layers = [*service.definition()["layers"], f"config/{name}-hosts/{{host}}/"]
    service.send("PUT", f"/v1/service-definitions/{name}", {"layers": layers})
    page = service.open(user, f"services/{name}")
    follow(page, "Create a token")
    dialog = page.get_by_role("dialog")
    confirm(page, "Create")
    expect(dialog.get_by_role("alert")).to_contain_text("its machines under Hosts")
    dialog.get_by_label("Hosts").fill("web1")
    confirm(page, "Create")
    secret = page.get_by_role("dialog", name=f"Secret of {name}").get_by_role("textbox")
    with Client([service.url], token=secret.input_value()) as client:
        definition = read_definition(client.get(service.key).kvs[0].value)
        assert client.get(f"config/{name}-local/").kvs
        client.put(f"services/{name}/a", "127.0.0.1:9")
    [token] = (each for each in service.root.token_list().tokens if each.name == name)
    assert token.permissions == Grants().with_service(name, definition, ["web1"]).permissions()


def test_team_learns_what_its_roles_allow(service: Service) -> None:
    name = service.name
    service.define(name, {"rps": 1})
    service.root.policy_set(t.Policy(f"config/{name}/".encode(), require_rollout=True))
    page = service.open("ann", "services/blog.web")
    expect(rows_of(page, "Instances of")).to_have_count(1)
    expect(page.get_by_text("Viewing the definition requires read permission")).to_be_visible()
    expect_no_denial(page)

    go(page, f"services/{name}")
    button(page, "Remove…").click()
    expect(page.get_by_role("alert")).to_contain_text("only root may change or delete")
    expect_no_denial(page)

    go(page, "services/?do=add")
    for chosen, layers, reason in (
        ("blog.new", "", 'starts with "shop."'),
        (name, "", "is already defined"),
        (f"{name} 2", "", "invalid service name"),
        (f"{name}2", "config/blog.web/", "read its layer config/blog.web/"),
    ):
        page.get_by_label("Name", exact=True).fill(chosen)
        page.get_by_role("textbox", name=re.compile("^Layers")).fill(layers)
        button(page, "Review…").click()
        expect(page.get_by_role("alert")).to_contain_text(reason)
        expect_no_denial(page)


@as_both
def test_service_is_added_under_a_policy(service: Service, user: str) -> None:
    prefix = f"config/{service.name}".encode()
    service.root.policy_set(t.Policy(prefix, require_rollout=True, require_message=True))
    page = service.open(user, f"services/{service.name}")
    follow(page, "Define it")
    button(page, "Review…").click()
    page.get_by_label("Message (required by the policy)").fill("a new service")
    confirm(page, "Add")
    expect(rows_of(page, "Layers")).to_have_count(4)
    assert service.document(service.name) == {"log_level": "info"}


def test_reader_of_some_layers_gets_no_actions(service: Service) -> None:
    service.define(service.name, {"rps": 1})
    page = service.open("rob", "services/")
    follow(page, service.name)
    expect(rows_of(page, "Layers").last).to_contain_text("you may not read it")
    expect(page.get_by_role("list", name="Latest changes")).to_contain_text("rps")
    expect(page.get_by_role("main")).not_to_contain_text(re.compile("Edit|Remove|Undo|Add "))
    expect_no_denial(page)


def test_invalid_definition_can_be_replaced(service: Service) -> None:
    service.root.put(service.key, '{"layers": 1}')
    page = service.open("root", f"services/{service.name}")
    expect(page.get_by_text("The stored definition is invalid")).to_be_visible()
    follow(page, "Edit definition")
    page.get_by_role("textbox", name=re.compile("^Layers")).fill("config/base")
    review(page, "Save")
    expect(rows_of(page, "Merged configuration")).to_contain_text("log_level")


def test_requests_do_not_grow_with_the_services(service: Service) -> None:
    name = service.name
    service.define(name, {f"key{number}": number for number in range(500)})
    value = json.dumps({"layers": ["config/base/"]})
    for first in range(0, 300, 100):
        keys = (f"{service.key}x{number}" for number in range(first, first + 100))
        service.root.txn(
            [], [t.RequestOp(request_put=t.PutRequest(k.encode(), value.encode())) for k in keys]
        )
    page = service.open("ann", "cluster/")
    calls: list[str] = []
    page.on("request", lambda request: calls.append(request.resource_type))
    go(page, "services/")
    expect(rows_of(page, "Services")).to_have_count(200)
    page.get_by_label("Find").fill(f"{name}x299")
    expect(rows_of(page, "Services")).to_have_count(1)
    go(page, f"services/{name}")
    expect(rows_of(page, "Merged configuration")).to_have_count(200)
    assert calls.count("fetch") < 150

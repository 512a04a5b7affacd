"""Warnings, reasons and examples name the console's controls, and fit the user's permissions."""

import json
import re

import pytest
from playwright.sync_api import Page, expect

from kvstore import types as t
from kvstore.client import Client, prefix_end
from kvstore.member.api.json.encode import encode
from kvstore.rollouts import messages
from kvstore.tools.teams import add_team
from tests.e2e.conftest import ClusterMaker
from tests.e2e.console import service_pages
from tests.e2e.console.conftest import OpenPage, go
from tests.e2e.console.editor import set_text
from tests.e2e.console.rollouts import button
from tests.e2e.console.service_pages import Service, confirm, rows_of
from tests.e2e.console.support import log_in

pytestmark = [pytest.mark.e2e, pytest.mark.long]

service, teams_node = service_pages.service, service_pages.teams_node

COMMAND_ADVICE = re.compile(r"--[a-z]{3}|kvstore [a-z]")
REWORDED = "async (text) => (await import('./lib/advice.js')).reworded(text)"
PLANNED = """async (request) => {
    const { planChange } = await import("./lib/change.js");
    const { errorBox } = await import("./parts/notice.js");
    const { rejectionBox } = await import("./parts/consequences.js");
    const box = await planChange(request).then((plan) => rejectionBox(plan.rejection), errorBox);
    return box.textContent;
}"""
NOTICES = """async (request) => {
    const { element, warned } = (await import("./parts/consequences.js")).consequences({ request });
    await warned;
    return element.textContent;
}"""


def planned(page: Page, request: t.ChangeRequest) -> str:
    """Return the error that the page shows for a change."""
    return page.evaluate(PLANNED, json.loads(encode(request)))


def test_added_service_is_masked_and_takes_no_other_layer(service: Service) -> None:
    page = service.open("root", "services/?do=add")
    page.get_by_label("Name", exact=True).fill("mail")
    button(page, "Review…").click()
    expect(page.get_by_role("dialog")).to_contain_text("gets a secret policy")
    confirm(page, "Add")
    expect(rows_of(page, "Layers").last).to_contain_text("secrets/mail/never promoted, secret")
    expect(page.get_by_text("Its values are not masked")).to_have_count(0)

    page.get_by_role("link", name="Add an environment").click()
    page.get_by_label("Name", exact=True).fill("mail-local")
    button(page, "Review…").click()
    expect(page.get_by_role("alert")).to_contain_text("service mail already reads")
    expect(page.get_by_role("alert")).not_to_contain_text(COMMAND_ADVICE)

    service.db.put("secrets/old/key", "1")
    go(page, "services/old?do=add")
    page.get_by_role("textbox", name=re.compile("^Layers")).fill("shared/\nsecrets/old/")
    button(page, "Review…").click()
    expect(page.get_by_role("dialog")).to_contain_text("add a secret policy on secrets/old/")
    expect(page.get_by_role("dialog")).to_contain_text("an empty key named shared/")
    expect(page.get_by_role("dialog")).to_contain_text("shared/ has no keys")
    expect(page.get_by_role("dialog")).not_to_contain_text(COMMAND_ADVICE)


def test_errors_of_a_plan_name_no_command(service: Service) -> None:
    service.db.apply("app/", {"db": {"password": "1"}, "users": [{"name": "a", "pin": "1"}]})
    for key in (b"app/db/password", b"app/users"):
        service.root.policy_set(t.Policy(key, secret=True))
    page = service.open("root", "overview/")
    users = t.SourceKey(b"users", b'[{"name": "a", "pin": ""}]')
    for keys, advice in (
        (t.KeysSource([t.SourceKey(b"db", b"x")], has_types=True), "delete that secret first"),
        (t.KeysSource([users], has_types=True), "edit the key app/users"),
    ):
        assert advice in planned(page, t.ChangeRequest(b"app/", keys=keys))
    promotion = t.ChangeRequest(b"config/b-local/", promote=t.PromoteSource(b"config/a-local/"))
    assert "choose Copy" in planned(page, promotion)


def test_notices_of_a_plan_name_no_command(service: Service) -> None:
    page = service.open("root", "overview/")
    service.define(service.name, {"rps": 1})
    service.root.policy_set(t.Policy(b"copy/pin", secret=True))
    masked = t.KeysSource([t.SourceKey(b"pin", t.MASK), t.SourceKey(b"a", b"1")], has_masks=True)
    route = t.PutRequest(b"gateway/routes/web", b"host: web.test\nservice: web")
    layers = [f"config/{service.name}/".encode(), f"secrets/{service.name}/".encode()]
    deletions = [t.DeleteRangeRequest(it, prefix_end(it)) for it in layers]
    batches = (
        t.BatchRequest(success=[t.RequestOp(request_put=route)]),
        t.BatchRequest(success=[t.RequestOp(request_delete_range=it) for it in deletions]),
    )
    for request, advice in (
        (t.ChangeRequest(b"copy/", keys=masked), "select “Reveal” when you export them"),
        (t.ChangeRequest(batch=batches[0]), "on a gateway's public address"),
        (t.ChangeRequest(batch=batches[1]), f"with an empty key named config/{service.name}/"),
    ):
        text = page.evaluate(NOTICES, json.loads(encode(request)))
        assert advice in text
        assert not COMMAND_ADVICE.search(text)


def test_rollback_reasons_name_the_checkbox(service: Service) -> None:
    page = service.open("root", "overview/")
    reasons = [it for it in messages._REASONS.values() if "--ignore" in it]
    assert len(reasons) == 2
    for reason in reasons:
        text = reason.replace("{finding.figures.signal}", "errors")
        assert "select “Ignore errors”" in page.evaluate(REWORDED, text)


def test_advice_for_a_mask_in_a_whole_file_works(service: Service) -> None:
    service.db.apply("whole/", {"pin": "a1", "rps": 1})
    service.root.policy_set(t.Policy(b"whole/pin", secret=True))
    page = service.open("root", "document/whole/")

    def store_whole(pin: str) -> None:
        set_text(page, f'# A comment.\npin: "{pin}"\nrps: 1\n')
        button(page, "Save…").click()
        confirm(page, "Store the file whole")

    store_whole(t.MASK.decode())
    expect(page.get_by_role("alert")).to_contain_text('stored as it is; write "" here')
    store_whole("")
    confirm(page, "Save")
    expect(page.get_by_text("This file is stored whole")).to_be_visible()
    assert service.root.get("whole/pin").kvs[0].value == b"a1"


def test_policy_warnings_name_no_command(service: Service) -> None:
    service.root.policy_set(t.Policy(b"nest/pin", secret=True))
    page = service.open("root", "policies/nest/?do=new")
    page.get_by_label("Require a message for every write").check()
    page.get_by_label("Keep versions").fill("3")
    button(page, "Check existing values").click()
    expect(page.locator(".policy-form")).to_contain_text("edit each of those policies")
    expect(page.locator(".policy-form")).to_contain_text("set a limit in each of those policies")


def test_forceable_objection_to_a_policy_needs_confirmation(service: Service) -> None:
    service.db.apply("list/", {"users": [{"password": "1"}]})
    prefix = b"list/users/0/password"
    page = service.open("root", f"policies/{prefix.decode()}?do=new")
    page.get_by_label("Mask the values as secrets").check()
    button(page, "Save").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("a policy masks only whole keys")
    expect(dialog).not_to_contain_text(COMMAND_ADVICE)
    button(dialog, "Cancel").click()
    assert prefix not in [each.prefix for each in service.root.policy_list().policies]
    button(page, "Save").click()
    confirm(page, "Save")
    expect(page.get_by_text("Policy saved")).to_be_visible()
    assert t.Policy(prefix, secret=True) in service.root.policy_list().policies


def test_team_sees_its_prefix_and_no_false_expiry(
    new_cluster_of_module: ClusterMaker, open_page: OpenPage
) -> None:
    cluster = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        for name in ("root", "ann"):
            client.user_add(name, f"{name}-secret")
        client.user_grant_role("root", "root")
        add_team(client, "shop", leads=["ann"])
        client.auth_enable()
    page = open_page(cluster.urls[0], "#/services/")
    log_in(page, "ann")
    expect(page.get_by_text("service register")).to_contain_text("--name=shop.web")
    with Client(cluster.urls, user="root", password="root-secret") as root:
        lease = root.lease_grant(3600).ID
        for key in ("services/shop.web/a", "private/a"):
            root.put(key, "127.0.0.1:1", lease=lease)
    go(page, "services/shop.web")
    expect(page.locator(".time-left")).to_have_text("unknown")

"""A team's admin manages its policies and tokens through a member."""

import json
from typing import Any
from unittest import mock

from kvstore import types as t
from kvstore.changes.grants import prefix_permissions
from kvstore.errors import ErrorKind
from kvstore.member.rpc import service_accounts
from kvstore.member.rpc.audit_record import line
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.policy import delegated
from kvstore.store.auth.service_accounts import token_principal
from kvstore.types.teams import admin_permission
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import (
    DENIED,
    INVALID,
    assert_ended,
    assert_rejected,
    create,
    error_of,
    jwt,
    open_watches,
    set_up,
    trust,
)
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, log_in
from tests.kvstore.member.rpc.policy.support import set_policy
from tests.kvstore.member.rpc.rollouts.support import report, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario
from tests.support.upgrades import formats, run_upgraded

WRITE_APP = prefix_permissions([b"shared/"], [b"app/"])
PORT = json.dumps({"properties": {"port": {"type": "integer"}}})


async def grant(host: Host, root: CallContext, role: str, *permissions: t.Permission) -> None:
    for each in permissions:
        await host.call("role_grant_permission", t.AuthRoleGrantPermissionRequest(role, each), root)


async def onboard(cluster: Cluster) -> tuple[CallContext, CallContext]:
    """Make the role ``app`` the team ``app.``, and return root and the user ``app``."""
    root = await set_up(cluster)
    permissions = map(admin_permission, (b"app/", b"services/app."))
    await grant(cluster[0], root, "app", *permissions, t.Permission(READ, b"shared/", b"shared0"))
    return root, await log_in(cluster[0], "app")


async def team_token(host: Host, admin: CallContext, name: str = "app.ci") -> CallContext:
    request = t.TokenCreateRequest(name, permissions=WRITE_APP)
    return CallContext((await host.call("token_create", request, admin)).token)


async def listed(host: Host, caller: CallContext) -> tuple[list[str], list[str]]:
    response = await host.call("token_list", t.TokenListRequest(), caller)
    return [each.name for each in response.tokens], response.skipped


def test_admin_waits_for_finalizing() -> None:
    async def check(cluster: Cluster) -> None:
        root, host = await set_up(cluster), cluster[1]
        admin = t.AuthRoleGrantPermissionRequest("app", admin_permission(b"app/"))
        private = t.TokenCreateRequest("app.ci", permissions=WRITE_APP)
        for method, request in (("role_grant_permission", admin), ("token_create", private)):
            error = await error_of(host, method, request, root)
            assert ErrorKind.UPGRADE_REQUIRED.matches(error)
            assert "run 'kvstore upgrade finalize'" in error.message
        changed = await set_policy(host, t.Policy(b"a/", delegated=True), root)
        assert changed.policy == t.Policy(b"a/")
        assert formats(cluster) == {8}
        await host.call("upgrade", t.UpgradeRequest(finalize=True), root)
        assert (await cluster[2].call("role_grant_permission", admin, root)).admin

    run_upgraded(check, 8)


@scenario()
async def test_token_of_a_team_works_everywhere_until_it_is_revoked(cluster: Cluster) -> None:
    root, lead = await onboard(cluster)
    assert min(formats(cluster)) >= 9
    ci = await team_token(cluster[1], lead)
    await cluster[2].call("put", t.PutRequest(b"app/k"), ci)
    await assert_rejected(cluster, ci, DENIED, b"other/k")
    assert await error_of(cluster[0], "put", t.PutRequest(b"shared/k"), ci) == DENIED
    status = await cluster[0].call("auth_status", t.AuthStatusRequest(identify=True), ci)
    assert status.caller == t.AuthCaller("app.ci", [], WRITE_APP)
    assert (await cluster[0].call("role_list", t.AuthRoleListRequest(), root)).roles == ["app"]
    streams = await open_watches(cluster, ci)
    await cluster[0].call("token_revoke", t.TokenRevokeRequest("app.ci"), lead)
    assert_ended(streams)
    await assert_rejected(cluster, ci, INVALID)


@scenario()
async def test_token_outlives_its_creator_but_not_its_team(cluster: Cluster) -> None:
    root, lead = await onboard(cluster)
    ci = await team_token(cluster[1], lead)
    await cluster[0].call("user_delete", t.AuthUserDeleteRequest("app"), root)
    streams = await open_watches(cluster, ci)
    assert cluster[0].machine.auth.services.person_of(token_principal("app.ci")) == "app"
    await cluster[0].call("role_delete", t.AuthRoleDeleteRequest("app"), root)
    for stream in streams:
        assert (await stream.wait_responses(2))[1].cancel_reason.endswith(DENIED.message)
    await assert_rejected(cluster, ci, DENIED)


@scenario(size=1)
async def test_admin_through_single_sign_on(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), cluster[0]
    await trust(host, root)
    await team_token(host, jwt(host))
    await set_policy(host, t.Policy(b"app/cart/", PORT), jwt(host))
    assert host.machine.auth.services.person_of(token_principal("app.ci")) == "ci:ada"
    rotated = await host.call("token_rotate", t.TokenRotateRequest("app.ci"), lead)
    await host.call("put", t.PutRequest(b"app/k"), CallContext(rotated.token))
    assert host.machine.auth.services.person_of(token_principal("app.ci")) == "app"


@scenario(size=1)
async def test_list_has_the_tokens_that_the_caller_manages(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), cluster[0]
    ci = await team_token(host, lead)
    await create(host, root, "app.by-root")
    await team_token(host, root, "app.private")
    assert await listed(host, lead) == (["app.ci"], [t.SKIPPED_FORBIDDEN])
    assert await listed(host, ci) == ([], [t.SKIPPED_FORBIDDEN])
    assert await listed(host, root) == (["admin", "app.by-root", "app.ci", "app.private"], [])


@scenario(size=1)
async def test_rejection_says_what_an_admin_may_do(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), cluster[0]
    await set_policy(host, t.Policy(b"app/", PORT), root)
    shared = prefix_permissions([], [b"shared/"])
    for method, request, hint in (
        ("token_create", t.TokenCreateRequest("ci", permissions=WRITE_APP), "start with 'app.'"),
        ("token_create", t.TokenCreateRequest("app.ci", ["app"]), "Only root gives roles"),
        ("token_create", t.TokenCreateRequest("app.ci", permissions=shared), "only 'app/'"),
        ("policy_set", t.PolicySetRequest(t.Policy(b"app/")), "longer prefixes than 'app/'"),
        (
            "policy_set",
            t.PolicySetRequest(t.Policy(b"app/a/", "{}"), force=True, dry_run=True),
            "replace the schema of the policy on 'app/'",
        ),
    ):
        error = await error_of(host, method, request, lead)
        assert error == DENIED
        assert hint in error.hint


@scenario(size=1)
async def test_one_team_cannot_use_up_the_tokens_or_policies(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), cluster[0]
    with (
        mock.patch.object(service_accounts, "TEAM_TOKENS_MAX", 1),
        mock.patch.object(delegated, "ADMIN_POLICIES_MAX", 1),
    ):
        await team_token(host, lead)
        await set_policy(host, t.Policy(b"app/a/"), lead)
        token = t.TokenCreateRequest("app.other", permissions=WRITE_APP)
        policy = t.PolicySetRequest(t.Policy(b"app/b/"))
        for method, request in (("token_create", token), ("policy_set", policy)):
            assert "one first" in (await error_of(host, method, request, lead)).message
            await host.call(method, request, root)
        await set_policy(host, t.Policy(b"app/a/", secret=True), lead)


@scenario(size=1)
async def test_policy_belongs_to_whoever_set_it_last(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), cluster[0]
    await set_policy(host, t.Policy(b"app/", keep_versions=9, require_message=True), root)
    policy = (await set_policy(host, t.Policy(b"app/a/", PORT), lead)).policy
    assert policy == t.Policy(b"app/a/", PORT, 9, require_message=True, delegated=True)
    await set_policy(host, t.Policy(b"app/a/", require_approval=True, delegated=True), root)
    assert await error_of(host, "policy_delete", t.PolicyDeleteRequest(b"app/a/"), lead) == DENIED
    assert await error_of(host, "policy_set", t.PolicySetRequest(policy), lead) == DENIED


@scenario(size=1)
async def test_earlier_policy_of_an_admin_does_not_silently_defeat_root(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), cluster[0]
    await set_policy(host, t.Policy(b"app/a/", "{}", keep_versions=2), lead)
    await set_policy(host, t.Policy(b"app/", quota_bytes=1 << 20), root)
    for policy in (t.Policy(b"app/", PORT), t.Policy(b"app/", keep_versions=5)):
        error = await error_of(host, "policy_set", t.PolicySetRequest(policy), root)
        assert ErrorKind.POLICY_NEEDS_FORCE.matches(error)
        assert "the policy on app/a/ would" in error.message
        await set_policy(host, policy, root, force=True)
    await set_policy(host, t.Policy(b"app/", secret=True), root)


@scenario(size=1)
async def test_schema_of_an_admin_tests_no_guess_of_a_hidden_layer(cluster: Cluster) -> None:
    (root, lead), host = await onboard(cluster), await upgraded(cluster)
    for key in (b"app/a/port", b"hidden/pin", b"shared/zone"):
        await host.call("put", t.PutRequest(key, b"1st"), root)

    async def outcomes(name: str) -> list[Any]:
        results = []
        for guess in ("^1", "^2"):
            schema = json.dumps(
                {"if": {"required": ["port"]}, "then": {"properties": {name: {"pattern": guess}}}}
            )
            done = await set_policy(host, t.Policy(b"app/a/", schema), lead, force=True)
            write = t.PolicyValidateRequest([t.PutRequest(b"app/a/port", b"1")], whole=True)
            checked = await host.call("policy_validate", write, lead)
            results.append((done.violations, done.warnings, checked.violations))
        return results

    await report(host, t.Reporter([b"hidden/", b"app/a/"], "a", "first"), root)
    right, wrong = await outcomes("pin")
    assert right == wrong
    await report(host, t.Reporter([b"shared/", b"app/a/"], "b", "first"), root)
    right, wrong = await outcomes("zone")
    assert right != wrong


@scenario(size=1)
async def test_user_without_admin_manages_nothing(cluster: Cluster) -> None:
    (root, _), host = await onboard(cluster), cluster[0]
    ranges = (READWRITE, b"app/", b"app0"), (READWRITE, b"services/app.", b"services/app/")
    await add_user(host, "writer", *ranges, caller=root)
    writer = await log_in(host, "writer")
    token = t.TokenCreateRequest("app.ci", permissions=prefix_permissions([b"app/"], []))
    policy = t.PolicySetRequest(t.Policy(b"app/a/"))
    assert await error_of(host, "token_create", token, writer) == DENIED
    assert await error_of(host, "policy_set", policy, writer) == DENIED


@scenario(size=1)
async def test_rest_serves_a_team(cluster: Cluster) -> None:
    _, lead = await onboard(cluster)
    rest = RestClient(cluster[0], lead)
    body = b'{"name": "app.ci", "read": ["shared/"], "write": ["app/cart/"]}'
    assert (await rest("POST", "/v1/tokens", body)).status == 201
    assert (await rest("POST", "/v1/tokens", b'{"name": "app.x", "read": ["pay/"]}')).status == 403
    assert (await rest("POST", "/v1/tokens", b'{"name": "app.x", "read": [""]}')).status == 400
    [token] = json.loads((await rest("GET", "/v1/tokens")).body)["tokens"]
    assert (token["team"], token["roles"]) == ("app.", [])
    assert token["permissions"] == [
        {"type": "readwrite", "key": "app/cart/", "range_end": "app/cart0"},
        {"type": "read", "key": "shared/", "range_end": "shared0"},
    ]
    assert (await rest("PUT", "/v1/policies/app/cart/", b'{"secret": true}')).status == 200
    stored = (await rest("GET", "/v1/policies/app/cart/")).body
    assert json.loads(stored)["delegated"] is True
    assert (await rest("PUT", "/v1/policies/app/cart/", stored)).status == 200
    assert (await rest("DELETE", "/v1/policies/app/cart/")).status == 204


def test_audit_log_names_what_is_granted() -> None:
    def arguments(request: t.Record) -> dict[str, Any]:
        return line("", "ann", "", "call", request, None).arguments

    assert arguments(t.AuthRoleGrantPermissionRequest("r", admin_permission(b"a/")))["admin"]
    request = t.TokenCreateRequest("app.ci", permissions=[t.Permission(READ, b"a/", b"a0")])
    assert arguments(request)["permissions"] == [
        {"permType": "READ", "key": "a/", "range_end": "a0"}
    ]

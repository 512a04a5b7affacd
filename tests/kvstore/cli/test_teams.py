"""Onboarding a team, and what its lead does with the command line."""

import io
import json
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from kvstore import types as t
from kvstore.client import Client, Store
from kvstore.health.models import MemberHealth
from kvstore.testing import MemoryServer
from kvstore.tools.doctor.diagnose import _service_findings
from kvstore.tools.teams import QUOTA_BYTES, stored_limits, team_permissions
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Affected, Unchecked
from kvstore.tools.upgrade.teams import teams_without_limits
from kvstore.types.teams import limits_key
from tests.e2e.processes import wait_for
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.routes.callers.support import public_jwk

pytest_plugins = ["kvstore.testing.fixtures"]


class Result(NamedTuple):
    code: int
    out: str
    err: str


class Site:
    """A cluster with authentication, on which each user's password is their name."""

    def __init__(
        self, connect: Callable[..., Store], run: Callable[..., Any], patch: pytest.MonkeyPatch
    ) -> None:
        self._connect, self._run, self._patch = connect, run, patch
        self.root = Client.of(connect(user="root", password="root").transport)

    def attempt(self, user: str, line: str, stdin: str = "") -> Result:
        login = {"token": user} if user.startswith("kv") else {"user": user, "password": user}
        ask_in_memory(self._connect(**login), self._patch)
        self._patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        code, out, err = self._run(*shlex.split(line))
        return Result(code, out.decode(), err)

    def run(self, user: str, line: str, stdin: str = "") -> Result:
        result = self.attempt(user, line, stdin)
        assert result.code == 0, result.err
        assert "cannot check" not in result.err
        return result

    def rejection(self, user: str, line: str) -> str:
        result = self.attempt(user, line)
        assert result.code != 0, result.out
        return result.err

    def quota(self, prefix: str) -> int:
        return self.root.policy_list(prefix, exact=True).policies[0].quota_bytes


@pytest.fixture
def site(
    kvstore_server: MemoryServer, run: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Iterator[Site]:
    """Return a site on which ``ann`` leads the team ``shop``, and ``bob`` has no role."""
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stores:

        def connect(**login: Any) -> Store:
            return stores.enter_context(kvstore_server.connect(**login))

        client = Client.of(connect().transport)
        for name in ("root", "bob"):
            client.user_add(name, name)
        client.user_grant_role("root", "root")
        client.auth_enable()
        site = Site(connect, run, monkeypatch)
        site.run("root", "team add shop --lead ann --password-stdin", "ann\n")
        yield site


def trust(site: Site) -> None:
    Path("jwks.json").write_text(json.dumps({"keys": [public_jwk("ES256")]}))
    site.run("root", "issuer set corp --issuer https://id.test --audience a --keys-file jwks.json")


def test_new_team_has_its_role_quotas_and_masked_secrets(site: Site) -> None:
    assert set(site.root.role_get("team-shop").perm) == set(team_permissions("shop"))
    assert site.quota("config/shop.") == QUOTA_BYTES
    assert site.quota("secrets/shop.") == QUOTA_BYTES
    site.run("ann", "put secrets/shop.cart/password hunter2")
    assert "hunter2" not in site.run("ann", "history secrets/shop.cart/password").out
    for key in ("config/shop/a", "config/shopping.cart/a", "config/base/a"):
        assert "permission denied" in site.rejection("ann", f"put {key} 1")


def test_repeated_onboarding_keeps_later_adjustments(site: Site) -> None:
    site.run("root", "policy set config/shop. --quota 1GB")
    site.run("root", "policy delete secrets/shop.")
    site.run("root", "role revoke-permission team-shop --prefix config/base/")
    site.run("root", "role grant-permission team-shop read --prefix gateway/routes/shop.")
    before = site.root.auth_status().authRevision, site.root.policy_list().policies
    assert "exists" in site.run("root", "team add shop --lead ann --password-stdin", "new\n").out
    assert (site.root.auth_status().authRevision, site.root.policy_list().policies) == before

    site.run("root", "team add shop --lead bob --quota 5MB")
    assert site.quota("config/shop.") == 5_000_000
    assert site.root.user_get("bob").roles == ["team-shop"]


def test_upgrade_gives_an_earlier_team_its_limits_and_grants(site: Site) -> None:
    def affected() -> list[Affected | Unchecked]:
        return list(
            teams_without_limits(
                Cluster(site.root, [MemberHealth(id="1", name="n1", reachable=True, leader="1")])
            )
        )

    def state() -> object:
        limits = stored_limits(site.root, "shop")
        return set(site.root.role_get("team-shop").perm), site.root.policy_list().policies, limits

    site.run("root", "team add shop --limit instances=7")
    assert affected() == []
    complete = state()
    site.root.delete(limits_key("shop."))
    for prefix in ("services/", "service-definitions/shop."):
        site.run("root", f"role revoke-permission team-shop --prefix {prefix}")
    for prefix in ("gateway/routes/", "gateway/consumers/", "service-definitions/"):
        site.run("root", f"policy delete {prefix}shop. --force")
    earlier = state()
    assert "team shpo not found" in site.rejection("root", "team add shpo --upgrade")
    assert "add them with --upgrade" in site.run("root", "team add shop").out
    assert state() == earlier
    assert "Limits: instances=7\n" in site.run("root", "team add shop --limit instances=7").out
    [item] = affected()
    assert isinstance(item, Affected)
    site.run("root", item.command.removeprefix("kvstore "))
    assert state() == complete
    assert affected() == []


@pytest.mark.parametrize("line", ["service list", "gateway get"])
def test_list_is_empty_for_a_user_who_may_read_none(site: Site, line: str) -> None:
    site.run("ann", "put services/shop.cart/1 10.0.0.7:80")
    site.run("ann", "put gateway/routes/shop.cart '{service: shop.cart, by_name: true}'")
    result = site.run("bob", line)
    assert "shop.cart" not in result.out
    assert "covers only" in result.err


def test_interrupted_onboarding_is_resumed(site: Site) -> None:
    site.root.role_add("team-blog")
    site.run("root", "role grant-permission team-blog admin --prefix config/blog.")
    site.run("root", "policy set config/blog. --quota 7MB")
    site.run("root", "put config/blog.web/a 1")
    assert "1 key" in site.run("root", "team add blog").out
    assert set(site.root.role_get("team-blog").perm) == set(team_permissions("blog"))
    assert site.quota("config/blog.") == 7_000_000


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("shop.cart", "invalid team name"),
        ("Shop", "invalid team name"),
        ("blog", "teams cannot overlap"),
        ("news", "already exists with other permissions"),
        ("mail --group corp:mail", "issuer corp not found"),
        ("mail --group mail", "is not ISSUER:GROUP"),
        ("mail --quota much", "is not a size"),
        ("mail --limit leases=1", "unknown limit 'leases'"),
        ("mail --limit instances=-1", "is not NAME=NUMBER"),
        ("mail", "use --password-stdin"),
    ],
)
def test_rejected_onboarding_changes_nothing(site: Site, line: str, reason: str) -> None:
    site.run("root", "role grant-permission team-shop admin --prefix config/blog.web/")
    site.root.role_add("team-news")
    site.run("root", "role grant-permission team-news read --prefix news/")
    before = site.root.auth_status().authRevision, site.root.policy_list().policies
    assert reason in site.rejection("root", f"team add {line} --lead carol")
    assert (site.root.auth_status().authRevision, site.root.policy_list().policies) == before


def test_similar_name_and_other_grants_are_no_overlap(site: Site) -> None:
    site.root.role_add("platform")
    site.run("root", "role grant-permission platform admin --prefix config/")
    token = site.run("root", "token create deployer --write config/shop-eu.").out.strip()
    site.run("root", "team add shop-eu")
    site.run(token, "put config/shop-eu.cart/a 1")
    assert "root role" in site.rejection("ann", "team add blog")


def test_group_keeps_its_other_roles_and_its_sessions(site: Site) -> None:
    trust(site)
    site.run("root", "issuer map corp --claim groups=a:b --role team-shop")
    site.run("root", "team add blog --group corp:a:b")
    (issuer,) = site.root.issuer_list().issuers
    claims = [t.ClaimMatch("groups", "a:b")]
    assert issuer.mappings == [t.RoleMapping("", claims, ["team-blog", "team-shop"])]
    site.run("root", "team add blog --group corp:a:b")
    assert site.root.issuer_list().issuers == [issuer]


def test_whoami_shows_the_caller_and_their_access(site: Site) -> None:
    token = site.run("ann", "token create shop.ci --write config/shop.").out.strip()
    for user, expected in {
        "root": ["User: root", "full access"],
        "bob": ["no access to any key"],
        "ann": ["Roles: team-shop", "admin", "begin with config/shop.", "named shop.*"],
        token: ["Token: shop.ci", "approvals as: ann", "readwrite", "begin with config/shop."],
    }.items():
        out = site.run(user, "whoami").out
        assert [each for each in expected if each not in out] == [], out


@pytest.mark.usefixtures("db")
def test_without_authentication_everyone_has_access(run: Any) -> None:
    assert b"every client has full access" in run("whoami")[1]
    assert "every client has full access" in run("access", "a")[2]


def test_only_root_and_the_admin_list_who_may_read_a_key(site: Site) -> None:
    trust(site)
    site.run("root", "team add shop --group corp:shop")
    site.run("root", "token create audit --read secrets/")
    site.run("ann", "token create shop.ci --write config/shop.")
    token = site.run("ann", "token create shop.cart --write secrets/shop.cart/").out.strip()
    site.root.role_add("drop")
    site.run("root", "role grant-permission drop write --prefix secrets/")
    site.root.user_grant_role("bob", "drop")
    key = "secrets/shop.cart/password"
    assert site.root.key_access(key).holders == [
        t.KeyHolder("user", "ann", [], "admin", ["team-shop"]),
        t.KeyHolder("user", "root", [], "root", ["root"]),
        t.KeyHolder("token", "audit", [], "read", ["audit"]),
        t.KeyHolder("token", "shop.cart", [], "readwrite", []),
        t.KeyHolder("issuer", "corp", ["groups=shop"], "admin", ["team-shop"]),
    ]
    assert site.run("ann", f"access {key}") == site.run("root", f"access {key}")
    for user, denied in (("ann", "config/base/a"), ("bob", key), (token, key)):
        assert "only root and the key's admin" in site.rejection(user, f"access {denied}")


def test_lead_manages_policies_and_tokens(site: Site) -> None:
    site.run("ann", "policy set config/shop.cart/ --require-message")
    site.run("ann", "put config/shop.web/key value --secret")
    assert "config/shop.cart/" in site.run("ann", "policy list").out
    site.run("ann", "policy delete config/shop.cart/")
    site.rejection("ann", "policy set config/shop. --quota 0")

    site.run("root", "token create shop.audit --read config/")
    site.run("ann", "token create shop.ci --read config/base/ --write config/shop.cart")
    listing = site.run("ann", "token list")
    assert "read config/base/*" in listing.out
    assert "shop.audit" not in listing.out
    assert "only the tokens that your team created" in listing.err
    site.run("ann", "token rotate shop.ci")
    preview = site.run("ann", "token revoke shop.ci --dry-run")
    assert "would revoke token shop.ci, which may read config/base/*" in preview.out
    site.run("ann", "token revoke shop.ci")
    for line in (
        "revoke shop.audit",
        "revoke shop.audit --dry-run",
        "create ci --read config/base/",
        "create shop.ci --write config/base/",
        "create shop.ci --role team-shop",
    ):
        site.rejection("ann", f"token {line}")
    assert "not a wildcard" in site.rejection("ann", "token create shop.ci --read config/shop.*")


def test_losing_only_admin_is_reported(site: Site) -> None:
    line = "role grant-permission team-shop readwrite --prefix config/shop."
    assert "user ann loses the permission to administer" in site.run("root", line).err


def test_tokens_that_lose_access_with_their_team_are_named(site: Site) -> None:
    site.run("ann", "token create shop.web --read config/base/")
    site.run("ann", "token create shop.ci --write config/shop.")
    revoked = site.run("root", "role revoke-permission team-shop --prefix config/base/ --dry-run")
    assert "token shop.web" in revoked.err
    assert "token shop.ci" not in revoked.err
    assert "token shop.ci" in site.run("root", "role delete team-shop --dry-run").err


def test_lead_manages_and_inspects_routes_and_consumers(site: Site) -> None:
    site.run("root", "put services/blog.web/a 10.0.0.9:80")
    site.run("root", "gateway consumer add blog.reader")
    site.run("ann", "put services/shop.cart/a 10.0.0.7:80")
    site.run("ann", "gateway consumer add shop.web --group shop.callers")
    key = site.run("ann", "gateway consumer add-key shop.web").out.strip()
    route = "host: cart.test\nservice: shop.cart\nallow: {groups: [shop.callers]}\n"
    Path("shop.cart.yaml").write_text(route)
    site.run("ann", "gateway apply -f shop.cart.yaml --wait")
    assert site.run("ann", "gateway get").out == "routes/shop.cart\nconsumers/shop.web\n"
    explained = site.run("ann", f"gateway explain GET http://cart.test/ -H 'X-API-Key: {key}'")
    assert "10.0.0.7:80" in explained.out
    assert "only what you may read" in explained.err
    status = site.run("ann", "gateway status").out
    assert "shop.cart" in status
    assert "blog.web" in status
    site.run("ann", "gateway delete consumers/shop.web --force")


@pytest.mark.parametrize(
    ("url", "hidden", "verdict"),
    [
        ("http://news.test/", "blog.web", "by route news, if an instance is available"),
        ("http://blog.web.internal/", "blog.web", "by service name, if an instance is available"),
        ("http://localhost/blog.web/", "blog.web", "404 unless such a service exists"),
        ("http://localhost/shop.typo/", "", "404: No route or service matches"),
        ("http://cart.test/", "", "503: Service shop.cart has no available instances"),
    ],
)
def test_explain_does_not_guess_the_status_of_an_unreadable_service(
    site: Site, url: str, hidden: str, verdict: str
) -> None:
    site.run(
        "root", "put services/blog.web/a " + shlex.quote('{"address": "a:1", "version": "v2"}')
    )
    route = "{host: news.test, targets: [{service: blog.web, version: v2}]}"
    site.run("root", f"put gateway/routes/news '{route}'")
    site.run("root", "put gateway/routes/cart '{host: cart.test, service: shop.cart}' --force")
    assert "you may not see" not in site.attempt("ann", f"gateway explain GET {url}").out
    site.run("root", "role revoke-permission team-shop --prefix services/")
    result = site.attempt("ann", f"gateway explain GET {url}")
    assert verdict in result.out
    assert (f"you may not see this: whether service {hidden}" in result.out) == bool(hidden)
    assert "instances:" not in result.out
    assert result.code == (0 if hidden else 1)


@pytest.mark.parametrize("rule", ["--require-rollout --min-bake 1m", "--require-approval"])
def test_error_leads_to_deleting_a_retired_service(site: Site, rule: str) -> None:
    site.run("ann", "put config/shop.cart/a 1")
    site.run("ann", f"policy set config/shop.cart/ {rule}")
    error = site.rejection("ann", "del --prefix config/shop.cart/")
    site.run("ann", error.partition("first lift the rule: kvstore ")[2])
    assert site.run("ann", "del --prefix config/shop.cart/").out == "1\n"


def test_roots_first_history_limit_reaches_a_teams_policy_and_leaves_it_with_the_team(
    site: Site,
) -> None:
    site.run("ann", "policy set config/shop.cart/ --require-message")
    site.run("root", "policy set config/shop. --keep-history 90d")
    (policy,) = site.root.policy_list("config/shop.cart/", exact=True).policies
    assert (policy.keep_seconds, policy.delegated) == (90 * 86_400, True)


def test_teams_first_history_limit_does_not_change_roots_policy(site: Site) -> None:
    site.run("ann", "policy set config/shop.cart/own/ --require-message")
    site.run("root", "policy set config/shop.cart/roots/ --require-message")
    warnings = site.run("ann", "policy set config/shop.cart/ --keep-history 5").err
    assert "on config/shop.cart/own/ had no history limit" in warnings
    assert "on config/shop.cart/roots/; to retain it" in warnings


@pytest.mark.parametrize(
    "change",
    [
        "put config/shop.cart/a 2",
        "del --prefix config/shop.cart/",
        "put config/shop.cart/a 2 --rollout --steps none --detach",
    ],
)
def test_admin_makes_an_emergency_change_unless_roots_policy_requires_the_rollout(
    site: Site, change: str
) -> None:
    emergency = f"{change} --emergency -m outage"
    site.run("ann", "put config/shop.cart/a 1")
    site.run("ann", "policy set config/shop.cart/ --require-approval")
    token = site.run("ann", "token create shop.ci --write config/shop.").out.split()[0]
    assert "only root and an admin" in site.rejection(token, emergency)
    site.run("root", "policy set config/shop. --require-rollout")
    assert "ask root to make the emergency change" in site.rejection("ann", emergency)
    site.run("root", "policy set config/shop. --no-require-rollout")
    site.run("ann", emergency)
    wait_for(
        "the change is stored",
        lambda: "[emergency] outage" in site.run("ann", "history config/shop.cart/a").out,
        30,
    )


def test_admin_makes_no_emergency_change_to_keys_that_it_may_only_write(site: Site) -> None:
    site.run("root", "role add writers")
    site.run("root", "role grant-permission writers readwrite shared/ --prefix")
    site.run("root", "user grant-role ann writers")
    site.run("ann", "put shared/a 1")
    assert "an admin of the keys" in site.rejection("ann", "put shared/a 2 --emergency -m outage")


def test_error_leads_to_deleting_keys_under_roots_rule(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    deletion = "del --prefix config/shop.cart/"
    site.run("root", "team add shop --lead bob")
    site.run("ann", "put config/shop.cart/a 1")
    site.run("root", "policy set config/shop. --require-rollout")
    assert "root repeats this deletion with --emergency" in site.rejection("ann", deletion)
    site.run("root", f"{deletion} --emergency -m retired --dry-run")

    site.run("root", "policy set config/shop. --require-approval")
    command = site.rejection("ann", deletion).split("`")[1].removeprefix("kvstore ")
    Path("empty").write_text("{}\n")
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setenv("EDITOR", "cp empty")
    site.run("ann", f"{command} --detach")
    assert "config/shop.cart/" in site.run("bob", "rollout list").out


def test_root_is_told_that_it_takes_over_a_policy(site: Site) -> None:
    own = "policy set config/shop.cart/ --keep-history 5"
    site.run("ann", own)
    assert "A team set" not in site.run("ann", own).err
    assert "A team set" not in site.run("root", "policy set config/shop. --quota 1GB").err
    assert "A team set" in site.run("root", "policy set config/shop.cart/ --quota 1MB").err
    assert "Ask root" in site.rejection("ann", own)
    site.run("root", "policy delete config/shop.cart/")
    site.run("ann", own)
    assert "only root can" in site.rejection("ann", "policy set secrets/shop.cart/ --no-secret")


def test_promote_with_service_names_suggests_their_prefixes(site: Site) -> None:
    error = site.rejection("ann", "promote shop.cart-staging shop.cart")
    assert "promote config/shop.cart-staging/ config/shop.cart/" in error
    assert "did you mean" not in site.rejection("ann", "promote config/a-staging/ config/a/")


def test_recent_changes_omit_the_hosts_that_gateways_remember(site: Site) -> None:
    site.run("root", "put gateway/members/short-hosts cart")
    assert "short-hosts" not in site.run("root", "history gateway/ --since 1h").out
    assert "short-hosts" in site.run("root", "history gateway/members/ --since 1h").out


def test_doctor_checks_the_services_that_a_team_may_read(
    site: Site, kvstore_server: MemoryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.run("root", "role revoke-permission team-shop --prefix services/")
    site.run("root", "put services/shop.cart/1 not-an-address --force")
    site.run("root", "put services/blog.web/1 not-an-address --force")
    monkeypatch.setattr(Client, "clone", lambda client, _: nullcontext(client))
    skipped: list[str] = []
    with kvstore_server.connect(user="ann", password="ann") as store:
        findings = repr(_service_findings(Client.of(store.transport), [], skipped))
    assert "shop.cart" in findings
    assert "blog.web" not in findings
    assert skipped[0] == "services that this user may not read"
    assert "permission denied" not in str(skipped)

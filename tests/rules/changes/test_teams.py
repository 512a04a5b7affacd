"""A team gets the same rejections in every way, lists what it may read, and gets every check."""

import base64
from pathlib import Path

import pytest

import kvstore
from kvstore import types as t
from kvstore.client import op
from kvstore.tools.teams import add_team
from tests.rules.changes.site import RejectedError, Site

LOGIN = {"Authorization": "Basic " + base64.b64encode(b"lead:pw").decode()}
PROTECTED = "{service: shop.cart, host: shop.test, allow: {groups: [staff]}}"
GIVEN = {
    "services/blog.web/1": "10.0.0.7:80",
    "services/shop.cart/1": "10.0.0.8:80",
    "gateway/routes/blog.web": "{service: blog.web, host: news.test, allow: {groups: [staff]}}",
    "gateway/consumers/blog.ci": "groups: [staff]",
    "gateway/issuers/sso": "{service: auth, path: /verify, groups: [staff]}",
}
HARMFUL = {
    "route": ("gateway/routes/shop.a", "{service: blog.web, host: a.test}", "leads to service"),
    "consumer": ("gateway/consumers/shop.a", "groups: [staff]", "group staff"),
    "instance": ("services/shop.cart/2", "10.0.0.7:80", "another team's service has the address"),
}


@pytest.fixture
def team(site: Site) -> Site:
    """Return a member with the team shop, whose lead is ``lead``."""
    for key, value in GIVEN.items():
        site.db.put(key, value)
    for name in ("root", "lead"):
        site.client.user_add(name, "pw")
    site.client.user_grant_role("root", "root")
    add_team(site.client, "shop", leads=["lead"])
    site.client.auth_enable()
    return site


@pytest.fixture
def isolated(team: Site) -> Site:
    """Return that member, with the team's read permission on other services revoked."""
    team.cli("--user root:pw role revoke-permission team-shop --prefix services/")
    return team


def cli(site: Site, line: str, stdin: str = "") -> str:
    return site.cli(f"--user lead:pw {line}", stdin.encode())


def rest(site: Site, method: str, target: str, body: object = b""):
    return site.rest(method, target, body, **LOGIN)


def python(site: Site, key: str, value: str) -> None:
    with kvstore.connect(site.url, user="lead", password="pw") as db:
        site.python(lambda _: db.txn(then=[op.put(key, value)], force=True))


def etcd(site: Site, key: str, value: str) -> None:
    token = site.rest("POST", "/v3/auth/authenticate", {"name": "lead", "password": "pw"})["token"]
    put = {"key": base64.b64encode(key.encode()), "value": base64.b64encode(value.encode())}
    body = {name: each.decode() for name, each in put.items()}
    site.rest("POST", "/v3/kv/put", body, Authorization=token)


WAYS = {
    "etcd": etcd,
    "rest": lambda site, key, value: rest(site, "PUT", f"/v1/kv/{key}?force", value),
    "rest: ttl": lambda site, key, value: rest(site, "PUT", f"/v1/kv/{key}?ttl=30s", value),
    "cli": lambda site, key, value: cli(site, f"put {key} --force", value),
    "python": python,
}


@pytest.mark.parametrize("subject", HARMFUL)
def test_every_way_rejects_what_reaches_another_team(team: Site, subject: str) -> None:
    key, value, problem = HARMFUL[subject]
    harmless = value.replace("blog.web", "shop.cart").replace("[", "[shop.").replace(":80", ":81")
    for write in WAYS.values():
        revision = team.server.service.machine.store.revision
        with pytest.raises(RejectedError, match=problem):
            write(team, key, value)
        assert team.server.service.machine.store.revision == revision
        write(team, key, harmless)


def test_registration_over_rest_is_checked(team: Site) -> None:
    with pytest.raises(RejectedError, match="another team's service has the address"):
        rest(team, "PUT", "/v1/services/shop.cart/2?ttl=30s", "10.0.0.7:80")
    rest(team, "PUT", "/v1/services/shop.cart/2?ttl=30s", "10.0.0.9:80")


def test_team_is_never_told_that_a_check_was_skipped(team: Site) -> None:
    Path("shop.cart.yaml").write_text(PROTECTED)
    for line, stdin in (
        ("gateway apply -f shop.cart.yaml", ""),
        ("gateway diff -f shop.cart.yaml", ""),
        ("put gateway/routes/shop.new", "{service: shop.new, by_name: true}"),
        ("mv gateway/routes/shop.new gateway/routes/shop.old", ""),
        ("gateway consumer add shop.ci --group shop.staff", ""),
        ("gateway consumer add-key shop.ci", ""),
        ("gateway delete consumers/shop.ci", ""),
        ("put config/shop.cart/port", "80"),
        ("del --prefix config/shop.cart/", ""),
        ("service list", ""),
        ("service drain shop.cart 1 --dry-run", ""),
        ("service deregister shop.cart 1", ""),
        ("del --prefix gateway/routes/shop. --force", ""),
    ):
        assert "cannot check" not in cli(team, line, stdin), line


def test_teams_routes_are_checked_against_auth_services_that_it_may_not_read(team: Site) -> None:
    cli(team, "put gateway/routes/shop.cart", PROTECTED)
    other = "{service: shop.cart, host: b.shop.test, allow: {consumers: ['sso:ada']}}"
    assert "lists users of auth service sso" in cli(team, "put gateway/routes/shop.b", other)
    with pytest.raises(RejectedError, match="permission denied"):
        cli(team, "get gateway/issuers/sso")


def test_team_looks_up_the_services_of_another(team: Site) -> None:
    assert "10.0.0.7:80" in str(rest(team, "GET", "/v1/services/blog.web"))


def test_lists_have_what_the_team_may_read_and_say_so(isolated: Site) -> None:
    team = isolated
    listed = rest(team, "GET", "/v1/services")
    assert listed["services"] == [{"service": "shop.cart", "instances": 1}]
    assert listed["skipped"] == [t.SKIPPED_FORBIDDEN]
    targets = rest(team, "GET", "/v1/services?format=prometheus")
    assert [each["targets"] for each in targets] == [["10.0.0.8:80"]]
    output = cli(team, "service list")
    assert "shop.cart" in output
    assert "blog.web" not in output
    assert "only the keys that you have permission for" in output
    routes = rest(team, "GET", "/v1/gateway/routes")
    assert routes.keys() == {"revision", "routes"}


def test_team_explains_a_request_with_what_it_may_read(isolated: Site) -> None:
    team = isolated
    explained = rest(team, "POST", "/v1/gateway/explain", {"url": "http://shop.cart/"})
    assert explained["service"] == "shop.cart"
    assert "only what you may read of services/" in explained["problems"][0]
    explained = rest(team, "POST", "/v1/gateway/explain", {"url": "http://news.test/"})
    assert "10.0.0.7" not in str(explained)
    assert explained["hidden"] == ["blog.web"]
    assert "503" not in str(explained)


def test_user_with_some_routes_lists_those_but_cannot_explain(team: Site) -> None:
    cli(team, "put gateway/routes/shop.cart", PROTECTED)
    team.cli("--user root:pw role revoke-permission team-shop --prefix gateway/routes/")
    listed = rest(team, "GET", "/v1/gateway/routes")
    assert [each["name"] for each in listed["routes"]] == ["shop.cart"]
    assert listed["skipped"] == [t.SKIPPED_FORBIDDEN]
    with pytest.raises(RejectedError, match="403"):
        rest(team, "POST", "/v1/gateway/explain", {"url": "http://shop.test/"})

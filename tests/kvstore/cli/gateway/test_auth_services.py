"""Auth services in ``explain``, in the access report and in ``doctor``."""

import json

import pytest

from kvstore.changes.consequences import KeyChanges, Reader, summary_of
from kvstore.client import lowlevel
from kvstore.routes.callers.auth_service import AuthServices
from kvstore.tools.doctor.auth_service_checks import check_auth_services
from kvstore.types import ServiceHealth, ServiceHealthResponse

pytest_plugins = ["kvstore.testing.fixtures"]

SSO = "{service: auth, path: /verify, groups: [staff], user_header: X-User, headers: [X-User]}"
PARTNERS = "{service: auth, path: /key, groups: [partners]}"
SITE = "{service: web, host: a.test, allow: {groups: [%s]}}"
SSO_KEY, SITE_KEY = "gateway/issuers/sso", "gateway/routes/site"


@pytest.fixture(autouse=True)
def documents(db):
    db.put("services/web/1", "10.0.0.7:80")
    db.put("services/auth/1", "10.0.0.8:80")
    db.put(SSO_KEY, SSO)
    db.put(SITE_KEY, SITE % "staff")


def explained(run, *options, url="http://a.test/"):
    return json.loads(run("gateway", "explain", "GET", url, "-w", "json", *options)[1])


def warnings(run, *command):
    code, _, err = run(*command)
    assert code == 0, err
    return [line[9:] for line in err.splitlines() if line.startswith("warning: ")]


def test_explain_shows_the_check_and_replaces_a_passed_header(run):
    headers = "-H", "X_User: forged", "-H", "X-API-Key: unknown"
    code, out, _ = run("gateway", "explain", "GET", "http://a.test/", *headers)
    assert code == 0
    assert b"auth service: sso, which was not asked" in out
    assert b"check: GET /verify on service auth" in out
    assert b"x-consumer: sso:SUBJECT" in out
    assert b"x-user: from the auth service" in out
    assert b"x-api-key: unknown" in out
    assert b"forged" not in out


def test_explain_omits_the_check_for_a_consumer_that_passes(run, db):
    db.put("gateway/consumers/ada", "groups: [staff]")
    result = explained(run, "--consumer=ada")
    assert result["refusal"] is None
    assert "auth_service" not in result


def test_user_of_an_auth_service_is_anonymous_where_it_is_not_asked(run, db):
    assert "x-consumer: sso:ada" in explained(run, "--consumer=sso:ada")["sent"]["headers"]
    db.put(SITE_KEY, "{service: web, host: a.test, allow: {consumers: ['*']}}")
    assert explained(run, "--consumer=sso:ada")["refusal"]["status"] == 401


def test_explain_reports_an_auth_service_without_instances(run, db):
    db.delete("services/auth/1")
    assert explained(run)["refusal"]["title"] == "Auth service sso is unavailable"


def test_route_with_two_auth_services_must_be_forced_once(run, db):
    assert warnings(run, "put", "gateway/issuers/partners", PARTNERS) == []
    code, _, err = run("put", SITE_KEY, SITE % "staff, partners")
    assert code == 1
    assert "route site needs auth services partners, sso, so gateways respond with 503" in err
    assert len(warnings(run, "put", SITE_KEY, SITE % "staff, partners", "--force")) == 1
    assert explained(run)["refusal"]["status"] == 503
    assert warnings(run, "put", SITE_KEY, SITE % "staff, partners, others") == []


def test_inherited_rule_asks_no_second_auth_service(run, db):
    db.put("gateway/routes/calls", "{service: web, by_name: true, allow: {groups: [partners]}}")
    admin = "service: web\nhost: a.test\npath: /admin/*\nallow: {groups: [staff]}"
    db.put(SITE_KEY, admin, force=True)
    assert warnings(run, "put", "gateway/issuers/partners", PARTNERS) == []
    result = explained(run, url="http://web.internal/admin/x")
    assert (result["auth_service"]["name"], result["refusal"]["status"]) == ("partners", 403)


def test_plan_names_the_auth_service(db):
    def summary(key, value):
        changes = KeyChanges.of([(key.encode(), value.encode())])
        return "".join(lowlevel.run(summary_of(Reader.of(db.transport), changes)))

    other = SITE.replace("a.test", "b.test") % "ops, staff"
    expected = "lets groups ops, staff (the gateway asks auth service sso) reach"
    assert expected in summary("gateway/routes/b", other)
    moved = SSO.replace("service: auth", "service: web")
    assert "lets whoever service web admits use route site" in summary(SSO_KEY, moved)


def test_deleting_an_auth_service_names_the_routes_and_headers(run):
    assert warnings(run, "gateway", "delete", "issuers/sso") == [
        "the users of auth service sso lose access to route site",
        "clients can then send header x-user to service web themselves; make sure that it no "
        "longer trusts them",
    ]


def test_deleting_an_invalid_auth_service_warns_about_its_headers(run, db):
    db.put("gateway/issuers/broken", SSO.replace("path", "pth"), force=True)
    db.put("gateway/issuers/jwt", "{issuer: a, audence: b}", force=True)
    assert warnings(run, "gateway", "delete", "issuers/broken", "issuers/jwt") == [
        "auth service broken is invalid, but gateways still remove the headers that it lists; "
        "deleting it may let clients send them, so make sure that no service trusts them"
    ]


def test_route_that_lists_users_but_never_asks_warns_once(run):
    admin = "{service: web, host: b.test, allow: {consumers: ['sso:ada']}}"
    key = "gateway/routes/admin"
    [warning] = warnings(run, "put", key, admin)
    assert warning.startswith("route admin lists users of auth service sso, but they get 401")
    assert warnings(run, "put", key, admin.replace("b.test", "c.test")) == []


def test_inherited_rule_may_list_users_whom_the_call_by_name_identifies(run, db):
    db.put("gateway/routes/calls", "{service: web, by_name: true, allow: {groups: [staff]}}")
    guard = "service: web\nhost: web.internal\npath: /admin/*\nallow: {consumers: ['sso:ada']}"
    lines = warnings(run, "put", "gateway/routes/admin", guard, "--force")
    assert "lists users" not in "".join(lines)
    assert explained(run, "--consumer=sso:ada", url="http://gateway/web/admin/x")["refusal"] is None


@pytest.mark.parametrize(
    ("document", "is_stripped"),
    [
        ("{service: auth, groups: [staff], headers: [X-Role], timeut: 1s}", True),
        ("servce: auth\ngroups: [staff\nheader: 'x_role", True),
        (
            "{service: auth, issuer: a, groups: [staff], headers: [X-Role, Host, Content-Type]}",
            True,
        ),
        ("{service: auth, groups: [partners], headers: [X-Role], timeut: 1s}", False),
        ("service: auth\ngroups: [staff]  # not X-Role\ntimeut: 1s", False),
        ("{issuer: a, groups: [staff], claims: {headers: {x-role: role}}, audence: b}", False),
    ],
)
def test_invalid_auth_service_strips_the_headers_that_it_mentions(run, db, document, is_stripped):
    db.put("gateway/issuers/broken", document, force=True)
    db.put("gateway/routes/open", "{service: web, host: open.test, allow: anyone}")
    headers = "-H", "X-Role: admin", "-H", "Content-Type: text/plain"
    sent = explained(run, *headers, url="http://open.test/")["sent"]["headers"]
    assert ("x-role: admin" not in sent) == is_stripped
    assert "content-type: text/plain" in map(str.lower, sent)


def test_routes_to_one_service_share_the_search_for_its_passed_headers(run, db, monkeypatch):
    searches = []
    search = AuthServices.passed_headers

    def counting(self, groups):
        searches.append(groups)
        return search(self, groups)

    def searches_with(routes):
        for number in range(routes):
            fields = f"path: /{number}/*, sticky: 'header:X-Tenant', host:"
            db.put(f"gateway/routes/r{number}", (SITE % "staff").replace("host:", fields))
        searches.clear()
        warnings(run, "gateway", "delete", "r0", "--dry-run")
        return len(searches)

    monkeypatch.setattr(AuthServices, "passed_headers", counting)
    assert searches_with(routes=2) == searches_with(routes=20) > 0


def test_only_harmful_edits_warn(run):
    assert warnings(run, "put", SSO_KEY, SSO.replace("/verify", "/check, timeout: 2s")) == []
    [warning] = warnings(run, "put", SSO_KEY, SSO.replace("service: auth", "service: auht"))
    assert warning.startswith("auth service sso has no instance")


@pytest.mark.parametrize(
    ("health", "is_reported"),
    [
        (ServiceHealthResponse(), True),
        (ServiceHealthResponse(services=[ServiceHealth("auth", "down")]), True),
        (ServiceHealthResponse(services=[ServiceHealth("auth", "degraded")]), False),
        (ServiceHealthResponse(more=True), False),
    ],
)
def test_doctor_reports_an_auth_service_that_is_asked_and_down(db, health, is_reported):
    db.put("gateway/issuers/unused", "{service: other, path: /, groups: [nobody]}")
    titles = [problem.title for problem in check_auth_services(db, health)]
    assert titles == ["No instance is serving for auth service sso (service auth)"] * is_reported


@pytest.mark.parametrize("groups", ["", "groups: [staff]"])
def test_doctor_reports_a_public_issuer_whose_groups_grant_nothing(db, groups):
    issuer = "issuer: https://token.actions.githubusercontent.com\naudience: shop\nkeys: []\n"
    db.put("gateway/issuers/ci", issuer + groups, force=True)
    problems = check_auth_services(db, ServiceHealthResponse(more=True))
    expected = "A field of the gateway's public issuer ci grants nothing"
    assert [each.title for each in problems] == [expected] * bool(groups)

"""No way of changing the gateway's documents stores an invalid one, or opens a service."""

import json
from pathlib import Path
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.changes.client import run_change
from kvstore.changes.consequences import reader
from kvstore.cli.keys.editor import Draft
from kvstore.client import op
from kvstore.member.node import status
from kvstore.member.node.status import NodeStatus
from kvstore.routes.parsing import route_parser
from kvstore.routes.sections import reading
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.types import calls
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION
from tests.rules.callers import CHANGE_ROUTES
from tests.rules.changes.site import RejectedError, Site
from tests.rules.changes.table import Done, Rejected, Rule, rows
from tests.support.batches import without_calls

ADMIN_KEY, NEW_KEY, SSO_KEY = "gateway/routes/admin", "gateway/routes/new", "gateway/issuers/sso"
ADA_KEY, ISSUER_KEY = "gateway/consumers/ada", "gateway/issuers/id"
OPEN = "service: web\nhost: a.test\npath: /admin/*\n"
ADMIN = OPEN + "allow: {groups: [admins]}\n"
EXPORT = OPEN.replace("*", "export")
SSO = "service: web\ngroups: [admins]\n"
ADA = "tokens: [{issuer: id, subject: ada}]\n"
ISSUER = "issuer: https://id.test\naudience: shop\nkeys: []\n"
GIVEN = {"services/web/1": "127.0.0.1:1", ADMIN_KEY: ADMIN}
EXPOSES = "exposes service web.*Nothing was written.*[Ff]orce"
DELETION_EXPOSES = "deleting route admin exposes service web"


def option(force: bool) -> str:
    return "--force" if force else ""


def console(site: Site, operation: t.RequestOp, force: bool) -> object:
    return site.change(t.ChangeRequest(batch=t.BatchRequest(success=[operation]), force=force))


def saved(path: str, text: str) -> str:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    return path


def edit(site: Site, key: str, text: str, force: bool) -> object:
    with mock.patch.object(Draft, "edit", lambda draft: draft.write(text.encode()) or 10):
        return site.cli(f"edit {key} {option(force)}")


def apply(site: Site, key: str, text: str, force: bool) -> object:
    saved(key, text)
    return site.cli(f"apply --yes --prefix gateway/ gateway {option(force)}")


WRITES = {
    "rest": lambda site, it: site.rest("PUT", f"/v1/kv/{it[0]}?{'force' * it[2]}", it[1]),
    "cli": lambda site, it: site.cli(f"put {it[0]} {option(it[2])}", it[1].encode()),
    "cli: gateway apply": lambda site, it: site.cli(
        f"gateway apply -f {saved(f'{it[0]}.yaml', it[1])} {option(it[2])}"
    ),
    "cli: apply": lambda site, it: apply(site, *it),
    "python: txn": lambda site, it: site.python(
        lambda db: db.txn(then=[op.put(*it[:2])], force=it[2])
    ),
    "python": lambda site, it: site.python(lambda db: db.put(it[0], it[1], force=it[2])),
    "console": lambda site, it: console(site, op.put(it[0], it[1]), it[2]),
}
DELETIONS = {
    "rest": lambda site, it: site.rest("DELETE", f"/v1/kv/{it[0]}?{'force' * it[1]}"),
    "rest: prefix": lambda site, it: site.rest(
        "DELETE", f"/v1/kv/{it[0]}?prefix&{'force' * it[1]}"
    ),
    "rest: txn": lambda site, it: site.rest(
        "POST", f"/v1/txn?{'force' * it[1]}", {"then": [{"delete": it[0]}]}
    ),
    "cli: del": lambda site, it: site.cli(f"del {it[0]} {option(it[1])}"),
    "cli: gateway delete": lambda site, it: site.cli(f"gateway delete {it[0]} {option(it[1])}"),
    "python: prefix": lambda site, it: site.python(lambda db: db.delete_prefix(it[0], force=it[1])),
    "python": lambda site, it: site.python(lambda db: db.delete(it[0], force=it[1])),
    "console": lambda site, it: console(site, op.delete(it[0]), it[1]),
}


def written(name: str, key: str, text: str, *, force: bool = False) -> Done:
    return Done(name, (key, text, force), {key: text})


INVALID = Rule(
    name="invalid document",
    given={**GIVEN, SSO_KEY: SSO + "path: /verify"},
    prepare=lambda site: site.client.put(b"gateway/routes/bare", b"service: old"),
    ways=WRITES,
    outcomes=[
        Rejected(
            "typo",
            (ADMIN_KEY, OPEN + "allow: {group: [a]}", False),
            'unknown field "group"',
            kind="invalid_gateway_document",
        ),
        Rejected(
            "consumer",
            (ADA_KEY, "kees: []", False),
            'unknown field "kees"',
            kind="invalid_gateway_document",
        ),
        Rejected(
            "no check", (SSO_KEY, SSO, False), "path: required", kind="invalid_gateway_document"
        ),
        Rejected(
            "no condition",
            (NEW_KEY, "service: cart", False),
            "needs host, path or by_name",
            kind="invalid_gateway_document",
        ),
        written("every path", NEW_KEY, "service: cart\npath: /*"),
        written("stored without a condition", "gateway/routes/bare", "service: older"),
        Rejected(
            "identity header",
            (NEW_KEY, "{service: a, host: a, headers: {x-consumer-claim-a: b}}", False),
            "any client can send x-consumer-claim-a",
            kind="invalid_gateway_document",
        ),
        written("enclosing login", NEW_KEY, EXPORT),
        written("own login", NEW_KEY, EXPORT + "allow: {groups: [admins]}"),
    ],
)
WRITTEN = Rule(
    name="side effect of a write",
    given={**GIVEN, "gateway/routes/site": "service: web\nhost: b.test"},
    ways=WRITES,
    outcomes=[
        Rejected("allow omitted", (ADMIN_KEY, OPEN, False), EXPOSES, kind="unintended_access"),
        written("forced", ADMIN_KEY, OPEN, force=True),
        written("another group", ADMIN_KEY, ADMIN.replace("admins", "admins, staff")),
        Rejected(
            "whole route closed",
            (NEW_KEY, "{service: web, by_name: true, allow: {groups: [a]}}", False),
            "closes all of route site.*allow: anyone",
            kind="unintended_access",
        ),
        written("open calls", NEW_KEY, "{service: web, by_name: true, allow: anyone}"),
    ],
)
CHECKOUT = "service: web\nhost: a.test\npath: /checkout/*\n"
UPLOAD = "service: web\nhost: a.test\npath: /public/upload\n"
PARTNER = "{service: web, host: b.test, path: /pay/*, allow: {groups: [%s]}}"
AUDIENCES = Rule(
    name="two audiences",
    given={
        "gateway/routes/site": "{service: web, host: a.test, allow: {groups: [staff]}}",
        "gateway/routes/calls": "{service: web, by_name: true, allow: {groups: [services]}}",
        "gateway/routes/public": "{service: web, host: a.test, path: /public/*, allow: anyone}",
    },
    ways=WRITES,
    outcomes=[
        written("only settings", NEW_KEY, CHECKOUT + "timeouts: {response: 10s}"),
        written("under an exception", NEW_KEY, UPLOAD),
        Rejected(
            "partner",
            (NEW_KEY, PARTNER % "partners", False),
            r"denies group \w+.*write 'allow: \{groups: \[partners, \w+\]\}'",
            kind="unintended_access",
        ),
        written("partner beside the others", NEW_KEY, PARTNER % "partners, services, staff"),
        written("own allow", NEW_KEY, UPLOAD + "allow: anyone"),
    ],
)
DELETED = Rule(
    name="side effect of a deletion",
    given={
        **GIVEN,
        NEW_KEY: ADMIN.replace("web", "retired").replace("a.test", "b.test"),
        ISSUER_KEY: ISSUER + "groups: [staff]",
        ADA_KEY: ADA,
        "gateway/consumers/bob": ADA.replace("ada", "bob") + "groups: [staff, admins]",
    },
    ways=DELETIONS,
    outcomes=[
        Rejected("last rule", (ADMIN_KEY, False), EXPOSES, kind="unintended_access"),
        Done("forced", (ADMIN_KEY, True), {ADMIN_KEY: None}),
        Done("service without instances", (NEW_KEY, False), {NEW_KEY: None}),
        Rejected(
            "token gains a group",
            (ADA_KEY, False),
            "gains group staff from issuer id",
            kind="unintended_access",
        ),
        Done("token gains none", ("gateway/consumers/bob", False), {"gateway/consumers/bob": None}),
    ],
)
LIMITED = "{service: cart, host: c.test, rate_limit: {requests: 5, per: 1s, by: 'header:%s'}}"
STICKY = "{service: cart, host: %s, sticky: 'header:X-Consumer-Claim-Org'}"
CLAIMS = Rule(
    name="claim header that clients can forge",
    prepare=lambda site: site.client.put(ADMIN_KEY.encode(), (STICKY % "a.test").encode()),
    ways={way: WRITES[way] for way in ("rest", "cli: gateway apply", "python", "console")},
    outcomes=[
        Rejected(
            "limit",
            (NEW_KEY, LIMITED % "X-Consumer-Claim-Org", False),
            "client's own",
            kind="unintended_access",
        ),
        Rejected(
            "sticky", (NEW_KEY, STICKY % "b.test", False), "client's own", kind="unintended_access"
        ),
        written("forced", NEW_KEY, STICKY % "b.test", force=True),
        written("another header", NEW_KEY, LIMITED % "X-Claim-Org"),
        written("already stored", ADMIN_KEY, STICKY % "b.test"),
    ],
)
PASSING = SSO + "path: /verify\nheaders: [X-Org%s]"
PASSED = Rule(
    name="passed header that clients can forge",
    given={SSO_KEY: PASSING % "", ADMIN_KEY: ADMIN + "sticky: 'header:X-Session'"},
    ways=CLAIMS.ways,
    outcomes=[
        Rejected(
            "sticky",
            (ADMIN_KEY, ADMIN + "sticky: 'header:X-Org'", False),
            "own x-org",
            kind="unintended_access",
        ),
        Rejected(
            "newly passed",
            (SSO_KEY, PASSING % ", X-Session", False),
            "own x-session",
            kind="unintended_access",
        ),
        written("forced", ADMIN_KEY, ADMIN + "sticky: 'header:X-Org'", force=True),
        written("not read", SSO_KEY, PASSING % ", X-Team"),
        written("service without a login", NEW_KEY, LIMITED % "X-Org"),
    ],
)
OTHER_KEY, COPY_KEY = "gateway/issuers/other", "gateway/issuers/copy"
OTHER = ISSUER.replace("id.test", "other.test")
SAME_ISSUER = Rule(
    name="two documents with one issuer",
    given={ISSUER_KEY: ISSUER, OTHER_KEY: OTHER},
    prepare=lambda site: site.client.put(COPY_KEY.encode(), OTHER.encode()),
    ways=CLAIMS.ways,
    outcomes=[
        Rejected(
            "new", (SSO_KEY, ISSUER, False), "same 'issuer'.*use only id", kind="unintended_access"
        ),
        Rejected(
            "edited",
            (COPY_KEY, ISSUER, False),
            "same 'issuer'.*use only copy",
            kind="unintended_access",
        ),
        written("forced", SSO_KEY, ISSUER, force=True),
        written("another issuer", SSO_KEY, ISSUER.replace("id.test", "new.test")),
        written("already stored", COPY_KEY, OTHER + "leeway: 5s"),
    ],
)


@rows(PASSED, SAME_ISSUER, INVALID, WRITTEN, AUDIENCES, DELETED, CLAIMS)
def test_rule(row, site):
    row.check(site)


def promote_route(site):
    site.client.put(ADMIN_KEY.encode(), ADMIN.encode())
    site.client.put(f"staging/{ADMIN_KEY}".encode(), OPEN.encode())
    try:
        site.cli("promote staging/gateway/ gateway/ --yes")
    finally:
        site.db.delete_prefix("staging/")


COMMANDS = {
    "txn": lambda site: site.cli("txn", f"\nput {ADMIN_KEY} {json.dumps(OPEN)}\n\n\n".encode()),
    "edit": lambda site: edit(site, ADMIN_KEY, OPEN, force=False),
    "cp": lambda site: site.cli(f"cp --overwrite draft {ADMIN_KEY}"),
    "mv": lambda site: site.cli(f"mv {ADMIN_KEY} archive"),
    "revert": lambda site: site.cli("revert --prefix gateway/ --to 2"),
    "undo": lambda site: site.cli(f"undo {ADMIN_KEY}"),
    "promote": promote_route,
    "history": lambda site: site.cli(f"history {ADMIN_KEY} --restore 2"),
    "rollout start": lambda site: site.cli("rollout --steps=none --prefix gateway/ gateway"),
}
REPORTS = {
    "diff": "diff --prefix gateway/ gateway",
    "gateway diff": "gateway diff -f admin.yaml",
    "lease revoke": "lease revoke 7",
}


@pytest.fixture
def protected(site):
    site.client.put(ADMIN_KEY.encode(), OPEN.encode())
    site.client.lease_grant(600, 7)
    site.client.put(ADMIN_KEY.encode(), ADMIN.encode(), lease=7)
    site.db.put("services/web/1", "127.0.0.1:1")
    site.db.put("draft", OPEN)
    saved(ADMIN_KEY, OPEN)
    saved("admin.yaml", OPEN)
    return site


def test_every_caller_has_a_way():
    ways = {way.partition(": ")[2] or "put" for way in WRITES | DELETIONS if way.startswith("cli")}
    assert {*ways, *COMMANDS, *REPORTS} == set(CHANGE_ROUTES.commands)


@pytest.mark.parametrize("command", COMMANDS)
def test_other_commands_do_not_open_a_service(protected, command):
    with pytest.raises(RejectedError, match="exposes service web"):
        COMMANDS[command](protected)
    assert protected.db.get(ADMIN_KEY).text == ADMIN


@pytest.mark.parametrize("command", REPORTS)
def test_comparisons_and_etcds_calls_only_report_it(protected, run, command):
    _, _, errors = run(f"--endpoints={protected.url}", *REPORTS[command].split())
    assert "exposes service web" in errors
    assert "Nothing was written" not in errors


def test_server_without_policies_gets_the_same_rejection(protected, monkeypatch):
    without_calls(monkeypatch, protected.db, calls.CHANGE, calls.POLICY_VALIDATE)
    request = t.ChangeRequest(batch=t.BatchRequest(success=[op.delete(ADMIN_KEY)]))
    with pytest.raises(RejectedError, match=EXPOSES):
        protected.python(lambda db: run_change(db.transport, request))


def test_deletion_of_all_keys_is_checked_too(protected):
    for delete in (
        lambda: protected.rest("DELETE", "/v1/kv/?prefix&all"),
        lambda: protected.rest("POST", "/v1/txn?all", {"then": [{"delete": "", "prefix": True}]}),
        lambda: protected.python(lambda db: db.delete_prefix("", all_keys=True)),
    ):
        with pytest.raises(RejectedError, match="exposes service web"):
            delete()


@pytest.mark.parametrize(
    "line",
    [
        "del gateway/ --prefix",
        "del g h",
        "del a --from-key",
        "del --all",
        "revert 3",
        "apply routes.yaml --prefix gateway/routes/ --prune --yes",
    ],
)
def test_indirect_deletion_of_a_protected_route_must_be_forced(site, line):
    saved("routes.yaml", "other: '{service: web, path: /other}'")
    for key, value in GIVEN.items():
        site.db.put(key, value)
    for options in ("--dry-run", ""):
        with pytest.raises(RejectedError, match=DELETION_EXPOSES):
            site.cli(f"{line} {options}")
    assert site.contents() == GIVEN
    _, _, first_warning = site.cli(f"{line} --force").partition("warning: ")
    assert first_warning.startswith(DELETION_EXPOSES)
    assert site.db.get(ADMIN_KEY) is None


def test_deletion_is_rejected_even_if_only_the_last_valid_version_has_allow(site):
    for key, value in GIVEN.items():
        site.db.put(key, value)
    site.db.put(ADMIN_KEY, "servce: web", force=True)
    for options in ("--dry-run", ""):
        with pytest.raises(RejectedError, match=DELETION_EXPOSES):
            site.cli(f"gateway delete admin {options}")
    assert DELETION_EXPOSES in site.cli("gateway delete admin --force")
    assert site.db.get(ADMIN_KEY) is None


def test_transaction_is_rejected_only_for_the_branch_that_runs(protected):
    typed = f'ver("absent") = "%d"\n\ndel {ADMIN_KEY}\n\nput a b\n\n'.encode()
    assert "exposes" not in protected.cli("txn", typed % 1)
    with pytest.raises(RejectedError, match=DELETION_EXPOSES):
        protected.cli("txn", typed % 0)


def test_renaming_a_protected_route_is_harmless(site):
    for key, value in GIVEN.items():
        site.db.put(key, value)
    assert "warning" not in site.cli(f"mv {ADMIN_KEY} {NEW_KEY}")


def test_force_stores_an_invalid_document_only_to_restore_the_past(site):
    site.client.put(NEW_KEY.encode(), b"service: web")
    site.db.delete(NEW_KEY)
    with pytest.raises(RejectedError, match="needs host"):
        site.cli(f"put {NEW_KEY} 'service: web' --force")
    with pytest.raises(RejectedError, match=r"needs host.*--force"):
        site.cli("revert 3")
    site.cli("revert 3 --force")
    assert site.db.get(NEW_KEY).text == "service: web"


def test_rollback_can_remove_allow_anyone_under_an_auth_service(site):
    for key, text in {**GIVEN, SSO_KEY: SSO + "path: /verify"}.items():
        site.db.put(key, text)
    site.db.put(NEW_KEY, EXPORT + "allow: anyone")
    site.cli(f"gateway apply -f {saved('new.yaml', EXPORT)}")
    assert site.db.get(NEW_KEY).text == EXPORT


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (OPEN + "allow: {addresses: [10.0.0.0/8]}", "cannot read allow.addresses"),
        ("{host: c.test, respond: {status: 503}}", "cannot read respond"),
        ("{host: c.test, service: cart, map_urls: true}", "cannot read map_urls"),
        (EXPORT, r"add 'allow: \{groups: \[admins\]\}'"),
        (OPEN.replace("*", "open/x"), "add 'allow: anyone'"),
    ],
)
def test_route_that_the_previous_release_would_not_serve_waits_for_its_gateways(
    site, text, problem
):
    exception = OPEN.replace("*", "open/*") + "allow: anyone"
    given = {**GIVEN, SSO_KEY: SSO + "path: /verify", "gateway/routes/open": exception}
    for key, value in given.items():
        site.db.put(key, value)
    site.db.put("gateway/members/a/1", json.dumps({"version": PREVIOUS_VERSION}))
    with pytest.raises(RejectedError, match=problem):
        site.rest("PUT", f"/v1/kv/{NEW_KEY}", text)
    site.db.put("gateway/members/a/1", json.dumps({"version": KVSTORE_VERSION}))
    site.rest("PUT", f"/v1/kv/{NEW_KEY}", text)


def test_new_field_waits_for_the_members(site):
    with (
        mock.patch.object(NodeStatus, "may_have_other_release", new=True),
        mock.patch.object(status, "FORMAT", FORMAT + 1),
        pytest.raises(RejectedError, match="a member is unreachable or runs"),
    ):
        site.rest("PUT", f"/v1/kv/{NEW_KEY}", "{host: c.test, respond: {status: 503}}")


@pytest.mark.parametrize("command", ["revert {revision}", f"undo {NEW_KEY}"])
def test_undo_needs_force_only_to_admit_anonymous_callers(site, command):
    site.db.put("services/web/1", "127.0.0.1:1")
    for allow in ("{groups: [services]}", "anyone"):
        site.db.put(ADMIN_KEY, f"{{service: web, by_name: true, allow: {allow}}}", force=True)
        site.db.put(NEW_KEY, PARTNER % "partners", force=True)
        line = command.format(revision=site.db.get(NEW_KEY).revision)
        if allow == "anyone":
            with pytest.raises(RejectedError, match=EXPOSES):
                site.cli(line)
        else:
            assert "warning: deleting route new exposes service web" in site.cli(line)
            assert site.db.get(NEW_KEY) is None


def test_check_parses_only_the_routes_that_changed(protected, monkeypatch):
    protected.db.put(NEW_KEY, "{service: cart, host: b.test}")
    parse = mock.Mock(wraps=reading)
    monkeypatch.setattr(route_parser, "reading", parse)
    protected.db.put(NEW_KEY, "{service: cart, host: parsed-once.test}")
    assert {call.args[0] for call in parse.call_args_list} == {"new"}


def test_renaming_an_issuer_does_not_release_its_consumers_tokens(site):
    site.db.put(ISSUER_KEY, ISSUER + "claims: {groups: roles}")
    site.db.put(ADA_KEY, ADA)
    with pytest.raises(
        RejectedError, match="consumer ada stays valid, and gains the groups in its"
    ):
        site.cli(f"mv {ISSUER_KEY} gateway/issuers/new")
    site.cli(f"mv {ADA_KEY} gateway/consumers/lovelace")
    site.cli("gateway delete issuers/id consumers/lovelace")


def test_change_that_is_too_large_to_check_must_be_forced(protected, monkeypatch):
    monkeypatch.setattr(reader, "KEYS_MAX", 0)
    with pytest.raises(RejectedError, match=r"cannot check .*--force"):
        protected.cli(f"del {ADMIN_KEY}")
    protected.cli(f"del {ADMIN_KEY} --force")

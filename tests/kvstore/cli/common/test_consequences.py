"""Commands warn about what they break or expose, with and without ``--dry-run``."""

import json
import shlex
from unittest.mock import AsyncMock

import pytest

from kvstore import types as t
from kvstore.changes import consequences
from kvstore.changes.consequences import KeyChanges, Reader
from kvstore.changes.consequences import reader as limits
from kvstore.client import Client, UnreachableError, lowlevel, op
from kvstore.errors import Code, ErrorKind, KvError
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.member.rpc.credentials.support import key_set
from tests.support.consumers import api_keys

pytest_plugins = ["kvstore.testing.fixtures"]

OPEN = "path: /invoices/*\nservice: billing\n"
PROTECTED = OPEN + "allow: {groups: [staff], consumers: [bob, 'id:eve']}\n"
ROUTE = "gateway/routes/invoices"
CLOSED = (
    "route invoices blocks calls by name to service billing; to admit callers, add a route with "
    "by_name: true and its own allow"
)
LAST = "service web loses its last available instance: gateways respond to its requests with 503"
ISSUER = "issuer: https://id.test\naudience: shop\nkeys: []\n"


@pytest.fixture
def warned(run):
    """Return a function that runs a command, expects it to succeed, and returns its warnings."""

    def warned(command):
        code, out, err = run(*shlex.split(command))
        assert (code, b"warning" in out) == (0, False), err
        lines = err.splitlines()
        return [line.removeprefix("warning: ") for line in lines if line.startswith("warning: ")]

    return warned


def warnings_for(reader, action):
    return [each.text for each in lowlevel.run(consequences.notices_for(reader, action))]


def responding(response):
    return Reader(AsyncMock(return_value=response))


def rename(db, old, new):
    changes = KeyChanges.of([(new.encode(), db.get(old).value), (old.encode(), None)])
    return warnings_for(Reader.of(db.transport), changes)


# --- Gateway documents ----------------------------------------------------------------------------


def test_first_rule_of_a_service_warns_that_it_blocks_calls_by_name(warned, db):
    db.put("services/billing/1", "10.0.0.7:80")
    db.put("gateway/consumers/bob", api_keys(1))
    db.put(ROUTE, OPEN)
    assert warned(f"put {ROUTE} {shlex.quote(PROTECTED)}") == [CLOSED]
    assert warned(f"put {ROUTE} {shlex.quote(PROTECTED + '# a comment')}") == []


def test_route_that_starts_to_allow_a_missing_consumer_warns(warned, db):
    db.put("gateway/consumers/ada", api_keys(1))
    route = OPEN + "allow: {consumers: [ada, bbo, 'id:eve', '*']}"
    assert warned(f"put {ROUTE} {shlex.quote(route)}") == [
        "route invoices allows consumer bbo, which does not exist; correct the name, or run "
        "'kvstore gateway consumer add'"
    ]
    assert warned(f"put {ROUTE} {shlex.quote(route + ' # unchanged')}") == []
    together = [
        t.PutRequest(ROUTE.encode(), route.replace("bbo", "bob").encode()),
        t.PutRequest(b"gateway/consumers/bob", api_keys(2).encode()),
    ]
    assert warnings_for(Reader.of(db.transport), KeyChanges(together)) == []


def test_commands_and_the_console_share_the_plan(db, run):
    db.put(ROUTE, f"host: a.test\n{OPEN}")
    line = (
        "deleting route invoices no longer lets any client reach service billing at /invoices/* "
        "through a.test/invoices/*"
    )
    assert run("gateway", "delete", "invoices", "--dry-run")[2] == f"note: {line}\n"
    deletion = KeyChanges.of([(ROUTE.encode(), None)])
    assert lowlevel.run(consequences.summary_of(Reader.of(db.transport), deletion)) == [
        f"would change access: {line}"
    ]


def test_route_change_warns_only_if_it_leaves_no_instance(warned, db):
    db.put("services/web/1", '{"address": "10.0.0.7:80", "version": "1"}')
    one, two = "{service: web, version: 1}", "{service: web, version: 2}"
    assert warned(f"put {ROUTE} 'path: /*\ntargets: [{one}, {two}]'") == []
    [warning] = warned(f"put {ROUTE} 'path: /*\ntargets: [{two}]'")
    assert warning.startswith("route invoices has no instance, so gateways respond with 503")
    assert "has version 2; they have 1" in warning
    assert warned(f"put {ROUTE} 'path: /*\ntargets: [{two}] # unchanged'") == []
    together = [
        t.PutRequest(ROUTE.encode(), b"service: new"),
        t.PutRequest(b"services/new/1", b"10.0.0.8:80"),
    ]
    assert warnings_for(Reader.of(db.transport), KeyChanges(together)) == []


def test_new_route_without_instances_warns_only_if_it_takes_requests(warned, db):
    db.put("services/web/1", '{"address": "10.0.0.7:80", "version": "1"}')
    assert warned("put gateway/routes/cart '{service: cart, host: cart.test}'") == []
    assert warned("put gateway/routes/www '{service: web, host: www.test}'") == []
    [typo] = warned("put gateway/routes/api '{service: wbe, host: www.test, path: /api/*}'")
    assert typo.startswith("route api has no instance")
    targets = "targets: [{service: web, version: 2}]"
    [version] = warned(f"put gateway/routes/next '{{{targets}, host: next.test}}'")
    assert "has version 2; they have 1" in version


def test_routes_that_lack_the_same_instances_share_a_warning(db):
    for name in ("a", "www"):
        db.put(f"gateway/routes/{name}", f"{{service: web, host: {name}.test}}")
    routes = [
        t.PutRequest(
            b"gateway/routes/r%03d" % number, b"{service: api, host: a.test, path: /%d}" % number
        )
        for number in range(consequences.WARNINGS_MAX + 1)
    ]
    typo = t.PutRequest(b"gateway/routes/www", b"{service: wbe, host: www.test}")
    many, one = warnings_for(Reader.of(db.transport), KeyChanges([*routes, typo]))
    assert "r009 and 91 more have no instance" in many
    assert one.startswith("route www has no instance")


def test_editing_a_timeout_repeats_no_warning(warned, db):
    db.put(ROUTE, "{service: web, host: a.test}")
    fields = "service: gone, host: a.test"
    [warning] = warned(f'put {ROUTE} "{{{fields}}}"')
    assert warning.startswith("route invoices has no instance")
    assert warned(f'put {ROUTE} "{{{fields}, timeouts: {{response: 5s}}}}"') == []


def test_timeout_that_grpc_ignores_warns_once(warned, db):
    db.put("services/web/1", "10.0.0.7:80")
    db.put("services/stock/1", '{"address": "10.0.0.8:80", "protocol": "grpc"}')

    def put(service, timeouts):
        return warned(f"put {ROUTE} '{{host: a.test, service: {service}, timeouts: {timeouts}}}'")

    expected = [
        "gRPC calls ignore timeouts.response and timeouts.idle of route invoices; set "
        "timeouts.total to limit them"
    ]
    assert put("web", "{response: 1s}") == []
    assert put("stock", "{response: 1s}") == expected
    assert put("stock", "{response: 2s}") == []
    assert put("stock", "{response: 2s, total: 5s}") == []
    assert put("stock", "{idle: 2s}") == expected


def test_consumer_changes_name_the_lost_credentials_and_routes(warned, db):
    db.put(ROUTE, PROTECTED)
    db.put("gateway/consumers/ada", "groups: [staff]\n" + api_keys(1, 2, 3))
    db.put("gateway/consumers/bob", api_keys(4))
    assert warned("gateway consumer add-key bob") == []
    assert warned(f"put gateway/consumers/ada {shlex.quote(api_keys(1, 2))}") == [
        "changing consumer ada revokes 1 API key",
        "consumer ada loses access to route invoices",
    ]
    assert warned("gateway delete consumers/ada") == ["deleting consumer ada revokes 2 API keys"]
    assert rename(db, "gateway/consumers/bob", "gateway/consumers/rob") == [
        "consumer bob loses access to route invoices"
    ]


def test_issuer_changes_name_the_tokens_consumers_and_routes(warned, db):
    db.put(ROUTE, PROTECTED)
    db.put("gateway/issuers/id", ISSUER)
    db.put("gateway/consumers/ada", "tokens: [{issuer: id, subject: ada}]")
    references = [
        "the tokens of issuer id no longer identify consumer ada",
        "the subjects of issuer id lose access to route invoices",
    ]
    assert rename(db, "gateway/issuers/id", "gateway/issuers/new") == references
    assert warned("gateway delete issuers/id --dry-run") == [
        "deleting issuer id revokes the tokens that it accepts from https://id.test",
        *references,
    ]
    (warning,) = warned("gateway delete consumers/ada")
    assert warning.startswith("deleting consumer ada does not revoke its JWTs")


def test_compaction_warns_if_it_discards_a_last_valid_version(warned, db):
    db.put(ROUTE, PROTECTED)
    still_valid = db.put("other", "")
    invalid = db.put(ROUTE, "servce: billing", force=True)
    assert warned(f"compaction {still_valid}") == []
    (warning,) = warned(f"compaction {invalid}")
    assert warning.startswith(f"this discards the last valid version of {ROUTE}")
    assert warned(f"compaction {db.put('other', '')}") == []


# --- Instances and other keys ---------------------------------------------------------------------


def test_only_the_last_available_instance_warns(warned, db):
    for name in "abc":
        db.put(f"services/web/{name}", f"{name}:80")
    db.put("services/web/invalid", "{")
    db.put("services/web2/a", "a:80")
    assert warned("del services/web/ --prefix --dry-run") == [LAST]
    assert warned("del services/web/a") == []
    assert warned("""put services/web/b '{"address": "b:80", "weight": 0}'""") == []
    assert warned("put services/web/c c:81") == []
    assert warned("""put services/web/c '{"address": "c:80", "draining": true}'""") == [LAST]
    assert warned("del services/web/ --prefix") == []


def test_last_tcp_instance_warns_about_dns(warned, db):
    db.put("services/db/a", "tcp://a:5432")
    assert warned("del services/db/a") == [
        "service db loses its last available instance: DNS returns no address for it"
    ]


def test_last_instance_of_a_routed_version_warns(warned, db):
    for version in ("v1", "v2"):
        db.put(f"services/web/{version}", f'{{"address": "a:80", "version": "{version}"}}')
    db.put("gateway/routes/beta", "path: /beta\ntargets: [{service: web, version: v2}]")
    assert warned("del services/web/v1 --dry-run") == []
    (warning,) = warned("del services/web/v2")
    assert warning.startswith("route beta loses the last available instance of service web")


def test_releasing_a_lock_warns(warned, db):
    warned("lease grant 60 --id 12345678abc")
    for key in ("jobs/\x1b/12345678abc", "jobs/fffffffffff"):
        warned(f"put {key} x --lease 12345678abc")
    assert warned("del jobs/fffffffffff") == []
    for command in ("del jobs/\x1b/12345678abc --dry-run", "lease revoke 12345678abc"):
        (warning,) = warned(command)
        assert warning.startswith(r"deleting jobs/\x1b/12345678abc releases a lock or election")


def test_many_keys_named_like_locks_are_read_in_batches(db, monkeypatch):
    monkeypatch.setattr(limits, "READS_MAX", 5)
    changes = KeyChanges.of((b"events/%d" % (10**9 + number), None) for number in range(300))
    assert warnings_for(Reader.of(db.transport), changes) == []


def test_deleting_reserved_keys_warns(warned, db):
    db.put("__kvstore/x", "")
    (warning,) = warned("del --all")
    assert warning.startswith("this deletes 1 key under __kvstore/")


# --- Access control -------------------------------------------------------------------------------


@pytest.fixture
def log_in(kvstore_server, db, warned, monkeypatch, tmp_path):
    """Enable authentication and log in as root. Return a function that logs in as a user."""
    (keys := tmp_path / "keys.json").write_text(key_set(0))
    for command in (
        "user add root:root", "role add root", "user grant-role root root",
        "role add app", "role grant-permission app readwrite app/ --prefix",
        "role add reader", "role grant-permission reader read a --prefix",
        "user add ann:ann", "user grant-role ann app", "user grant-role ann reader",
        "user add bob:bob", "user grant-role bob app", "user grant-role root app",
        "token create web --role app",
        f"issuer set ci --issuer https://id.test --audience a --keys-file {keys}",
        "issuer map ci --subject repo --role reader", "auth enable",
    ):  # fmt: skip
        assert len(warned(command)) == command.startswith("token")  # Authentication is still off.

    def log_in(name):
        store = kvstore_server.connect(user=name, password=name)
        ask_in_memory(store, monkeypatch)
        return store

    log_in("root")
    return log_in


APP = "all keys that begin with app/"
APP_LOST = [
    f"user ann loses the permission to write {APP}",
    f"user bob, token web lose the permission to read and write {APP}",
]
CI_LOST = [
    "the mapping of issuer ci for subject repo loses the permission to read all keys that begin "
    "with a"
]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("role delete app", APP_LOST),
        ("role revoke-permission app app/ --prefix", APP_LOST),
        (
            "role grant-permission app read app/ --prefix",
            [f"user ann, user bob, token web lose the permission to write {APP}"],
        ),
        ("role grant-permission reader readwrite a --prefix", []),
        ("user revoke-role ann app", APP_LOST[:1]),
        ("user revoke-role root app", []),
        ("user delete bob", [f"user bob loses the permission to read and write {APP}"]),
        ("token revoke web", []),
        ("issuer delete ci", CI_LOST),
        ("issuer unmap ci --subject repo", CI_LOST),
        ("issuer map ci --subject repo --role reader --role app", []),
        ("auth disable", ["any client that can reach the cluster then has full access"]),
    ],
)
def test_access_changes_name_who_loses_which_permission(warned, log_in, command, expected):
    assert warned(command) == expected


@pytest.mark.parametrize(
    ("command", "summary"),
    [
        ("issuer delete ci", "would delete issuer ci"),
        ("issuer unmap ci --subject repo", "would delete the mapping from issuer ci"),
        ("auth disable", "would disable authentication"),
    ],
)
def test_dry_run_gives_the_same_warnings_and_changes_nothing(run, log_in, command, summary):
    code, out, err = run(*command.split(), "--dry-run")
    assert (code, out.decode().splitlines()[0], err[:8]) == (0, summary, "warning:")
    log_in("ann")
    assert run(*command.split(), "--dry-run")[0] == run(*command.split())[0] == 1
    log_in("root")
    assert run(*command.split())[::2] == (0, err)


def test_revoking_a_token_reports_when_it_was_last_used(kvstore_server, run, warned, log_in):
    code, secret, _ = run("token", "create", "job", "--role", "app")
    assert (code, warned("token revoke job --dry-run")) == (0, [])
    with kvstore_server.connect(token=secret.decode().strip()) as job:
        job.get("app/a")
    [row] = [line for line in run("token", "list")[1].decode().splitlines() if "job" in line]
    summary = b"would revoke token job, which has the roles app\n"
    assert run("token", "revoke", "job", "--dry-run")[1] == summary
    [warning] = warned("token revoke job")
    assert warning == "token job was last used at " + row.split("|")[5].strip()


def test_losing_the_root_role_warns(warned, log_in):
    warned("user grant-role ann root")
    assert warned("user revoke-role ann root --dry-run") == [
        "user ann loses the root role, which grants full access"
    ]


@pytest.mark.parametrize(
    ("user", "command"),
    [("root", "user delete root"), ("root", "role delete none"), ("ann", "role delete app")],
)
def test_rejected_access_change_gives_only_its_error(run, log_in, user, command):
    log_in(user)
    code, _, err = run(*command.split())
    assert (code, err.startswith("error: ")) == (1, True)


@pytest.mark.parametrize(
    "command", ["user delete root", "role delete root", "user revoke-role root root"]
)
def test_removing_root_explains_why_it_fails(run, log_in, command):
    log_in("root")
    for options in ([], ["--dry-run"]):
        code, _, err = run(*command.split(), *options)
        assert (code, "hint: the user root must exist" in err) == (1, True)


def test_permission_for_an_empty_range_explains_why_it_fails(run, log_in):
    log_in("root")
    code, _, err = run("role", "grant-permission", "app", "read", "b", "a")
    assert (code, "hint: the range is empty" in err) == (1, True)


def test_checks_reveal_nothing_that_the_user_cannot_read(warned, log_in):
    root = log_in("root")
    root.put(ROUTE, PROTECTED)
    root.put("gateway/consumers/bob", api_keys(1))
    root.put("services/web/a", "a:80")
    for key in ("gateway/consumers/bob", "services/web/a"):
        warned(f"role grant-permission app readwrite {key}")
    warned(f"role grant-permission app write {ROUTE}")
    warned("role grant-permission app write --prefix services/billing/")
    log_in("bob")
    assert warned("put services/web/a a:81") == []
    assert warned("del services/web/a") == [
        "cannot check whether this leaves a service without instances without permission to read "
        "all its instances under services/"
    ]
    assert warned("del gateway/consumers/bob") == [
        "deleting consumer bob revokes 1 API key",
        "cannot check which routes allow consumer bob without permission to read gateway/routes/",
    ]
    assert warned(f"del {ROUTE} --force") == [
        "deleting routes may expose a service, and the check needs permission to read them"
    ]


# --- Maintenance, failures and limits -------------------------------------------------------------


def failing(error):
    async def send(row, request, **_):
        raise error

    return Reader(send)


@pytest.mark.parametrize(
    ("voters", "removed", "expected"),
    [(3, 1, "no failure"), (5, 1, "only 1 failure"), (4, 1, ""), (1, 1, ""), (3, 9, "")],
)
def test_member_removal_warns_if_fewer_failures_are_tolerated(voters, removed, expected):
    members = [*map(t.Member, range(1, voters + 1)), t.Member(9, isLearner=True)]
    reader = responding(t.MemberListResponse(members=members))
    warning = f"with {voters - 1} voting members, the cluster tolerates {expected}; add another"
    assert warnings_for(reader, t.MemberRemoveRequest(removed)) == [warning] * bool(expected)


@pytest.mark.parametrize(("size", "quota", "count"), [(9, 8, 1), (7, 8, 0), (9, 0, 0)])
def test_clearing_nospace_warns_while_the_quota_is_exceeded(size, quota, count):
    reader = responding(t.StatusResponse(dbSize=size, dbSizeQuota=quota))
    request = t.AlarmRequest(t.AlarmAction.DEACTIVATE, 1, t.AlarmType.NOSPACE)
    assert len(warnings_for(reader, request)) == count


def test_clearing_corrupt_warns(warned, db):
    client = Client()
    client.transport = db.transport
    member = client.member_list().members[0].ID
    request = {"action": "ACTIVATE", "memberID": str(member), "alarm": "CORRUPT"}
    db.transport.call("/v3/maintenance/alarm", json.dumps(request).encode(), safe=True)
    (warning,) = warned("alarm disarm --dry-run")
    assert warned("alarm disarm") == [warning]
    assert warning.startswith(f"clearing CORRUPT does not repair member {member:x}")


def test_ordinary_keys_need_at_most_the_list_of_policies():
    assert warnings_for(failing(AssertionError()), KeyChanges([t.PutRequest(b"app/a", b"x")])) == []
    sent = []

    async def send(row, request, **_):
        sent.append(request)
        return row.response()

    reader = Reader(send)
    deletes = [t.DeleteRangeRequest(b"app/b"), t.DeleteRangeRequest(b"c/", b"c0")]
    assert warnings_for(reader, KeyChanges([], deletes)) == []
    assert sent == [t.PolicyListRequest(serializable=True)]


def test_disabling_authentication_warns_about_rollout_rules(log_in):
    client = Client.of(log_in("root").transport)
    client.policy_set(t.Policy(b"shop/", require_approval=True))
    assert warnings_for(Reader.of(client.transport), t.AuthDisableRequest())[1:] == [
        "any client can then remove or bypass the rollout requirement of 'shop/'",
        "nobody can approve a rollout of 'shop/' until authentication is enabled",
    ]


def test_failed_check_is_reported_unless_the_action_must_fail_too():
    action = t.LeaseRevokeRequest(1)
    assert warnings_for(failing(ErrorKind.NO_LEADER.error()), action) == [
        "cannot check which keys this deletes: etcdserver: no leader"
    ]
    for error in (UnreachableError(Code.UNAVAILABLE, "down"), ErrorKind.AUTH_FAILED.error()):
        with pytest.raises(KvError) as raised:
            warnings_for(failing(error), action)
        assert raised.value is error


def test_notices_have_a_level_and_a_kind(db):
    db.put("services/web/a", "a:80")
    deletion = KeyChanges(deletes=[t.DeleteRangeRequest(b"services/web/a")])
    (lost,) = lowlevel.run(consequences.notices_for(Reader.of(db.transport), deletion))
    assert (lost.level, lost.kind) == ("warning", t.NoticeKind.LAST_INSTANCE)
    unchecked = lowlevel.run(
        consequences.notices_for(failing(ErrorKind.NO_LEADER.error()), deletion)
    )
    assert {each.kind for each in unchecked} == {t.NoticeKind.UNCHECKED}


def test_servers_without_tokens_and_issuers_are_checked(log_in):
    real = Reader.of(log_in("root").transport)

    async def send(row, request, **_):
        if row.service.startswith("kvstorepb."):
            raise KvError(Code.NOT_FOUND, "Not Found")
        return await real.read(request, row.response)

    assert warnings_for(Reader(send), t.AuthRoleDeleteRequest("app")) == [
        APP_LOST[0],
        f"user bob loses the permission to read and write {APP}",
    ]


@pytest.mark.parametrize(
    ("module", "limit", "enough", "message"),
    [
        (limits, "KEYS_MAX", 5, "it involves over 4 keys"),
        (limits, "READS_MAX", 9, "it takes over 8 requests"),
        (consequences, "WARNINGS_MAX", 5, "only the first 4 warnings are shown"),
    ],
)
def test_exceeded_limit_is_reported(warned, db, monkeypatch, module, limit, enough, message):
    db.txn(then=[op.put(f"services/s{number}/a", "a:80") for number in range(5)])
    monkeypatch.setattr(limits, "PAGE_KEYS", 2)
    monkeypatch.setattr(module, limit, enough)
    warnings = warned("del services/ --prefix --dry-run")
    assert [warning.split()[1] for warning in warnings] == [f"s{number}" for number in range(5)]
    monkeypatch.setattr(module, limit, enough - 1)
    assert warned("del services/ --prefix")[-1].endswith(message)

"""A promotion copies the promoted layer, unless the target would then lack a value."""

import json
from urllib.parse import urlencode

import pytest

import kvstore
from kvstore import types as t
from kvstore.changes import engine
from kvstore.changes.client import ClientHost
from kvstore.client import attributed, prefix_end
from kvstore.client.lowlevel import run
from kvstore.errors import KvError
from kvstore.types.definitions import definition_key
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

STAGING, PRODUCTION = "config/shop-staging/", "config/shop/"
PROMOTE = f"promote {STAGING} {PRODUCTION}"


def over_rest(site, source, target, *missing):
    query = urlencode({"from": source, "allow_missing": ",".join(missing)})
    return site.rest("POST", f"/v1/promote/{target}?{query}")


def in_cli(site, source, target, *missing):
    options = " ".join(f"--allow-missing {name}" for name in missing)
    return site.cli(f"promote '{source}' '{target}' --yes {options}")


def in_python(site, source, target, *missing):
    return site.python(lambda db: db.promote(source, target, allow_missing=missing))


def in_console(site, source, target, *missing):
    promote = t.PromoteSource(source.encode(), allow_missing=[name.encode() for name in missing])
    return site.change(t.ChangeRequest(target.encode(), promote=promote))


WAYS = {
    "rest": lambda site, it: over_rest(site, *it),
    "cli": lambda site, it: in_cli(site, *it),
    "python": lambda site, it: in_python(site, *it),
    "console": lambda site, it: in_console(site, *it),
}
PROMOTED = {
    "config/shop/rps": "200",
    "config/shop/new": "x",
    "config/shop/queue": "default",
    "config/shop/old": None,
    "config/shop/db/password": None,
}


def mask(site):
    for key in ("config/shop-staging/token", "config/shop/token", "config/shop/pin"):
        site.client.policy_set(t.Policy(key.encode(), secret=True))
    site.client.lease_grant(600, 7)
    site.client.put(b"config/shop/lock", b"", lease=7)
    site.client.put(b"config/shop-staging/leader", b"a", lease=7)


OWN_VALUES = Rule(
    name="own values",
    given={
        "config/shop-staging/rps": "200",
        "config/shop-staging/new": "x",
        "config/shop/rps": "100",
        "config/shop/old": "x",
        "config/shop-staging-local/DB_HOST": "staging-db",
        "config/shop-local/db/host": "prod-db",
        # The password has moved to both layers of secrets.
        "secrets/shop-staging/db/password": "staging",
        "secrets/shop/db/password": "prod",
        "config/shop/db/password": "prod",
        # Each environment overrides one name.
        "config/shop-staging-local/rps": "2",
        "config/shop-staging/queue": "default",
        "config/shop-local/queue": "prod-queue",
        # Policies mask these.
        "config/shop-staging/token": "staging",
        "config/shop/token": "prod",
        "config/shop/pin": "prod",
    },
    prepare=mask,
    ways=WAYS,
    outcomes=[
        Done("folders", (STAGING, PRODUCTION), PROMOTED),
        Done("without slashes", (STAGING[:-1], PRODUCTION[:-1]), PROMOTED),
        Rejected(
            "mistyped source",
            ("config/shop-stage/", PRODUCTION),
            "no keys to promote",
            kind="source_not_found",
        ),
        Rejected(
            "mistyped target",
            (STAGING, "config/shpo/"),
            "no value for DB_HOST, db/pass",
            kind="missing_values",
        ),
        Rejected("overlap", ("config/", PRODUCTION), "must not overlap", kind="invalid_prefix"),
        Rejected("empty target", (STAGING, ""), "needs two folders", kind="invalid_prefix"),
        Rejected(
            "secrets",
            ("secrets/shop-staging/", "secrets/shop/"),
            "never promoted",
            kind="invalid_prefix",
        ),
        Rejected(
            "local",
            ("config/shop-staging-local/", PRODUCTION),
            "never promoted",
            kind="invalid_prefix",
        ),
    ],
)


def missing(name, stored, secret=b"", changes=frozendict()):
    def prepare(site):
        if secret:
            site.client.policy_set(t.Policy(secret, secret=True))

    return Rule(
        name=f"missing {name}",
        given={"config/shop-staging/rps": "200", "config/shop/rps": "100", **stored},
        prepare=prepare,
        ways=WAYS,
        outcomes=[
            Rejected(
                "stops",
                (STAGING, PRODUCTION),
                "no value for db/key.*--allow-missing",
                kind="missing_values",
            ),
            Done("allowed", (STAGING, PRODUCTION, "db/key"), {"config/shop/rps": "200", **changes}),
        ],
    )


@rows(
    OWN_VALUES,
    missing("own value", {"config/shop-staging-local/db/key": "x"}),
    missing("value of a whole file", {"config/shop-staging-local/": "db: {key: x}"}),
    missing("secret", {"secrets/shop-staging/db/key": "x"}),
    missing(
        "value that would be pruned",
        {"config/shop-staging-local/db/key": "x", "config/shop/db/key": "y"},
        changes={"config/shop/db/key": None},
    ),
    missing(
        "secret with a promoted default",
        {"secrets/shop-staging/db/key": "x", "config/shop-staging/db/key": "dev"},
        changes={"config/shop/db/key": "dev"},
    ),
    missing("masked key", {"config/shop-staging/db/key": "x"}, b"config/shop-staging/db/key"),
    missing(
        "placeholder",
        {"config/shop-staging/db/key": "x", "config/shop/db/key": ""},
        b"config/shop/db/key",
    ),
)
def test_rule(row, site):
    row.check(site)


def define(site, name, *layers, promoted=""):
    site.db.put(definition_key(name), json.dumps({"layers": layers, "promoted": promoted}))


def start(site, name, *layers):
    prefixes = urlencode([("prefix", each) for each in layers])
    site.rest("PUT", f"/v1/instances/{name}?{prefixes}&session=s&ttl=5m", {"revision": 1})


def define_both(site):
    define(site, "web-test", "base/", "test/web/", "test/own/", promoted="test/web/")
    define(site, "web", "base/", "live/web/", "live/own/", "hosts/{host}/", promoted="live/web/")
    define(site, "bare", "live/web/")
    site.client.put(definition_key("broken"), b"{")


@rows(
    Rule(
        name="definitions",
        given={
            "base/log": "info",
            "test/web/rps": "200",
            "test/own/log": "debug",
            "test/own/db": "a",
            "live/own/db": "b",
        },
        prepare=define_both,
        ways=WAYS,
        outcomes=[
            Done("services", ("web-test", "web"), {"live/web/rps": "200"}),
            Done("folders", ("test/web/", "live/web/"), {"live/web/rps": "200"}),
            Rejected(
                "undefined target",
                ("test/web/", "next/web/"),
                "no value for db, log",
                kind="missing_values",
            ),
            Rejected(
                "undefined service",
                ("web-test", "wbe"),
                "both have a definition",
                kind="source_not_found",
            ),
            Rejected(
                "no promoted layer",
                ("web-test", "bare"),
                "bare has no promoted layer",
                kind="invalid_prefix",
            ),
        ],
    )
)
def test_definitions(row, site):
    row.check(site)


def test_definitions_do_not_redirect_a_promotion_of_folders(site):
    define_both(site)
    site.db.put("test/web/rps", "200")
    site.db.put("web-test/rps", "300")
    assert [each.key for each in site.db.promote("web-test", "web").changes] == [b"web/rps"]


@pytest.fixture
def debugged(site):
    """Staging overrides the log level of the shared layer."""
    site.db.put("config/base/log", "info")
    site.db.put("config/shop-staging-local/log", "debug")
    site.db.put(f"{STAGING}rps", "200")
    site.db.put(f"{PRODUCTION}rps", "100")


@pytest.mark.usefixtures("debugged")
def test_value_must_be_in_the_layers_of_every_running_instance(site):
    site.rest("GET", f"/v1/config?prefix=config/base/&prefix={PRODUCTION}")
    start(site, "staging", PRODUCTION, STAGING, "config/shop-staging-local/")
    with pytest.raises(RejectedError, match="no value for log"):
        site.cli(f"{PROMOTE} --dry-run")
    start(site, "a", "config/base/", PRODUCTION)
    site.cli(f"{PROMOTE} --dry-run")
    start(site, "b", PRODUCTION, "hosts/b/")
    with pytest.raises(RejectedError, match="no value for log"):
        site.cli(f"{PROMOTE} --dry-run")
    site.db.put("hosts/b/log", "warn")
    site.cli(f"{PROMOTE} --dry-run")


@pytest.mark.usefixtures("debugged")
def test_shared_default_is_no_substitute_for_a_secret(site):
    define(site, "shop", "config/base/", PRODUCTION, "secrets/shop/")
    site.cli(f"{PROMOTE} --dry-run")
    site.db.put("secrets/shop-staging/log", "x")
    with pytest.raises(RejectedError, match="Store each as a secret under secrets/shop/"):
        site.cli(f"{PROMOTE} --dry-run")


@pytest.mark.usefixtures("debugged")
@pytest.mark.parametrize("add_layers", [define, start])
def test_engine_in_a_command_finds_the_same_layers(site, add_layers):
    add_layers(site, "shop", "config/base/", PRODUCTION)
    host = ClientHost(site.db.transport.invoke, None, has_message=False, is_emergency=False)
    request = t.ChangeRequest(PRODUCTION.encode(), promote=t.PromoteSource(STAGING.encode()))
    assert [each.key for each in run(engine.run(host, request)).changes] == [b"config/shop/rps"]


def fix(site):
    site.client.policy_set(t.Policy(f"{PRODUCTION}ads".encode(), require_rollout=True))
    with attributed("overload", emergency=True):
        site.db.put(f"{PRODUCTION}ads", "on")
        site.db.put(f"{PRODUCTION}rps", "50")
        site.db.put(f"{PRODUCTION}shed", "on")
        site.db.delete(f"{PRODUCTION}ads")
    site.db.put(f"{STAGING}title", "new")


def lists_fixes(_site, result):
    assert str(result).count("keeping an emergency fix") == 3


FIXED = Rule(
    name="emergency fixes",
    given={f"{STAGING}rps": "100", f"{STAGING}ads": "on", f"{PRODUCTION}rps": "100"},
    prepare=fix,
    ways=WAYS,
    outcomes=[Done("kept", (STAGING, PRODUCTION), {f"{PRODUCTION}title": "new"}, lists_fixes)],
)


@rows(FIXED)
def test_emergency_fixes(row, site):
    row.check(site)


def test_plan_reports_the_added_keys_whose_history_it_does_not_read(site, monkeypatch):
    monkeypatch.setattr("kvstore.changes.emergency_fixes.LOOKUPS_MAX", 1)
    monkeypatch.setattr("kvstore.changes.emergency_fixes._HISTORY_PAGES_MAX", 0)
    site.db.apply(STAGING, {"a": 1, "b": 2, "c": 3})
    site.db.put(f"{PRODUCTION}a", "1")
    site.client.policy_set(t.Policy(PRODUCTION.encode(), require_rollout=True))
    notes = site.rest("POST", f"/v1/promote/{PRODUCTION}?from={STAGING}&dry_run")["notes"]
    assert "not checking whether someone deleted 1 more added key" in notes


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize(
    ("edits", "options", "result"),
    [([], "", "50"), ([], "--force", "100"), (["200"], "", "200"), (["50", "100"], "", "100")],
)
def test_emergency_fix_stays_until_the_source_changes(site, edits, options, result, is_compacted):
    for each in (STAGING, PRODUCTION):
        site.db.put(f"{each}rps", "100")
    with attributed("overload", emergency=True):
        site.db.put(f"{PRODUCTION}rps", "50")
    if is_compacted:
        site.cli(f"compaction {site.db.put('other', 'x')} --physical")
    for each in edits:
        site.db.put(f"{STAGING}rps", each)
    output = site.cli(f"{PROMOTE} --yes -w json {options}")
    assert site.contents()[f"{PRODUCTION}rps"] == result
    is_kept = result == "50"
    assert ('"kept_fixes":[{"key":"config/shop/rps"}]' in output) == is_kept
    assert ("this plan undoes that" in output) != is_kept


def test_types_and_order_are_promoted(site):
    site.db.apply(PRODUCTION, {"a": "1", "z": 1})
    site.db.apply(STAGING, {"z": "1", "list": [1], "a": 1, "none": None, "x/y": {}})
    site.cli(f"{PROMOTE} --yes")
    staging, production = (
        json.dumps(site.rest("GET", f"/v1/config?prefix={each}&format=json"))
        for each in (STAGING, PRODUCTION)
    )
    assert production == staging
    assert site.cli(PROMOTE) == "nothing to change\n"


def test_value_of_a_key_that_was_null_is_promoted_without_a_warning(site):
    site.db.apply(STAGING, {"proxy": None, "port": 1})
    site.db.put(f"{STAGING}proxy", "http://proxy")
    assert "warning" not in site.cli(f"{PROMOTE} --yes")
    assert site.contents()[f"{PRODUCTION}proxy"] == "http://proxy"


def test_script_must_confirm_and_a_dry_run_writes_nothing(site):
    site.db.put(f"{STAGING}rps", "200")
    with pytest.raises(RejectedError, match="pass --yes"):
        site.cli(PROMOTE)
    assert site.cli(f"{PROMOTE} --dry-run") == "added config/shop/rps\n+200\ndry run: 1 added\n"
    assert site.db.get(f"{PRODUCTION}rps") is None


def test_edit_of_the_source_during_the_prompt_is_not_promoted(site, monkeypatch):
    site.db.put(f"{STAGING}rps", "200")
    terminal = type("Terminal", (), {"isatty": lambda: True})
    monkeypatch.setattr("kvstore.cli.promote.sys", type("Sys", (), {"stdin": terminal}))
    monkeypatch.setattr("click.confirm", lambda *_, **__: site.db.put(f"{STAGING}rps", "0"))
    site.cli(PROMOTE)
    assert site.db.get(f"{PRODUCTION}rps").text == "200"


@pytest.mark.parametrize("way", ["cli", "rest"])
def test_required_rollout_is_started(site, way):
    site.db.put(f"{STAGING}rps", "200")
    site.db.put(f"{PRODUCTION}old", "x")
    site.client.policy_set(t.Policy(PRODUCTION.encode(), require_rollout=True))
    site.rest("PUT", f"/v1/instances/a?prefix={PRODUCTION}&session=s&ttl=5m", {"revision": 3})
    with pytest.raises(RejectedError, match="add --rollout"):
        site.cli(f"{PROMOTE} --yes")
    if way == "cli":
        site.cli(f"{PROMOTE} --detach")
    else:
        site.rest("POST", f"/v1/promote/{PRODUCTION}?from={STAGING}&steps=1,100%25")
    (rollout,) = site.rest("GET", f"/v1/rollouts/{PRODUCTION}")["rollouts"]
    assert [each["key"] for each in rollout["changes"]] == ["config/shop/old", "config/shop/rps"]


def test_prefix_outside_the_layout_says_that_secrets_are_unchecked(site):
    site.db.put("staging/shop/rps", "200")
    assert "no layer of secrets was checked" in site.cli("promote staging/shop prod/shop --yes")


@pytest.fixture
def promote_as(site):
    """Return a function that promotes with a token that may write and read some prefixes."""
    for key in (f"{STAGING}rps", "secrets/shop-staging/api_key"):
        site.db.put(key, "x")
    site.client.user_add("root", "secret")
    site.client.role_add("root")
    site.client.user_grant_role("root", "root")

    def promote(write, read=()):
        site.client.role_add("ci")
        for kind, prefixes in ((t.PermissionType.READWRITE, write), (t.PermissionType.READ, read)):
            for prefix in map(str.encode, prefixes):
                site.client.role_grant_permission("ci", kind, prefix, prefix_end(prefix))
        site.client.user_add("ci", "secret")
        site.client.user_grant_role("ci", "ci")
        site.client.auth_enable()
        with kvstore.connect(site.url, user="ci", password="secret") as db:
            return [each.key for each in db.promote(STAGING, PRODUCTION).changes]

    return promote


def test_pipeline_promotes_without_reading_the_secrets(site, promote_as):
    site.db.put("secrets/shop/api_key", "y")
    assert promote_as([PRODUCTION], [STAGING]) == [b"config/shop/rps"]


@pytest.mark.parametrize("write", [[PRODUCTION], ["config/", "secrets/"]])
@pytest.mark.usefixtures("debugged")
def test_result_does_not_depend_on_the_caller(site, promote_as, write):
    define(site, "shop", "config/base/", PRODUCTION, "config/shop-local/", "secrets/shop/")
    site.db.put("config/shop-local/api_key", "y")
    site.db.put(f"{PRODUCTION}api_key", "moved")
    assert promote_as(write, [STAGING]) == [b"config/shop/api_key", b"config/shop/rps"]


def test_pipeline_learns_only_how_many_secrets_are_missing(promote_as):
    with pytest.raises(KvError, match="lacks 1 secret") as error:
        promote_as(["config/"])
    assert "api_key" not in str(error.value)


def test_developer_is_told_which_of_stagings_secrets_production_lacks(site, promote_as):
    site.db.put("secrets/shop/other", "y")
    with pytest.raises(KvError, match="no value for api_key"):
        promote_as(["config/", "secrets/shop-staging/"])


@pytest.mark.parametrize(
    ("write", "read", "needed"),
    [
        ([], ["config/"], "write permission on config/shop/"),
        (["config/", "secrets/shop/"], [], "read permission on secrets/shop-staging/"),
        (
            [PRODUCTION, "secrets/shop/"],
            [STAGING, "secrets/shop-staging/"],
            "read permission on config/shop-staging-local/",
        ),
    ],
)
def test_hidden_layers_are_not_compared_for_others(site, promote_as, write, read, needed):
    site.db.put("config/shop-staging-local/db/host", "staging-db")
    with pytest.raises(KvError, match="permission denied") as error:
        promote_as(write, read)
    assert needed in error.value.hint


def rename(site, layer):
    """Move a default in staging that production overrides in a layer."""
    site.db.put(f"{STAGING}mail/host", "test-mail")
    site.db.put(f"{PRODUCTION}smtp/host", "test-mail")
    site.db.put(f"{layer}smtp/host", "prod-mail")


@pytest.mark.parametrize("layer", ["config/shop-local/", "secrets/shop/"])
def test_override_must_follow_its_moved_default(site, layer):
    rename(site, layer)
    with pytest.raises(RejectedError, match=f"{layer}smtp/host would have no effect.*mail/host"):
        site.cli(f"{PROMOTE} --yes")
    site.cli(f"{PROMOTE} --dry-run --allow-missing mail/host")
    site.db.put(f"{layer}mail/host", "prod-mail")
    assert f"deletes the default of {layer}smtp/host" in site.cli(f"{PROMOTE} --yes")


def test_deleted_default_of_an_override_is_named_only_beside_added_keys(site):
    for key in (f"{STAGING}rps", f"{PRODUCTION}rps", f"{PRODUCTION}host", "config/shop-local/host"):
        site.db.put(key, "1")
    assert "default" not in site.cli(f"{PROMOTE} --dry-run")
    site.db.put(f"{STAGING}server", "1")
    assert "deletes the default of config/shop-local/host" in site.cli(f"{PROMOTE} --yes")


def test_pipeline_does_not_learn_the_name_of_a_disconnected_secret(site, promote_as):
    site.db.put("secrets/shop/api_key", "y")
    rename(site, "secrets/shop/")
    with pytest.raises(KvError, match="1 override that you may not read") as error:
        promote_as(["config/"])
    assert "/host" not in str(error.value)

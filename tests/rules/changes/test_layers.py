"""Every layer is required, and a change that removes its last property marks it as empty."""

import json
import shutil
from pathlib import Path
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.cli.keys.editor import Draft
from kvstore.client import op
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rule, rows

READ = "/v1/config?prefix=app/base/&prefix=app/prod/&format=json"
UPLOAD = "/v1/config?prefix=app/prod/&format=yaml"
LAYERS = "--prefix app/base/ --prefix app/prod/"
MISSING = "no keys under app/prod/; check the spelling, or store the keys"


def serve(site):
    """Store a value at revision 2 and its override at 3, and define their service."""
    site.db.apply("app/base/", {"debug": False})
    site.db.apply("app/prod/", {"debug": True})
    site.define("app", "app/base/", "app/prod/")


def prune(site, _):
    site.cli("export app/ tree")
    shutil.rmtree("tree/prod")
    return site.cli("apply tree --prune --yes")


def edit(site, _):
    with mock.patch.object(Draft, "edit", lambda draft: draft.write(b"{}") or 10):
        return site.cli("edit --prefix app/prod/")


def roll_out(site, _):
    site.rest("PATCH", "/v1/config?prefix=app/prod/&steps=none", {"debug": None})
    site.server.advance(5)


def transact(site, key):
    assert site.cli("txn", f"\ndel {key}\n\n\n".encode()).startswith("SUCCESS\n\n1\nthis change")


def roll_out_key(site, key, prefix="app/prod/"):
    body = {"changes": [{"key": key, "deleted": True}], "steps": ["none"]}
    started = site.rest("POST", f"/v1/rollouts/{prefix}", body)
    site.server.advance(5)
    return started


def comment_out(site, _):
    Path("prod.yaml").write_text("# debug: true\n")
    return site.cli("apply prod.yaml --prefix app/prod/ --prune --yes")


def takes_effect(site, _):
    assert site.rest("GET", READ) == {"debug": False}


LAST_PROPERTY = Rule(
    name="removal of a layer's last property",
    prepare=serve,
    ways={
        "cli: del": lambda site, key: site.cli(f"del {key}"),
        "cli: txn": transact,
        "cli: undo": lambda site, _: site.cli("revert 3"),
        "cli: revert": lambda site, _: site.cli("revert --prefix app/ --to 2"),
        "cli: prune": prune,
        "cli: edit": edit,
        "cli: comment": comment_out,
        "rest: comment": lambda site, _: site.rest("PUT", f"{UPLOAD}&prune=true", "# debug: true"),
        "rest: rollout": roll_out,
        "rest: rollout of a key": roll_out_key,
        "rest: delete": lambda site, key: site.rest("DELETE", f"/v1/kv/{key}"),
        "rest: patch": lambda site, _: site.rest(
            "PATCH", "/v1/config?prefix=app/prod/", {"debug": None}
        ),
        "python": lambda site, key: site.python(lambda db: db.delete(key)),
        "console": lambda site, key: site.change(
            t.ChangeRequest(batch=t.BatchRequest(success=[op.delete(key)]))
        ),
    },
    outcomes=[
        Done("marked", "app/prod/debug", {"app/prod/debug": None, "app/prod/": ""}, takes_effect)
    ],
)


def serve_untyped(site):
    site.db.apply("app/base/", {"debug": False})
    site.db.txn(then=[op.put("app/prod/debug", "true"), op.put("app/prod/.types/a=number/", "")])
    site.define("app", "app/base/", "app/prod/")


LAST_UNTYPED_PROPERTY = Rule(
    name="removal of a layer's last property, which has no type",
    prepare=serve_untyped,
    ways={
        **{
            way: LAST_PROPERTY.ways[way]
            for way in ("cli: del", "cli: txn", "rest: delete", "python", "console")
        },
        "rest: condition": lambda site, key: site.rest("DELETE", f"/v1/kv/{key}", If_Match="*"),
        "rest: txn": lambda site, key: site.rest("POST", "/v1/txn", {"then": [{"delete": key}]}),
    },
    outcomes=LAST_PROPERTY.outcomes,
)


@rows(LAST_PROPERTY, LAST_UNTYPED_PROPERTY)
def test_rule(row, site):
    row.check(site)


@pytest.mark.parametrize(
    ("read", "optional"),
    [
        (lambda site, more: json.dumps(site.rest("GET", READ + more)), "&optional=app/prod"),
        (
            lambda site, more: site.cli(f"render --format json - {LAYERS} {more}"),
            "--optional app/prod",
        ),
    ],
    ids=["rest", "render"],
)
def test_layer_without_keys_is_an_error_unless_it_is_optional_or_marked(site, read, optional):
    site.db.put("app/base/host", "dev")
    with pytest.raises(RejectedError, match=MISSING):
        read(site, "")
    with pytest.raises(RejectedError, match="app/prd/ is not one of the prefixes"):
        read(site, optional.replace("prod", "prd"))
    assert json.loads(read(site, optional)) == {"host": "dev"}
    site.cli("put app/prod/ ''")
    assert json.loads(read(site, "")) == {"host": "dev"}


def test_no_mark_for_an_unknown_layer_a_whole_prefix_or_the_mark_itself(site):
    serve(site)
    site.db.put("unread/key", "1")
    site.cli("del unread/key")
    site.cli("del --prefix app/prod/")
    site.cli("put app/prod/ ''")
    site.cli("del app/prod/")
    assert site.contents("app/") == {"app/base/debug": "false"}


def test_no_prune_deletes_the_mark(site):
    site.db.apply("app/base/", {"debug": False})
    site.db.put("app/prod/", "")
    Path("tree/base").mkdir(parents=True)
    Path("tree/base/debug").write_text("false\n")
    site.cli("apply tree --prefix app/ --prune --yes")
    site.rest("PUT", "/v1/config?prefix=app/prod/&format=json&prune=true", {"debug": True})
    site.rest("PATCH", "/v1/config?prefix=app/prod/", {"port": 1})
    assert site.contents()["app/prod/"] == ""


def test_mark_needs_no_rollout_unless_it_changes_a_value(site):
    site.db.put("app/file/", "port: 1")
    site.client.policy_set(t.Policy(b"app/", require_rollout=True))
    site.cli("put app/prod/ ''")
    site.rest("PUT", "/v1/kv/app/test/")
    for arguments in ("app/file/ ''", "app/prod/ 'a: 1'", "app/a ''", "app/.types/a=number/ ''"):
        with pytest.raises(RejectedError, match="rollout"):
            site.cli(f"put {arguments}")
    assert site.contents() == {"app/file/": "port: 1", "app/prod/": "", "app/test/": ""}


@pytest.mark.parametrize("has_keys", [False, True])
@pytest.mark.parametrize("prunes", [False, True])
@pytest.mark.parametrize(
    ("name", "text"), [("yaml", "# a: 1\n"), ("yaml", ""), ("yaml", "{}"), ("env", "\n")]
)
def test_upload_without_values_has_the_outcome_of_apply(site, name, text, prunes, has_keys):
    def outcome(prefix, send):
        if has_keys:
            site.db.apply(prefix, {"a": 1})
        try:
            warns = "the file has no keys" in str(send())
        except RejectedError:
            return "rejected"
        return warns, [each.key.removeprefix(prefix) for each in site.db.items(prefix)]

    Path(f"app.{name}").write_text(text)
    command = f"apply app.{name} --prefix cli/ --yes {'--prune' if prunes else ''}"
    upload = f"/v1/config?prefix=rest/&format={name}{'' if prunes else '&prune=false'}"
    applied = outcome("cli/", lambda: site.cli(command))
    assert outcome("rest/", lambda: site.rest("PUT", upload, text)) == applied


def test_upload_of_only_comments_needs_an_explicit_prune_for_a_larger_document(site):
    site.db.apply("app/prod/", {"a": 1, "b": 2, "c": 3})
    with pytest.raises(RejectedError, match=r"^409.*app/prod/a.*prune=true"):
        site.rest("PUT", UPLOAD, "# a: 1\n")
    site.rest("PUT", f"{UPLOAD}&prune=true", "# a: 1\n")
    assert site.contents() == {"app/prod/": ""}


def test_file_with_only_comments_follows_the_rules_of_a_prune(site):
    serve(site)
    site.db.put("app/prod/token", "hunter2")
    site.client.policy_set(t.Policy(b"app/prod/token", secret=True))
    Path("prod.yaml").write_text("# debug: true\n")
    assert "--prune" in site.cli("apply prod.yaml --prefix app/prod/ --yes")
    with pytest.raises(RejectedError, match="the source has no keys for app/base/"):
        site.cli("apply prod.yaml --prefix app/ --prune --yes")
    assert site.rest("GET", READ)["debug"] is True
    comment_out(site, None)
    assert list(site.contents("app/")) == ["app/base/debug", "app/prod/", "app/prod/token"]


def test_rollout_below_a_layer_is_widened_to_mark_it(site):
    site.db.apply("app/base/", {"debug": False})
    site.db.apply("app/prod/", {"db": {"port": 1}})
    site.define("app", "app/base/", "app/prod/")
    started = roll_out_key(site, "app/prod/db/port", "app/prod/db/")
    assert started["prefix"] == "app/prod/"
    (listed,) = site.rest("GET", f"/v1/rollouts/app/prod/db/?id={started['id']}")["rollouts"]
    assert listed["state"] == "committed"
    takes_effect(site, None)

"""A write changes a secret only if it names it. Otherwise, it keeps the secret and lists it.

``test_removed_secrets.py`` has the one exception: a prune after the secret's file was removed.
"""

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.cli.keys.editor import Draft
from kvstore.client import Client
from kvstore.types import calls
from tests.kvstore.cli.support import set_policy
from tests.rules.callers import EDIT_DOCUMENTS
from tests.rules.changes.secret_steps import PIN, SHOP, mask, uploads
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

pytest_plugins = ["kvstore.testing.fixtures"]


NEW_HOST = {"shop/db/host": "db2"}
EMPTY_VALUES: list[object] = ["", "********", [], {}]
PLACEHOLDERS = ['"********"', '""', "", "null", "[]", "{}"]


def lists_pin(_site, result):
    """Each way lists the kept secret, and neither shows its value nor warns about it."""
    assert "hunter2" not in str(result)
    if isinstance(result, str):
        assert result.count(PIN) == 1
        assert f"keeping the stored secret {PIN}" in result
        assert "warning" not in result
        assert f"{PIN} (--prune deletes" not in result
    elif isinstance(result, dict):
        assert result["kept_secrets"] in ([{"key": PIN}], ["c2hvcC9kYi9waW4="])
        assert not result.get("warnings")
    else:
        assert result.kept_secrets == [PIN.encode()]
        assert not result.warnings


def with_pin(value):
    return (f"db:\n  host: db2\n  pin: {value}",)


RESPELLED = ("db.host=db1\ndb.pin=hunter3", "properties")
FLAT_HOST = {"shop/db/host": None, "shop/db.host": "db1"}
UPLOAD = Rule(
    name="upload beside a secret",
    given=SHOP,
    prepare=mask(PIN),
    ways=uploads("shop/"),
    outcomes=[
        Done("absent", ("db: {host: db2}",), NEW_HOST, lists_pin),
        Done("absent, forced", ("db: {host: db2}", "yaml", "force"), NEW_HOST, lists_pin),
        *(Done(f"<{each}>", with_pin(each), NEW_HOST, lists_pin) for each in PLACEHOLDERS),
        Done("empty parent", ("db:\nport: 80",), {"shop/db/host": None, "shop/port": "80"}),
        Done("empty in another spelling", ("db.host=db1\ndb.pin=", "properties"), FLAT_HOST),
        Done("mask in another spelling", ("db.host=db1\ndb.pin=********", "properties"), FLAT_HOST),
        Done("real value", with_pin("hunter3"), NEW_HOST | {PIN: "hunter3"}),
        Done("zero", with_pin("0"), NEW_HOST | {PIN: "0"}),
        Done("quoted null", with_pin('"null"'), NEW_HOST | {PIN: "null"}),
        Done("object", with_pin("{a: b}"), NEW_HOST | {PIN: None, f"{PIN}/a": "b"}),
        Rejected(
            "value for its parent",
            ("db: off",),
            f"shop/db would replace.*kvstore del {PIN}",
            kind="invalid_source",
        ),
        Rejected(
            "another spelling",
            RESPELLED,
            "kvstore policy set shop/db.pin --secret",
            kind="unmasks_secret",
        ),
        Rejected(
            "another spelling, forced",
            (*RESPELLED, "force"),
            "would unmask a secret",
            kind="unmasks_secret",
        ),
        Rejected(
            "variable",
            ("DB_PIN=hunter3", "env"),
            f"DB_PIN is another spelling of.*{PIN}",
            kind="unmasks_secret",
        ),
        Done(
            "another spelling, unmasked",
            (*RESPELLED, "unmask"),
            FLAT_HOST | {PIN: None, "shop/db.pin": "hunter3"},
        ),
    ],
)
PARTIAL_UPLOAD = Rule(
    name="upload that deletes nothing",
    given=SHOP,
    prepare=mask(PIN),
    ways=uploads("shop/", prune=False),
    outcomes=[
        Done("absent", ("db: {host: db2}",), NEW_HOST, lists_pin),
        Done("placeholder", with_pin('""'), NEW_HOST, lists_pin),
        Done("placeholder in another spelling", ("db.pin=", "properties"), {}, lists_pin),
        Done("value in another spelling", RESPELLED, {PIN: "hunter3"}),
    ],
)
SECRET_LAYER = Rule(
    name="upload of a layer that is secret as a whole",
    given=SHOP,
    prepare=mask("shop/"),
    ways=uploads("shop/"),
    outcomes=[
        Done("absent", ("db: {host: db2}",), NEW_HOST | {PIN: None}),
        Done("empty", with_pin('""'), NEW_HOST | {PIN: ""}),
        Done("mask", with_pin('"********"'), NEW_HOST),
    ],
)
PATCH = Rule(
    name="patch of a secret",
    given=SHOP | {"shop/name": "shop"},
    prepare=mask(PIN),
    ways={
        "rest": lambda site, it: site.rest("PATCH", "/v1/config?prefix=shop/", it),
        "python": lambda site, it: site.python(lambda db: db.apply("shop/", it, patch=True)),
    },
    absent=dict.fromkeys(("cli", "console"), "they send no patches"),
    outcomes=[
        Done("null", {"db": {"pin": None}}, {PIN: None}),
        Done("null in another spelling", {"db.pin": None}, {PIN: None}),
        Done("null for its parent", {"db": None}, dict.fromkeys(SHOP)),
        *(Done(f"<{it}>", {"db": {"pin": it}}, {}, lists_pin) for it in EMPTY_VALUES),
        Rejected(
            "value for its parent", {"db": "off"}, "would replace the secret", kind="invalid_source"
        ),
    ],
)


def edit_over_rest(site, text):
    target = "/v1/config?prefix=shop/&format=yaml&stored"
    tag = site.rest("PATCH", "/v1/config?prefix=shop/&dry_run", {})["etag"]
    return site.rest("PUT", target, text, If_Match=tag)


def edit_in_console(site, text):
    tag = site.rest("PATCH", "/v1/config?prefix=shop/&dry_run", {})["etag"].strip('"')
    source = t.DocumentSource(text.encode(), "yaml", stored=True)
    return site.change(t.ChangeRequest(b"shop/", source, if_match=[tag]))


def edit_in_cli(site, text):
    with mock.patch.object(Draft, "edit", lambda draft: draft.write(text.encode()) or 10):
        return site.cli("edit --prefix shop/")


EDIT = Rule(
    name="edit of a secret's line",
    given=SHOP,
    prepare=mask(PIN),
    ways={"rest": edit_over_rest, "console": edit_in_console, "cli": edit_in_cli},
    absent={"python": "it has no editor"},
    outcomes=[
        Done("removed", "db:\n  host: db1\n", {PIN: None}),
        Done("left alone", 'db:\n  host: db2\n  pin: "********"\n', NEW_HOST),
        Done("emptied", 'db:\n  host: db1\n  pin: ""\n', {}, lists_pin),
    ],
)


def reverts():
    """Return the ways to revert a prefix to revision 3, after some puts and deletions."""

    def way(revert):
        def act(site, argument):
            prefix, writes = argument
            for key, value in writes.items():
                site.db.delete(key) if value is None else site.db.put(key, value)
            return revert(site, prefix)

        return act

    past = t.RevertSource(revision=3)
    return {
        "rest": way(lambda site, it: site.rest("POST", f"/v1/revert/{it}?revision=3")),
        "cli": way(lambda site, it: site.cli(f"revert --prefix {it} --to 3")),
        "python": way(lambda site, it: site.python(lambda db: db.revert(it, 3))),
        "console": way(lambda site, it: site.change(t.ChangeRequest(it.encode(), revert=past))),
    }


REVERT = Rule(
    name="revert around a secret",
    given=SHOP,
    prepare=mask(PIN, "shop/token"),
    ways=reverts(),
    outcomes=[
        Done("rotated", ("shop/", NEW_HOST | {PIN: "hunter3"}), {PIN: "hunter3"}),
        Done("stored since", ("shop/", {"shop/token": "abc"}), {"shop/token": "abc"}),
        Done("missing", ("shop/", {PIN: None}), {}),
        Done("emptied", ("shop/", {PIN: ""}), {}),
        Done("by its name", (PIN, {PIN: "hunter3"}), {}),
    ],
)


@rows(UPLOAD, PARTIAL_UPLOAD, SECRET_LAYER, PATCH, EDIT, REVERT)
def test_rule(row, site):
    row.check(site)


def test_stored_text_without_a_condition_keeps_a_secret(shop):
    lists_pin(shop, shop.rest("PUT", "/v1/config?prefix=shop/&format=yaml&stored", "db: {}\n"))
    assert shop.contents() == {PIN: "hunter2"}


@pytest.mark.parametrize("placeholder", ['""', "null", "{}"])
def test_whole_file_keeps_a_secret(shop, placeholder):
    (text,) = with_pin(f"{placeholder}\n")
    lists_pin(shop, shop.rest("PUT", "/v1/config?prefix=shop/&format=yaml&whole", text))
    assert shop.contents() == {"shop/": text, PIN: "hunter2"}


def test_whole_file_never_hides_a_secret_from_readers_or_a_schema(shop):
    def upload(text, query=""):
        shop.rest("PUT", f"/v1/config?prefix=shop/&format=yaml&whole{query}", text)
        return shop.rest("GET", "/v1/config?prefix=shop/&format=json")

    kept = {"db": {"pin": "hunter2"}}
    for text in ("port: 80 # A comment.", 'port: 80\ndb: {pin: ""}'):
        assert upload(text, "&prune=true") == kept | {"port": 80}
    schema = {"required": ["db"], "properties": {"db": {"required": ["pin"]}}}
    shop.client.policy_set(t.Policy(b"shop/", schema=json.dumps(schema)))
    assert upload('port: 81\ndb: {pin: ""}') == kept | {"port": 81}
    shop.db.put("shop/", "db: {pin: placeholder}", force=True)
    assert upload("db: {pin: placeholder}\nport: 1") == kept | {"port": 1}


def test_placeholder_keeps_the_type_of_a_secret(shop):
    shop.db.apply("shop/", {"db": {"host": "db1", "pin": 1234}})
    shop.db.apply("shop/", {"db": {"host": "db1", "pin": None}})
    assert shop.rest("GET", "/v1/config?prefix=shop/&format=json")["db"]["pin"] == 1234


def test_kept_secrets_do_not_hide_an_upload_to_the_wrong_prefix(shop):
    for name in "abc":
        shop.db.put(f"{PIN}-{name}", "secret")
        shop.db.put(f"shop/{name}", "1")
    with pytest.raises(RejectedError, match="4 of the 4"):
        shop.rest("PUT", "/v1/config?prefix=shop/", {"name": "mail"})


def test_revert_lists_the_secret_that_it_keeps(shop, caplog):
    shop.db.put(PIN, "hunter3")
    lists_pin(shop, shop.rest("POST", "/v1/revert/shop/?revision=3"))
    lists_pin(shop, shop.cli("revert --prefix shop/ --to 3"))
    with caplog.at_level("INFO", "kvstore.client"):
        shop.db.revert("shop/", 3)
    lists_pin(shop, caplog.text)


def test_undoing_its_revision_restores_a_secret(shop):
    shop.cli(f"revert {shop.db.put(PIN, 'hunter3')}")
    assert shop.contents() == SHOP


def test_restoring_a_backup_restores_a_secret(shop):
    saved = [t.PastKey(PIN.encode(), t.KeyVersion(value=b"hunter1"))]
    shop.change(t.ChangeRequest(b"shop/", revert=t.RevertSource(backup=saved)))
    assert shop.contents() == {PIN: "hunter1"}


def notices_of(response):
    return [*response.warnings, *(key.decode() for key in response.kept_secrets)]


class Writer:
    """The ways to write a document that the rows above lack. Each method returns the notices.

    Each sets ``app/version``, and omits ``app/pin``. If ``pin`` is set, it is written there
    instead, as YAML.
    """

    def __init__(self, run, db, tmp_path):
        self.run, self.db, self.path = run, db, tmp_path
        self.pin = None
        db.apply("app/", {"name": "shop", "version": 1.1})
        db.put("app/pin", "hunter2")

    def command(self, *arguments):
        code, output, errors = self.run(*arguments)
        assert code == (1 if arguments[0] == "diff" else 0), errors
        assert b"hunter2" not in output
        return errors.splitlines()

    def text(self, version):
        pin = "" if self.pin is None else f"pin: {self.pin}\n"
        return f"name: shop\nversion: {version}\n{pin}"

    def file(self, version, command):
        (self.path / "app.yaml").write_text(self.text(version))
        return self.command(*command, "--prune", "--prefix=app/", str(self.path / "app.yaml"))

    def folder(self, version):
        (self.path / "name").write_text("shop")
        (self.path / "version").write_text(version)
        if self.pin is not None:
            (self.path / "pin").write_text(json.loads(self.pin) + "\n")
        return self.command("apply", "-y", "--prune", "--prefix=app/", str(self.path))

    def editor(self, version, options=()):
        text = self.text(version).encode()
        with mock.patch.object(Draft, "edit", lambda draft: draft.write(text) or 10):
            return self.command("edit", "--prefix", "app/", *options)

    def upload(self, version, **options):
        request = t.ConfigApplyRequest(b"app/", self.text(version).encode(), "yaml", **options)
        return notices_of(Client.of(self.db.transport).call(calls.CONFIG_APPLY, request))


OTHER_WAYS: dict[str, Callable[..., list[str]]] = {
    "edit: a rollout": partial(Writer.editor, options=("--rollout", "--steps=none")),
    "apply: a folder": Writer.folder,
    "apply: its diff": partial(Writer.file, command=("diff",)),
    "rollout start": partial(Writer.file, command=("rollout", "--steps=none")),
    "PUT /v1/config: a dry run": partial(Writer.upload, dry_run=True),
    "PUT /v1/config: a rollout": partial(
        Writer.upload, rollout=t.Rollout(steps=["none"], timeout_ms=60_000)
    ),
    "PUT /v1/config: the stored text": partial(Writer.upload, stored=True),
}


@pytest.fixture
def writer(run, db, tmp_path):
    return Writer(run, db, tmp_path)


def having(text, warnings):
    return [each for each in warnings if text in each]


def test_every_caller_has_a_way():
    callers = {*EDIT_DOCUMENTS.commands, *EDIT_DOCUMENTS.routes}
    assert {way.partition(":")[0] for way in OTHER_WAYS} | {"put", "PATCH /v1/config"} == callers


@pytest.mark.parametrize("way", OTHER_WAYS)
def test_placeholder_keeps_a_secret(writer, db, way):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = '""'

    lines = OTHER_WAYS[way](writer, "1.21")

    assert db.get("app/pin").text == "hunter2"
    assert not having("hunter2", lines)
    assert len(having("app/pin", lines)) == 1


@pytest.mark.parametrize("way", [way for way in OTHER_WAYS if not way.startswith("edit")])
def test_absence_keeps_a_secret(writer, db, way):
    set_policy(db, b"app/pin", secret=True)
    assert len(having("app/pin", OTHER_WAYS[way](writer, "1.21"))) == 1
    assert db.get("app/pin").text == "hunter2"


@pytest.mark.parametrize("policy", [b"other/", b"app/", b""])
def test_key_without_its_own_secret_policy_is_deleted(writer, db, policy):
    set_policy(db, policy, secret=True)
    assert writer.upload("1.21") == []
    assert db.get("app/pin") is None


PLACEHOLDER_FILES = [b"\n", b"{}\n", b"null", b"********\n", b"********\r\n"]
WINDOWS_MASKS = [b"\xef\xbb\xbf********\r\n", "********\r\n".encode("utf-16"), b"******** \r\n"]


@pytest.mark.parametrize("content", [*PLACEHOLDER_FILES, *WINDOWS_MASKS])
@pytest.mark.parametrize(
    ("name", "setting"), [("pin", ""), ("pin%exact", ""), ("pin", "exact: true")]
)
def test_placeholder_in_a_file_keeps_a_secret(writer, db, tmp_path, name, setting, content):
    set_policy(db, b"app/pin", secret=True)
    (tmp_path / ".kvstore.yaml").write_text(f"prefix: app/\n{setting}")
    (tmp_path / name).write_bytes(content)
    assert having("keeping the stored secret app/pin", writer.folder("1.21"))
    assert [item.text for item in db.items("app/")] == ["shop", "hunter2", "1.21"]


def test_mask_is_an_ordinary_value_without_a_secret_policy(writer, db, tmp_path):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = '"********"'
    writer.folder("********\n")
    assert [item.text for item in db.items("app/")] == ["shop", "hunter2", "********"]


@pytest.mark.parametrize("name", ["folder", "keys.yaml"])
def test_exported_masks_are_neither_applied_nor_pruned(shop, name):
    assert "1 secret value not exported" in shop.cli(f"export shop/ {name}")
    assert not any(b"hunter" in it.read_bytes() for it in Path().rglob("*") if it.is_file())
    assert shop.cli(f"apply -y --prune {name}").startswith("nothing to change\n")
    assert "not creating masked keys" in shop.cli(f"apply -y --prefix=copy/ {name}")
    assert shop.contents() == SHOP | {"copy/db/host": "db1"}


def test_difference_in_only_a_secret_is_none(writer, db, run, tmp_path):
    set_policy(db, b"app/pin", secret=True)
    (tmp_path / "app.yaml").write_text(writer.text("1.1"))
    code, output, _ = run("diff", "-w", "json", "--prefix=app/", str(tmp_path / "app.yaml"))
    assert code == 0
    assert json.loads(output)["kept_secrets"] == [{"key": "app/pin"}]

"""Every way of writing a document warns once about a lost secret."""

import json
import shlex
from collections.abc import Callable
from functools import partial
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.cli.keys.editor import Draft
from kvstore.client import Client
from kvstore.types import calls
from tests.kvstore.cli.support import set_policy
from tests.rules.callers import EDIT_DOCUMENTS

pytest_plugins = ["kvstore.testing.fixtures"]

SECRET = "this deletes the secret"
EMPTIED = "this empties the secret"


class Writer:
    """Sets ``app/version``, and deletes ``app/pin``. Each method returns the warnings.

    If ``pin`` is set, it is written to ``app/pin`` instead, as YAML.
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
        return Client.of(self.db.transport).call(calls.CONFIG_APPLY, request).warnings

    def python(self, version):
        return self.db.apply("app/", self.text(version), format="yaml").warnings

    def patch(self, version):
        patch = f'{{"version": {version}, "pin": {self.pin or "null"}}}'
        return self.db.apply("app/", patch, patch=True).warnings


WAYS: dict[str, Callable[..., list[str]]] = {
    "edit": Writer.editor,
    "edit: a rollout": partial(Writer.editor, options=("--rollout", "--steps=none")),
    "apply: a file": partial(Writer.file, command=("apply", "-y")),
    "apply: a folder": Writer.folder,
    "apply: its diff": partial(Writer.file, command=("diff",)),
    "rollout start": partial(Writer.file, command=("rollout", "--steps=none")),
    "PUT /v1/config": Writer.upload,
    "PUT /v1/config: a dry run": partial(Writer.upload, dry_run=True),
    "PUT /v1/config: a rollout": partial(
        Writer.upload, rollout=t.Rollout(steps=["none"], timeout_ms=60_000)
    ),
    "PUT /v1/config: the stored text": partial(Writer.upload, stored=True),
    "PUT /v1/config: from Python": Writer.python,
    "PATCH /v1/config": Writer.patch,
}


@pytest.fixture
def writer(run, db, tmp_path):
    return Writer(run, db, tmp_path)


def having(text, warnings):
    return [each for each in warnings if text in each]


def test_every_caller_has_a_way():
    callers = {*EDIT_DOCUMENTS.commands, *EDIT_DOCUMENTS.routes}
    assert {way.partition(":")[0] for way in WAYS} | {"put"} == callers


@pytest.mark.parametrize("way", WAYS)
def test_deleted_secret_gets_one_warning(writer, db, way):
    set_policy(db, b"app/pin", secret=True)

    warnings = WAYS[way](writer, "1.20")

    (secret,) = having(SECRET, warnings)
    assert "app/pin;" in secret
    assert not having("app/version:", warnings)
    assert not having("hunter2", warnings)


@pytest.mark.parametrize("way", WAYS)
def test_emptied_secret_gets_one_warning(writer, db, way):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = '""'

    warnings = WAYS[way](writer, "1.21")

    assert len(having(f"{EMPTIED} app/pin;", warnings)) == 1
    assert not having("hunter2", warnings)


@pytest.mark.parametrize("placeholder", ['""', "", "null", "~", "[]", "{}"])
def test_advised_command_restores_an_emptied_secret(writer, db, placeholder):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = placeholder
    (warning,) = having(EMPTIED, writer.upload("1.21"))
    assert db.get("app/pin").text != "hunter2"

    writer.command(*shlex.split(warning.rpartition(": kvstore ")[2]))

    assert db.get("app/pin").text == "hunter2"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("hunter2", "hunter3"),
        ("hunter2", "0"),
        ("hunter2", '"null"'),
        ("hunter2", '"********"'),
        ('""', '""'),
        ('""', "null"),
        ("null", '""'),
    ],
)
def test_secret_that_is_not_emptied_gets_no_warning(writer, db, old, new):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = old
    writer.upload("1.21")
    writer.pin = new
    assert not having("the secret", writer.upload("1.22"))


def test_placeholder_in_a_whole_file_keeps_the_secret_without_a_warning(writer, db):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = '""'
    assert writer.upload("1.21", whole=True) == []
    assert db.get("app/pin").text == "hunter2"


def test_emptied_and_deleted_secrets_share_a_warning(writer, db):
    set_policy(db, b"app/pin", secret=True)
    db.put("app/pin2", "hunter3")
    writer.pin = '""'
    (warning,) = writer.upload("1.21")
    assert warning.startswith(f"{EMPTIED} app/pin and deletes the secret app/pin2;")


@pytest.mark.parametrize("policy", [b"other/", b"app/", b""])
def test_key_without_its_own_secret_policy_is_emptied_without_a_warning(writer, db, policy):
    set_policy(db, policy, secret=True)
    writer.pin = '""'
    assert writer.upload("1.21") == []


@pytest.mark.parametrize("policy", [b"other/", b"app/", b""])
def test_key_without_its_own_secret_policy_is_deleted_without_a_warning(writer, db, policy):
    set_policy(db, policy, secret=True)
    assert writer.upload("1.21") == []
    assert db.get("app/pin") is None


@pytest.mark.parametrize("options", [{"keep": True}, {"whole": True}])
def test_kept_secret_gets_no_warning(writer, db, options):
    set_policy(db, b"app/pin", secret=True)
    assert writer.upload("1.21", **options) == []
    assert db.get("app/pin").text == "hunter2"


def test_mask_in_a_folder_keeps_the_secret_without_a_warning(writer, db, tmp_path):
    set_policy(db, b"app/pin", secret=True)
    (tmp_path / "pin").write_text("********\n")
    assert not having("warning", writer.folder("1.21"))
    assert db.get("app/pin").text == "hunter2"


@pytest.mark.parametrize("keeps_history", [False, True])
def test_advised_command_restores_the_secret_after_a_compaction(writer, db, run, keeps_history):
    options = ["--keep-history=5"] if keeps_history else []
    writer.command("policy", "set", "app/pin", "--secret", *options)
    db.put("app/pin2", "hunter3")

    def compact():
        db.put("other", "x")
        writer.command("compaction", str(db.get("other").revision))

    compact()
    (warning,) = having(SECRET, writer.upload("1.21"))
    assert "secrets app/pin, app/pin2;" in warning
    assert db.get("app/pin") is None
    if keeps_history:
        compact()

    assert run(*shlex.split(warning.rpartition(": kvstore ")[2]))[0] == 0
    assert db.get("app/pin").text == "hunter2"


def test_advised_command_works_where_rollouts_are_required(writer, db):
    set_policy(db, b"app/pin", secret=True)
    set_policy(db, b"app/", require_rollout=True)
    (warning,) = having(SECRET, writer.upload("1.21", dry_run=True))
    writer.command("del", "app/pin", "--emergency", "-m", "as the rollout would")

    writer.command(*shlex.split(warning.rpartition(": kvstore ")[2]))

    assert db.get("app/pin").text == "hunter2"


def test_blank_line_in_an_exact_file_empties_a_secret(writer, db, tmp_path):
    set_policy(db, b"app/pin", secret=True)
    (tmp_path / "pin%exact").write_text("\n")

    assert having(EMPTIED, writer.command("apply", "-y", "--prefix=app/", str(tmp_path)))


@pytest.mark.parametrize(
    ("syntax", "name", "document"),
    [
        ("properties", "db.pin", "db.pin=hunter2"),
        ("env", "DB_PIN", "DB_PIN=hunter2"),
        ("json", "db:pin", '{"db:pin": "hunter2"}'),
    ],
)
def test_secret_that_moves_out_of_its_policy_gets_a_warning(db, syntax, name, document):
    set_policy(db, b"app/db/pin", secret=True)
    db.put("app/db/pin", "hunter2")

    warnings = db.apply("app/", document, format=syntax).warnings

    assert having(f"app/{name}: this replaces a secret, but is not secret", warnings)

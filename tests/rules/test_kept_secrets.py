"""Every way of writing a document keeps a secret that it does not name, and lists it."""

import json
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


def notices_of(response):
    return [*response.warnings, *(key.decode() for key in response.kept_secrets)]


class Writer:
    """Sets ``app/version``, and omits ``app/pin``. Each method returns the notices.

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
        return notices_of(Client.of(self.db.transport).call(calls.CONFIG_APPLY, request))

    def python(self, version):
        return notices_of(self.db.apply("app/", self.text(version), format="yaml"))

    def patch(self, version):
        patch = f'{{"version": {version}, "pin": {self.pin or "null"}}}'
        return notices_of(self.db.apply("app/", patch, patch=True))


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
def test_placeholder_keeps_a_secret(writer, db, way):
    set_policy(db, b"app/pin", secret=True)
    writer.pin = '""'

    lines = WAYS[way](writer, "1.21")

    assert db.get("app/pin").text == "hunter2"
    assert not having("hunter2", lines)
    assert len(having("app/pin", lines)) == 1


@pytest.mark.parametrize("way", [way for way in WAYS if not way.startswith(("edit", "PATCH"))])
def test_absence_keeps_a_secret(writer, db, way):
    set_policy(db, b"app/pin", secret=True)
    assert len(having("app/pin", WAYS[way](writer, "1.21"))) == 1
    assert db.get("app/pin").text == "hunter2"


@pytest.mark.parametrize("policy", [b"other/", b"app/", b""])
def test_key_without_its_own_secret_policy_is_deleted(writer, db, policy):
    set_policy(db, policy, secret=True)
    assert writer.upload("1.21") == []
    assert db.get("app/pin") is None


@pytest.mark.parametrize("content", ["\n", "********\n", "{}\n", "null"])
@pytest.mark.parametrize("name", ["pin", "pin%exact"])
def test_placeholder_in_a_file_keeps_a_secret(writer, db, tmp_path, name, content):
    set_policy(db, b"app/pin", secret=True)
    (tmp_path / name).write_text(content)
    assert having("keeping the stored secret app/pin", writer.folder("1.21"))
    assert db.get("app/pin").text == "hunter2"


def test_difference_in_only_a_secret_is_none(writer, db, run, tmp_path):
    set_policy(db, b"app/pin", secret=True)
    (tmp_path / "app.yaml").write_text(writer.text("1.1"))
    code, output, _ = run("diff", "-w", "json", "--prefix=app/", str(tmp_path / "app.yaml"))
    assert code == 0
    assert json.loads(output)["kept_secrets"] == [{"key": "app/pin"}]

"""Document exports, and warnings about strings that look like other types."""

import pytest

from kvstore import types as t
from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.types import calls
from tests.kvstore.cli.support import set_policy
from tests.support.findings import texts

pytest_plugins = ["kvstore.testing.fixtures"]

SHOP = "debug: true\ndb:\n  host: db1\n"


@pytest.mark.parametrize(
    ("value", "warning"),
    [("false", ""), ("30", "a number"), ('"false"', ""), ("007", ""), ("off", "")],
)
def test_new_lookalike_warns_unless_it_is_quoted(run, db, tmp_path, value, warning):
    db.apply("app/", SHOP)
    exported = run("export", "app/", "-")[1].decode()
    (file := tmp_path / "a.yaml").write_text(exported.replace("keys:", f"keys:\n  new: {value}"))
    for command in (("apply", "-y", str(file)), ("put", "app/db/new", value)):
        code, _, errors = run(*command)
        assert code == 0
        assert f"looks like {warning}" in errors if warning else errors == ""
    assert run("put", "app/db/new", value)[2] == ""


def test_put_does_not_warn_if_the_type_is_clear_or_the_document_has_none(run, db):
    db.apply("app/", SHOP)
    db.apply("flat/", "A=1\nB=true", format="env")
    db.put("whole/", SHOP)
    set_policy(db, schema='{"properties": {"a": {"type": "boolean"}, "b": {"type": "string"}}}')
    for key in ("app/debug", "app/a", "app/b", "flat/C", "whole/debug", "plain/a", "top"):
        assert run("put", key, "false")[2] == "", key
    assert "looks like a number" in run("put", "whole/new", "30")[2]


@pytest.mark.parametrize(("hint", "count"), [("", 1), ("string", 0), ("boolean", 0), ("number", 1)])
def test_chosen_type_is_checked_instead(db, hint, count):
    db.apply("app/", SHOP)
    puts, hints = [t.PutRequest(b"app/new", b"false")], [t.KeyHint(b"app/new", hint)]
    request = t.CheckRequest(puts, hints=hints)
    assert len(texts(Client.of(db.transport).call(calls.CHECK, request))) == count


def test_flag_added_to_a_document_export_is_a_boolean(run, db, tmp_path):
    db.apply("app/", SHOP)
    set_policy(db, prefix=b"app/db/", secret=True)
    export = ("export", "--format=document", "app", str(file := tmp_path / "a.yaml"))
    assert "1 secret value not exported" in run(*export)[2]
    assert file.read_text() == SHOP.replace("db1", '"********"')
    file.write_text(file.read_text() + "maintenance: false\n")
    apply = ("apply", "-y", "--prune", "--prefix=app/", str(file))
    assert run(*apply)[0] == 0
    printed = run("export", "--format=document", "--reveal", "app/", "-")[1]
    assert printed.decode().partition("# stamp ")[0] == SHOP + "maintenance: false\n"
    db.put("app/debug", "false")
    assert "app/debug changed after" in run(*apply)[2]
    assert run(*export)[0] == 0


def test_document_export_replaces_another_file_only_on_request(run, db, tmp_path):
    db.apply("app/", SHOP)
    (file := tmp_path / "a.yaml").write_text("# Mine.\n")
    export = ("export", "--format=document", "app/", str(file))
    assert (run(*export)[0], run(*export, "-y", "--dry-run")[0]) == (2, 0)
    assert file.read_text() == "# Mine.\n"
    assert (run(*export, "-y")[0], file.read_text()) == (0, SHOP)
    assert run("export", "--format=files", "app/", "-")[0] == run(*export, "--exact")[0] == 2


def test_document_export_reports_what_would_not_read_back(run, db):
    db.put("app/debug", "false")
    db.put("whole/", "a: 1 # Why.\n")
    assert "app/debug: stored without a type" in run("export", "--format=document", "app/", "-")[2]
    assert run("export", "--format=document", "whole/", "-")[1] == b"a: 1 # Why.\n"
    db.put("whole/a", "2")
    assert "use --format yaml" in run("export", "--format=document", "whole/", "-")[2]


def test_uploaded_export_is_rejected_and_a_similar_file_warns_once(run, db):
    db.apply("app/", SHOP)
    exported = run("export", "app/", "-")[1]
    with pytest.raises(KvError, match="this is an export"):
        db.apply("app/", b"\xef\xbb\xbf" + exported.replace(b"\n", b"\r\n"))
    (warning,) = db.apply("cache/", {"prefix": "a/", "keys": {"user": "u"}}).warnings
    assert "looks like an export" in warning
    assert db.apply("cache/", {"prefix": "b/", "keys": {"user": "u"}}).warnings == []
    assert db.apply("other/", {"prefix": "a/", "keys": {"user": "u"}, "ttl": 1}).warnings == []

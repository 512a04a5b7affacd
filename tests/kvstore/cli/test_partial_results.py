"""Commands say when a result is partial."""

from kvstore.client import Client
from kvstore.tools.doctor import document_checks
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.cli.support import set_policy

pytest_plugins = ["kvstore.testing.fixtures"]


def test_lists_say_that_they_cover_only_permitted_keys(run, db, kvstore_server, monkeypatch):
    for line in (
        *("user add root:pw", "user grant-role root root", "user add ann:pw", "role add app"),
        *("role grant-permission app read app/ --prefix", "user grant-role ann app", "auth enable"),
    ):
        assert run(*line.split())[0] == 0
    with kvstore_server.connect(user="ann", password="pw") as ann:
        ask_in_memory(ann, monkeypatch)
        for line in (
            "tree",
            "search x",
            "policy list",
            "readers",
            "rollout status",
            "rollout list",
        ):
            assert "only the keys that" in run(*line.split())[2], line
            assert "only the keys that" not in run(*line.split(), "app/")[2], line


def test_search_with_matches_reports_that_it_skipped_secrets(run, db):
    set_policy(db, secret=True)
    db.put("app/url", "db1")
    db.put("other/url", "db1")
    assert run("search", "db1")[2].count("secret values were not searched") == 1


def test_doctor_names_the_files_beyond_its_limit(db, monkeypatch):
    monkeypatch.setattr(document_checks, "FOLDERS_MAX", 1)
    for count, key in enumerate(("a/key", "b/key")):
        db.put(key, "")
        skipped: list[str] = []
        list(document_checks.check_documents(Client.of(db.transport), skipped))
        assert len(skipped) == count

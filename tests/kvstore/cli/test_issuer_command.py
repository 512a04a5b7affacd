"""``kvstore issuer set`` changes only the settings that it is given."""

import json

import pytest

from kvstore.shared.issuers import jwks_fetch
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.member.rpc.credentials.support import key_set

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def issuer(run, db, monkeypatch, tmp_path):
    """Return a function that runs an ``issuer`` command, and returns its standard error."""

    async def fetch(_url):
        raise OSError("the provider is down")

    monkeypatch.setattr(jwks_fetch, "fetch_keys", fetch)
    ask_in_memory(db, monkeypatch)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "keys").write_text(key_set(0))
    (tmp_path / "secret").write_text("s3cret\r\n", encoding="utf-8-sig")

    def issuer(command, code=0):
        status, _, errors = run("issuer", *command.split())
        assert status == code, errors
        return errors

    return issuer


def test_omitted_settings_are_kept_until_they_are_unset(issuer, run):
    def stored():
        (record,) = json.loads(run("issuer", "get", "id", "-w", "json")[1])["issuers"]
        del record["revision"]
        return record

    assert "a new issuer needs" in issuer("set id --audience a", 2)
    issuer("set id --issuer https://id.test --keys-file keys --subject-claim email --client-id c")
    assert "cannot check the scopes" in issuer("set id --client-secret-file secret --scope groups")
    before = stored()
    assert (before["audiences"], before["subject_claim"]) == (["c"], "email")
    assert before["sign_in"] == {
        "client_id": "c",
        "client_secret": "********",
        "scopes": ["groups"],
    }
    issuer("set id --audience b")
    assert stored() == before | {"audiences": ["b"]}
    assert "the stored keys belong to" in issuer("set id --issuer https://other.test", 2)
    issuer("set id --unset client-secret --unset scope --unset subject-claim")
    assert stored()["sign_in"] == {"client_id": "c"}
    assert "subject_claim" not in stored()
    issuer("set id --unset client-id")
    assert "sign_in" not in stored()


@pytest.mark.parametrize(
    ("first", "second", "audiences"),
    [
        ("", "", ["new"]),
        ("--audience api", "", ["api"]),
        ("", "--audience new --audience old", ["new", "old"]),
    ],
)
def test_default_audience_follows_the_client(issuer, run, first, second, audiences):
    issuer(f"set id --issuer https://id.test --keys-file keys --client-id old {first}")
    issuer(f"set id --client-id new {second}")
    (record,) = json.loads(run("issuer", "get", "id", "-w", "json")[1])["issuers"]
    assert record["audiences"] == audiences


def test_mapping_on_a_branch_alone_is_rejected(issuer, run):
    run("role", "add", "web")
    issuer(
        "set ci --issuer https://token.actions.githubusercontent.com --audience a --keys-file keys"
    )
    assert not issuer("map ci --claim repository_id=456 --claim ref=main --role web")
    assert "any customer of" in issuer("map ci --claim ref=main --role web", 1)
    (stored,) = json.loads(run("issuer", "get", "ci", "-w", "json")[1])["issuers"]
    assert len(stored["mappings"]) == 1

"""``apply`` checks the resulting document, and ``put`` and ``doctor`` name an unreadable one."""

import pytest

from kvstore.client import Client
from kvstore.client.recipes.config_feed import ConfigView
from kvstore.tools.doctor import document_checks
from kvstore.tools.doctor.document_checks import check_documents
from kvstore.tools.programs.environment import flat_keys

pytest_plugins = ["kvstore.testing.fixtures"]

SHOP = "server: {port: 80, host: a}\nregions: [eu, us]\n'ids[0]': 1\n'ids[1]': 2\n"


@pytest.fixture
def apply(db, run, tmp_path):
    def apply(text, name="shop.yaml"):
        (tmp_path / name).write_text(text)
        return run("apply", "--yes", "--prefix=shop/", str(tmp_path / name))

    assert apply(SHOP)[0] == 0
    return apply


def test_apply_updates_other_spellings_and_rejects_repeats(apply, db):
    assert apply("server.port=81\nregions[1]=ap\nids=3\n", "shop.properties")[0] == 0
    expected = {"ids": "3", "regions": '["eu", "ap"]', "server/host": "a", "server/port": "81"}
    assert {item.key.removeprefix("shop/"): item.text for item in db.items("shop/")} == expected
    code, _, errors = apply("a.b: 1\na: {b: 2}\n")
    assert (code, "would be set twice" in errors) == (2, True)


@pytest.mark.usefixtures("apply")
def test_export_and_revert_restore_a_stored_repeat(db, run, tmp_path):
    db.put("shop/server.port", "80")
    revision, export = db.get("shop/server.port").revision, str(tmp_path / "export.yaml")
    assert run("export", "shop/", export)[0] == 0
    for restore in (("apply", export), ("revert", "--prefix", "shop/", f"--to={revision}")):
        db.delete("shop/server.port")
        assert run(*restore, "--yes")[0] == 0
        assert [item.text for item in db.items("shop/server")] == ["80", "a", "80"]


def test_apply_stores_no_mask(apply, db):
    code, _, errors = apply("server: {host: '********', pin: '********'}\n")
    assert (code, "not creating masked keys: shop/server/pin" in errors) == (0, True)
    assert [item.text for item in db.items("shop/server/")] == ["a", "80"]


@pytest.mark.parametrize("key", ["server.port", "server", "regions[0]", "server/port/http"])
@pytest.mark.usefixtures("apply")
def test_put_succeeds_with_a_warning_and_doctor_names_the_prefix(db, run, key):
    client = Client.of(db.transport)
    db.put("plain/a", "1")
    db.put("plain/a/b", "1")
    assert list(check_documents(client)) == []
    code, output, errors = run("put", f"shop/{key}", "81")
    assert (code, output) == (0, b"OK\n")
    assert errors.startswith(f"warning: shop/{key}: with this key, /v1/config cannot serve")
    (problem,) = check_documents(client)
    assert (problem.id, problem.advice[:5]) == ("unreadable-documents", "shop/")
    db.delete(f"shop/{key}")
    assert list(check_documents(client)) == []


@pytest.mark.parametrize("limit", ["KEYS_MAX", "SUSPECTS_MAX"])
@pytest.mark.usefixtures("apply")
def test_doctor_checks_a_bounded_number_of_keys(db, monkeypatch, limit):
    for key in ("a/b", "a/b/c", "shop/server.port"):
        db.put(key, "1")
    monkeypatch.setattr(document_checks, limit, 1)
    assert list(check_documents(Client.of(db.transport))) == []


def test_later_layer_overrides_a_variable_in_any_spelling():
    view = ConfigView(1, ({b"max-size": b"1", b"db/url": b"a"}, {b"max_size": b"2"}))
    assert flat_keys(view) == {b"db/url": b"a", b"max_size": b"2"}

"""``diff`` and ``apply`` with single configuration files, and the console's conversion."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from kvstore.client import Store
from kvstore.errors import KvError
from kvstore.member.console.convert import Converter

pytest_plugins = ["kvstore.testing.fixtures"]


def stored(db) -> dict[str, str]:
    return {item.key: item.text for item in db.items("")}


def test_nested_file_is_applied_and_pruned_under_its_prefix(run, db, tmp_path):
    file = tmp_path / "app.conf"
    file.write_text("'a.yaml' = '['\n[db]\nport = 1.10\n")
    for key in ("app/old", "apple"):
        db.put(key, "x")
    code, _, err = run("apply", "-y", "--prune", "--prefix=app", "--format=toml", str(file))
    assert (code, "warning: app/a.yaml is not valid YAML" in err) == (0, True)
    assert stored(db) == {"app/a.yaml": "[", "app/db/port": "1.10", "apple": "x"}


def test_consul_export_never_prunes_other_keys(run, db, tmp_path):
    file = tmp_path / "keys.json"
    file.write_text('[{"key": "port", "flags": 0, "value": "ODA4MA=="}]')
    db.put("other", "x")
    assert run("diff", str(file)) == (1, b"added port\n+8080\n", "")
    code, _, err = run("apply", "-y", "--prune", str(file))
    assert (code, "omit --prune" in err) == (2, True)
    assert run("apply", "-y", str(file))[::2] == (0, "")
    assert stored(db) == {"port": "8080", "other": "x"}


def test_folder_needs_no_settings_with_a_prefix(run, db, tmp_path):
    (tmp_path / "a.json").write_text('{"b": 1}\n')
    assert run("apply", "-y", "--prefix=app/", str(tmp_path))[0] == 0
    assert stored(db) == {"app/a.json": '{"b": 1}'}


async def test_console_uses_the_default_prefix_only_if_the_file_names_none():
    async def parse(body, name, **query):
        return json.loads((await Converter().parse(body, name, query)).body)

    assert await parse(b"prefix: a/\nkeys: {b: 1}", "a.yaml", default_prefix="b/") == {
        "prefix": "YS8=",
        "keys": [["Yg==", "MQ=="]],
        "exact": False,
    }
    parsed = await parse(b"b.json={", ".env", default_prefix="b/")
    assert parsed["prefix"] == "Yi8="
    assert "rename b.json; " in parsed["warnings"][0]
    with pytest.raises(KvError, match="does not name a prefix"):
        await parse(b"b=1", ".env")
    with pytest.raises(KvError, match="unknown format"):
        await parse(b"b=1", ".env", format="xml")


@pytest.mark.parametrize(
    ("name", "text", "exit_code"),
    [
        ("nginx.conf", "events {}\nhttp {}\n", 2),
        ("tags.yaml", "a: !secret b\nc: d\n", 2),
        ("app.toml", "[db]\nport = 1\n", 0),
        ("app.ini", "[db]\nport = 1\n", 0),
        ("app.yaml", "limit: 1e3\nport: 1\n", 0),
        ("%2Eenv.env", "port=1\nHOST=a\n", 0),
    ],
)
def test_file_that_cannot_be_written_back_leads_to_its_folder(
    run: Callable[..., tuple[int, bytes, str]],
    db: Store,
    tmp_path: Path,
    name: str,
    text: str,
    exit_code: int,
) -> None:
    (tmp_path / name).write_text(text)
    code, _, err = run("apply", "-y", "--prefix=file/", str(tmp_path / name))
    assert code == exit_code
    assert "'kvstore apply FOLDER' with 'kvstore run --dir'" in err
    assert run("apply", "-y", "--prefix=folder/", str(tmp_path))[0] == 0
    assert stored(db)["folder/" + name.replace("%2E", ".")] == text


def test_file_with_only_comments_empties_its_layer(run, db, tmp_path):
    (file := tmp_path / "app.yaml").write_text("# port: 80\n")
    db.put("old/port", "80")
    for prefix in ("old/", "new/"):
        assert run("apply", "-y", "--prune", f"--prefix={prefix}", str(file))[0] == 0
    assert stored(db) == {"new/": "", "old/": ""}

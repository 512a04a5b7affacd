"""A file reads back from the merged document as a standard parser reads it."""

import io
import json
import threading
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import dotenv
import javaproperties
import msgspec
import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.client import Store, op
from kvstore.client.lowlevel import run as finish
from kvstore.client.settings.config_feed import BaseConfigFeed, ConfigView
from kvstore.client.settings.model import Model
from kvstore.documents.hints import Hint
from kvstore.documents.parsing.reader import read_file
from kvstore.documents.parsing.syntax import syntax_warnings
from kvstore.documents.type_markers import RETYPED_MAX, markers_for
from kvstore.errors import ConfigError, KvError
from kvstore.rollouts.api import RolloutApi
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.programs.environment import flat_keys, variables_of
from kvstore.tools.programs.feed import merged_keys
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.cli.support import set_policy
from tests.support.documents import (
    as_bytes,
    built,
    check_flat,
    numbers,
    sourced,
    strings,
)

pytest_plugins = ["kvstore.testing.fixtures"]

SHOP = 'db: {port: 5432, pin: "007"}\nregions: [eu, us]\ndebug: false\nproxy: null\n'
names = st.sampled_from(["a", "b", "no", "Text.Json", "c.yaml", "d-e"])


def documents_of(scalars):
    values = st.recursive(
        scalars,
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(names, inner, max_size=3),
        max_leaves=6,
    )
    return st.dictionaries(names, values, min_size=1, max_size=4)


def toml_of(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f'"{name}" = {toml_of(each)}' for name, each in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(toml_of, value))}]"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def leaves(value: Any, path: str = "", *, in_lists: bool):
    if isinstance(value, dict):
        for name, each in value.items():
            yield from leaves(each, f"{path}.{name}" if path else name, in_lists=in_lists)
    elif isinstance(value, list) and in_lists:
        for index, each in enumerate(value):
            yield from leaves(each, f"{path}[{index}]", in_lists=in_lists)
        yield from [] if value else [(path, "")]
    else:
        yield path, value


def layer_of(name: str, text: str) -> dict[str, str]:
    """Return a file's keys with type markers, as state format 6 stores them."""
    document = read_file(text.encode(), name, prefix=b"app/").document
    markers = markers_for({key: Hint.decode(hint) for key, hint in document.hints.items()})
    values = {**document.values, **dict.fromkeys(markers, b"")}
    return {key.decode(): value.decode() for key, value in values.items()}


def view_of(*layers: dict[str, str]) -> ConfigView:
    return ConfigView(1, tuple(map(as_bytes, layers)))


def canonical(document: Any) -> str:
    """Distinguish 1 from 1.0 and true, which Python's equality does not."""
    return json.dumps(document, sort_keys=True)


SCALARS = st.booleans() | st.integers() | numbers | strings
FILES: dict[str, Any] = {
    "json": (documents_of(SCALARS | st.none()).map(json.dumps), json.loads),
    # PyYAML leaves strings such as 1e3 unquoted, which are numbers in YAML 1.2.
    "yaml": (
        documents_of(SCALARS | st.none()).map(lambda each: yaml.safe_dump(each, default_style='"')),
        yaml.safe_load,
    ),
    "toml": (
        documents_of(SCALARS).map(
            lambda each: "".join(f'"{name}" = {toml_of(value)}\n' for name, value in each.items())
        ),
        tomllib.loads,
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("suffix", FILES)
@settings(max_examples=25)
@given(data=st.data())
def test_each_input_format_reaches_each_output_format(suffix, data):
    sources, parse = FILES[suffix]
    text = data.draw(sources)
    expected, layers = parse(text), {"app/": layer_of(f"app.{suffix}", text)}
    assert canonical(json.loads(built(layers, {}, "json"))) == canonical(expected)
    assert canonical(yaml.safe_load(built(layers, {}, "yaml"))) == canonical(expected)
    properties = javaproperties.loads(built(layers, {}, "properties").decode())
    check_flat(properties, dict(leaves(expected, in_lists=True)))
    variables = {
        name.upper().replace(".", "_").replace("-", "_"): value
        for name, value in leaves(expected, in_lists=False)
    }
    check_variables(layers, variables)


def check_variables(layers: dict[str, dict[str, str]], variables: dict[str, Any]) -> None:
    check_flat(sourced(built(layers, {}, "env")), variables)
    try:
        stream = io.StringIO(built(layers, {}, "dotenv").decode())
    except ValueError as error:
        assert "dotenv parsers" in str(error)  # noqa: PT017 # most documents have no error
    else:
        parsed: Any = dotenv.dotenv_values(stream=stream, interpolate=False)
        check_flat(parsed, variables)


@settings(max_examples=15)
@given(st.dictionaries(st.sampled_from(["A", "B_C"]), strings, min_size=1))
@example({"A": "one line\n"})
def test_flat_files_reach_each_output_format(values):
    env = "".join(f'{name}="{escaped(value)}"\n' for name, value in values.items())
    for name, text in (("a.properties", javaproperties.dumps(values)), ("a.env", env)):
        layers = {"app/": layer_of(name, text)}
        assert json.loads(built(layers, {})) == yaml.safe_load(built(layers, {}, "yaml")) == values
        assert javaproperties.loads(built(layers, {}, "properties").decode()) == values
        check_variables(layers, values)


def escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\r", "\\r")


def stored(db, prefix="app/") -> dict[str, str]:
    return {item.key.removeprefix(prefix): item.text for item in db.items(prefix)}


def document(db, prefix="app/", schemas=None) -> Any:
    hints = read_listing(db, prefix.encode()).hints
    relative = {key[len(prefix) :]: hint for key, hint in hints.items()}
    return json.loads(built({prefix: stored(db, prefix)}, schemas or {}, hints=relative))


@pytest.fixture
def apply(run, db, tmp_path):
    def apply(text: str, *options: str) -> str:
        (tmp_path / "app.yaml").write_text(text)
        code, out, err = run("apply", "-y", "--prefix=app/", *options, str(tmp_path / "app.yaml"))
        assert (code, ".types" in out.decode() + err) == (0, False), err
        return out.decode()

    return apply


def test_types_survive_an_export_and_a_revert(run, db, apply, tmp_path):
    set_policy(db, secret=True, prefix=b"app/")
    assert "5 added, revision" in apply(SHOP)
    revision = db.get("app/debug").revision
    assert document(db) == yaml.safe_load(SHOP)
    assert document(db, "app/db/") == {"port": 5432, "pin": "007"}
    run("export", "--reveal", "app/", str(tmp_path / "out"))
    assert not list(tmp_path.rglob("*types*"))
    assert run("apply", "-y", "--prefix=copy/", str(tmp_path / "out"))[0] == 0
    assert document(db, "copy/") == yaml.safe_load(SHOP)
    apply("debug: 'false'\n", "--prune")
    assert stored(db) == {"debug": "false"}
    assert run("revert", "--prefix=app/", f"--to={revision}")[0] == 0
    assert document(db) == yaml.safe_load(SHOP)


def test_change_of_only_a_type_is_planned(db, apply):
    apply(SHOP)
    assert apply(SHOP) == "nothing to change\n"
    assert apply("debug: 'false'\n").startswith("retyped app/debug: string\n1 retyped, ")
    assert document(db) == yaml.safe_load(SHOP) | {"debug": "false"}


@pytest.mark.parametrize(
    ("key", "text", "expected"),
    [
        *(("port", "81\n", 81), ("port", "007", "007"), ("port", "true", "true"), ("port", "", "")),
        *(("list", "[1]", [1]), ("list", "[a", "[a"), ("list", "1", "1"), ("none", "a", "a")),
    ],
)
def test_put_keeps_a_type_only_if_its_text_fits(key, text, expected):
    layer = layer_of("a.yaml", "port: 80\nlist: []\nnone:\n") | {key: text}
    assert json.loads(built({"app/": layer}, {}))[key] == expected


def test_schema_wins_and_does_not_see_markers(db, apply):
    properties = {"port": {"type": "string"}, "pin": {"type": "integer"}, "other": {}}
    schema = {"properties": properties, "additionalProperties": False, "maxProperties": 3}
    set_policy(db, schema=json.dumps(schema))
    apply("port: 80\npin: '7'\nother: '1'\n")
    assert document(db, schemas={"app/": schema}) == {"port": "80", "pin": 7, "other": "1"}
    with pytest.raises(KvError):
        db.put("app/.types/port=number/", "not a marker")


def test_file_decides_where_a_schema_or_model_allows_several_types():
    class Shop(msgspec.Struct):
        pin: int | str
        port: int | str
        extra: dict[str, Any]

    text = "pin: '007'\nport: 80\nextra: {a: '1', b: '[1]', c: [1], d: 'e: f'}\n"
    layer, model = layer_of("a.yaml", text), Model(Shop)
    assert json.loads(model.encode(view_of(layer), [b"app/"])) == yaml.safe_load(text)
    body = built({"app/": layer}, {"app/": msgspec.json.schema(Shop)})
    assert json.loads(body) == yaml.safe_load(text)


def test_property_with_the_name_of_a_file_stays_text():
    layers = {"app/": layer_of("a.properties", 'a.json={"b": 1}\nc.yml=010\n')}
    assert json.loads(built(layers, {})) == {"a.json": '{"b": 1}', "c.yml": "010"}


def store_untyped(db, text: str) -> None:
    """Store a file as version 0.3.0 does."""
    for key, value in read_file(text.encode(), "a.yaml", prefix=b"app/").document.values.items():
        db.put(b"app/" + key, value)


def store_marked(db, text: str) -> None:
    """Replace the keys with a file's values and type markers, in one revision."""
    layer = layer_of("a.yaml", text)
    old = stored(db)
    puts = [op.put(f"app/{key}", value) for key, value in layer.items() if old.get(key) != value]
    db.txn(
        then=[*puts, *(op.delete(f"app/{key}") for key in old.keys() - layer.keys())], force=True
    )


def numbered(count: int, value: object) -> str:
    return "".join(f"k{number}: {value}\n" for number in range(count))


@pytest.mark.parametrize(
    ("addition", "options"), [("", []), ("", ["--force"]), ("name: shop\n", [])]
)
def test_missing_types_are_recorded_even_without_a_change(db, apply, addition, options):
    store_untyped(db, SHOP)
    # The quoted pin already reads as the file specifies.
    assert f"{5 if options else 4} retyped" in apply(SHOP + addition, *options)
    assert document(db) == yaml.safe_load(SHOP + addition)


@pytest.mark.long
def test_large_untyped_file_gets_all_its_types(db, apply):
    store_untyped(db, text := numbered(RETYPED_MAX + 1, 1))
    assert f"1 added, {RETYPED_MAX + 1} retyped" in apply(text + "port: 80\n")
    assert (document(db)["port"], document(db)["k0"]) == (80, 1)


def test_markers_do_not_count_toward_the_operation_limit(run, db):
    store_marked(db, numbered(128, 1))
    store_marked(db, numbered(128, "true"))
    (revision,) = {item.revision for item in db.items("app/")}
    assert run("revert", str(revision))[1].endswith(b"128 changed, revision %d\n" % (revision + 1))
    assert document(db) == yaml.safe_load(numbered(128, 1))
    markers = [op.put(f"b/.types/{n}=null/", "") for n in range(2 * 128 + RETYPED_MAX + 1)]
    assert db.txn(then=markers[1:])
    for operations in (markers, [markers[0], *(op.put(f"b/{n}", "") for n in range(129))]):
        with pytest.raises(KvError, match="too many operations"):
            db.txn(then=operations, force=True)


@pytest.mark.long
def test_only_canaries_see_the_types_of_a_full_rollout(run, db, tmp_path):
    store_marked(db, numbered(128, 1))
    (file := tmp_path / "app.yaml").write_text(numbered(128, "'1'"))
    feed, seen = BaseConfigFeed(db.transport, ["app/"], instance="a"), []
    finish(feed.open())

    def follow():
        while view := finish(feed.next()):
            if view.rollout:
                layer = {key.decode(): value.decode() for key, value in view.layers[0].items()}
                seen.append((json.loads(built({"app/": layer}, {}))["k0"], document(db)["k0"]))
            finish(feed.applied(view))

    (thread := threading.Thread(target=follow)).start()
    try:
        api = RolloutApi(db.transport)
        while not any(each.revision for each in finish(api.status(b"")).instances):
            finish(db.transport.pause(0.005))
        assert run("rollout", "--prefix=app/", "--steps=100%", "--bake=0", str(file))[0] == 0
    finally:
        finish(feed.close())
        thread.join()
    assert (seen[0], document(db)["k0"]) == (("1", 1), "1")
    listed = run("rollout", "list")[1].decode()
    assert ("new type of app/k0: string" in listed, ".types" in listed) == (True, False)


def test_marker_of_a_deleted_key_is_no_difference(run, db, apply, tmp_path):
    store_marked(db, SHOP)
    db.delete("app/debug")
    run("export", "app/", folder := str(tmp_path / "out"))
    assert run("diff", folder)[:2] == (0, b"")
    apply("name: shop\n", "--prune")
    assert stored(db) == {"name": "shop"}


def test_prune_keeps_the_type_of_a_skipped_key(run, db, tmp_path):
    store_marked(db, "a: 1\nb: 2\n.c: 3\n")
    run("export", "app/", str(folder := tmp_path / "out"))
    (folder / "b").unlink()
    (folder / "%2Ec").rename(folder / ".c")
    assert run("apply", "-y", "--prune", str(folder))[1].endswith(b"1 deleted, revision 3\n")
    assert stored(db) == layer_of("a.yaml", "a: 1\n.c: 3\n")


def test_plan_does_not_call_an_unquoted_string_a_boolean(run, apply, tmp_path):
    apply("flag: 'no'\nreal: 'true'\n")
    (path := tmp_path / "new.yaml").write_text("flag: no\nreal: true\n")
    output = run("diff", str(path), "--prefix", "app/")[1]
    assert b"retyped app/flag: unquoted in YAML\nretyped app/real: boolean\n" in output


def test_export_does_not_undo_a_later_change_of_type(run, apply, tmp_path):
    apply("port: 80\n")
    run("export", "app/", folder := str(tmp_path / "out"))
    apply("port: '80'\n")
    code, _, errors = run("apply", "-y", folder)
    assert (code, "app/port was retyped after the export" in errors) == (1, True)
    changes = json.loads(run("diff", "-w", "json", folder)[1])["changes"]
    assert changes == [{"change": "retyped", "key": "app/port", "type": "number"}]


@pytest.mark.parametrize("location", ["out", "out.yaml"])
def test_order_and_slashes_survive_an_export(run, db, apply, tmp_path, location):
    apply(text := "z: {/api/: '', x.io/y: 1}\na: [1]\n")
    run("export", "app/", path := str(tmp_path / location))
    assert run("diff", path)[:2] == (0, b"")
    run("apply", "-y", "--prefix=copy/", path)
    assert json.dumps(document(db, "copy/")) == json.dumps(yaml.safe_load(text))
    assert apply("a: [1]\nz: {/api/: '', x.io/y: 1}\n").startswith("moved app/a\n1 moved")


def test_change_keeps_the_markers_of_other_keys(db, apply):
    store_marked(db, SHOP)
    assert "1 changed, revision" in apply(text := SHOP.replace("5432", "1"))
    assert document(db) == yaml.safe_load(text)
    assert [db.get("app/debug").version, db.get("app/db/.types/port=number/")] == [1, None]


@pytest.mark.parametrize("addition", ["", "name: shop\n"])
def test_force_replaces_markers_in_one_revision(run, db, apply, tmp_path, addition):
    store_marked(db, SHOP)
    run("export", "app/", folder := str(tmp_path / "out"))
    assert apply(SHOP) == "nothing to change\n"
    apply(SHOP + addition, "--force")
    assert len({item.revision for item in db.items("app/")}) == 1
    assert json.dumps(document(db)) == json.dumps(yaml.safe_load(SHOP + addition))
    run("apply", "-y", "--prefix=copy/", folder)
    assert document(db, "copy/") == yaml.safe_load(SHOP)
    assert not any(".types" in key for key in stored(db, ""))


def test_no_types_removes_types_and_writes_none(db, apply):
    apply("a: 1\n")
    apply("a: 1\n", "--no-types")
    assert stored(db) == document(db) == {"a": "1"}
    apply("a: 1\nb: true\n", "--no-types")
    assert stored(db) == document(db) == {"a": "1", "b": "true"}


def test_forbidden_types_are_skipped_with_a_warning(run, db, kvstore_server, tmp_path, monkeypatch):
    store_untyped(db, "image: v1\nreplicas: 3\n")
    for command in (
        *("user add root:pw", "role add root", "user grant-role root root", "role add ci"),
        *(
            "role grant-permission ci read --prefix app/",
            "role grant-permission ci write app/image",
        ),
        *("user add ci:pw", "user grant-role ci ci", "auth enable"),
    ):
        run(*command.split())
    (file := tmp_path / "a.yaml").write_text("image: v2\nreplicas: 3\n")
    with kvstore_server.connect(user="ci", password="pw") as pipeline:
        ask_in_memory(pipeline, monkeypatch)
        code, _, errors = run("apply", "-y", "--prefix=app/", str(file))
        assert (code, "needs write permission" in errors) == (0, True)
        assert stored(pipeline) == {"image": "v2", "replicas": "3"}


def test_python_client_stores_and_patches_a_document(db):
    first = db.apply("app/", SHOP, message="import")
    (change,) = db.apply("app/", {"db": {"port": 1}}, patch=True, if_match=first.etag).changes
    assert (change.key, change.type) == (b"app/db/port", "number")
    with pytest.raises(KvError, match="precondition failed"):
        db.apply("app/", SHOP, if_match=first.etag)
    assert db.history("app/debug")[0].message == "import"


@pytest.mark.parametrize("sources", [("db: {pool: 5}", "db: 5"), ("db: 5", "db: {pool: 5}")])
def test_change_of_shape_without_pruning_is_reported(run, apply, tmp_path, sources):
    apply(sources[0])
    (file := tmp_path / "b.yaml").write_text(sources[1])
    command, warning = ("apply", "--dry-run", "--prefix=app/", str(file)), "app/db/pool is below"
    assert (warning in run(*command)[2], warning in run(*command, "--prune")[2]) == (True, False)


def test_history_and_tree_put_values_first(run, db):
    store_marked(db, "a: 1\nb: 2\n")
    store_marked(db, "a: 'x'\nb: true\n")
    store_marked(db, "a: 'x'\nb: 'true'\n")
    lines = run("history", "--prefix", "app/", "--limit=4", "-w", "json")[1].splitlines()
    keys = [json.loads(line)["key"] for line in lines]
    assert sorted(keys[:2]) == ["app/a", "app/b"]
    assert sorted(keys[2:]) == ["app/.types/b=boolean/", "app/.types/b=string/"]
    assert b"=string" not in run("tree", "app/")[1]


def test_file_with_a_slash_in_a_name_can_be_stored_whole():
    text = '{"dependencies": {"@types/node": "1"}, "private": true}'
    assert json.loads(built({"app/": {"": text}}, {})) == json.loads(text)


def test_programs_do_not_see_markers():
    keys = merged_keys(view_of(layer_of("a.yaml", SHOP)))
    assert list(keys) == [b"db/pin", b"db/port", b"debug", b"proxy", b"regions"]


def test_properties_and_yaml_layers_override_each_other():
    nested = layer_of("a.yaml", "server: {port: 80}\nzones: [eu, us]\nver: 1.5\nproxy: ~\n")
    text = "server.port=81\nserver.name=n\nzones[0].id=ap\nzones[0].tags[0]=x\nver=1.10\n"
    flat = layer_of("a.properties", text)
    layers = {"base/": nested, "app/": flat}
    properties = javaproperties.loads(built(layers, {}, "properties").decode())
    assert properties == javaproperties.loads(text) | {"proxy": ""}
    zones = [{"id": "ap", "tags": ["x"]}]
    expected = {"server": {"port": 81, "name": "n"}, "zones": zones, "ver": 1.1, "proxy": None}
    assert json.loads(built(layers, {})) == expected
    expected |= {"server": {"port": 80, "name": "n"}, "zones": ["eu", "us"], "ver": 1.5}
    assert json.loads(built({"base/": flat, "app/": nested}, {})) == expected
    variables, shell = (
        variables_of(flat_keys(view_of(nested, flat))),
        sourced(built(layers, {}, "env")),
    )
    assert json.loads(variables.pop("ZONES")) == json.loads(shell.pop("ZONES")) == zones
    assert (
        variables == shell == {"PROXY": "", "SERVER_NAME": "n", "SERVER_PORT": "81", "VER": "1.10"}
    )
    lists = {
        "base/": layer_of("a.properties", "a[0]=1\na[1]=2"),
        "app/": layer_of("b.properties", "a[0]=3"),
    }
    assert built(lists, {}, "properties") == b"a[0]=3\n"
    plain = {"base/": {"a/b": "1"}, "app/": {"a.b": "2"}}
    assert built(plain, {}, "env") == b"A_B='2'\n"
    assert json.loads(built(plain, {})) == {"a": {"b": "2"}}


@pytest.mark.parametrize(
    ("name", "text", "warning"),
    [
        ("a.json", '{"": 1}', "a top-level value with an empty name"),
        ("a.yaml", "a: 1e3\nb: 0o17\nc: 1.0e+3\nd: 0x1F", "a, b: 1e3"),
        ("a.yaml", "a: !!binary /w==", "a: a document cannot hold binary"),
        ("a.json", '{"a": 1e999}', "a: too large"),
        ("a.yaml", "a: {404: x, '405': x}\non: x\nb: [{1: x}]", "on, b, a/404: names"),
        ("a.toml", "a = 2026-01-01", "a: dates"),
    ],
)
def test_whatever_does_not_read_back_is_reported(name, text, warning):
    (actual,) = read_file(text.encode(), name, prefix=b"app/").warnings
    assert actual.startswith(warning)


def test_nested_empty_names_read_back_with_type_markers():
    text = '{"": {"a": 1}, "b": {"": ""}, "c": {"": {"d": 2}}}'
    assert json.loads(built({"app/": layer_of("a.json", text)}, {})) == json.loads(text)


def test_spring_documents_are_not_merged():
    with pytest.raises(ConfigError, match="line 2: multiple documents"):
        layer_of("a.properties", "a=1\n#---\nb=2\n")
    assert layer_of("a.properties", "#---\na=1\n#-----\nb=2\n#---\n") == {"a": "1", "b": "2"}


def test_logger_name_is_not_a_json_file():
    values = {b"level/System.Text.Json": b"Warning", b"limits.json": b"Warning"}
    assert [each.split()[0] for each in syntax_warnings(values)] == ["limits.json"]


def test_hotfixed_key_in_another_position_is_reported(
    run: Callable[..., tuple[int, bytes, str]], db: Store, apply: Callable[..., str], tmp_path: Path
) -> None:
    def warnings_of(*command: str) -> str:
        code, _, errors = run(*command, "--prefix=app/", str(tmp_path / "app.yaml"))
        assert code == 0, errors
        return errors

    apply("rules: {default: anyone}\n")
    db.put("app/rules/admin", "staff")
    before = list(db.items("app/"))
    apply("rules: {default: anyone, admin: staff}\n")
    assert "order" not in warnings_of("diff")
    apply(text := "rules: {admin: staff, default: anyone}\n")
    for errors in (warnings_of("diff"), warnings_of("apply", "-y")):
        assert "app/rules/admin comes after app/rules/default" in errors
        assert "kvstore apply --force" in errors
    assert list(db.items("app/")) == before
    apply(text, "--force")
    assert list(document(db)["rules"]) == ["admin", "default"]
    assert db.get("app/rules/default") == before[1]
    assert "order" not in warnings_of("diff")

"""Every way of editing leaves the other properties with their value, type, author and revision."""

import itertools
import json
from collections.abc import Callable
from functools import partial
from unittest import mock

import pytest
import yaml
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.cli.keys.editor import Draft
from kvstore.client import Client
from kvstore.types import calls
from tests.kvstore.cli.support import set_policy
from tests.rules.callers import EDIT_DOCUMENTS
from tests.support.write_plans import Prefix

pytest_plugins = ["kvstore.testing.fixtures"]

NAMES = st.sampled_from(["z", "db/port", "a", "db/host", "password", "log.level", "m"])
VALUES = st.sampled_from([1, 2.5, True, None, "text", "007", [1, "a"]])
STRINGS = st.sampled_from(["81", "81\n", "True", "text", "", "[eu, us]", '{"k": 1}', "a\nb\n"])
WRITES = st.tuples(st.sampled_from(["base", "patch", "file"]), NAMES, VALUES) | st.tuples(
    st.sampled_from(["put", "properties"]), NAMES, STRINGS
)
SERIALS = itertools.count()
NULL_TAG = "tag:yaml.org,2002:null"


class Null(str):
    """A null with its spelling, because ``db:`` and ``db: null`` differ in meaning."""

    __slots__ = ()


class NullLoader(yaml.SafeLoader):
    pass


class NullDumper(yaml.SafeDumper):
    pass


NullLoader.add_constructor(NULL_TAG, lambda _, node: Null(node.value))
NullDumper.add_representer(Null, lambda dumper, null: dumper.represent_scalar(NULL_TAG, str(null)))


def with_value(document, name, value, position=0):
    """Set a property, or insert it at a position. ``...`` deletes it."""
    head, _, rest = name.partition("/")
    new = with_value(document.get(head, {}), rest, value, position) or ... if rest else value
    items = list(document.items())
    if head not in document:
        items.insert(position, (head, new))
    return {key: each for key, each in (dict(items) | {head: new}).items() if each is not ...}


class Layers:
    """A base layer and an editable one, with a method for each way of editing."""

    def __init__(self, run, db, tmp_path):
        serial = next(SERIALS)
        self.run, self.db, self.client = run, db, Client.of(db.transport)
        self.base, self.prefix = f"{serial}/base/", f"{serial}/app/"
        self.path = tmp_path / str(serial)

    def command(self, *arguments):
        code, output, errors = self.run(*arguments)
        assert code == 0, errors
        return output

    def write(self, method, name, value):
        document = with_value({}, name, value)
        if method == "put":
            self.db.put(self.prefix + name, value, message="earlier", force=True)
        elif method == "properties":
            self.send(f"log.level={value.splitlines()[0] if value else ''}", method, keep=True)
        elif method == "file":
            self.send(json.dumps(document), "json", keep=True)
        else:
            self.db.apply(self.base if method == "base" else self.prefix, document, patch=True)

    def send(self, text, name, **options):
        request = t.ConfigApplyRequest(self.prefix.encode(), text.encode(), name, **options)
        self.client.call(calls.CONFIG_APPLY, request)

    def properties(self):
        request = t.ConfigExplainRequest([self.base.encode(), self.prefix.encode()], reveal=True)
        response = self.client.call(calls.CONFIG_EXPLAIN, request)
        return {"/".join(each.path): each.origin for each in response.properties}

    def edited_text(self, edit, *options):
        text = self.command("export", "--format=document", *options, self.prefix, "-")
        document = with_value(yaml.load(text, NullLoader), *edit)  # a safe loader
        return yaml.dump(document, Dumper=NullDumper, sort_keys=False)

    def put(self, edit):
        key = self.prefix + edit[0]
        self.command(*(("del", key) if edit[1] is ... else ("put", "--force", key, edit[1])))

    def editor(self, edit):
        text = self.edited_text(edit).encode()
        with mock.patch.object(Draft, "edit", lambda draft: draft.write(text) or 10):
            self.command("edit", "--prefix", self.prefix)

    def file(self, edit, command=("apply", "-y"), *, is_export=False):
        if is_export:
            self.command("export", "--format=document", self.prefix, str(self.path))
        self.path.write_text(self.edited_text(edit))
        pruning = ["--prune"] if is_export or edit[1] is ... else []
        self.command(*command, *pruning, f"--prefix={self.prefix}", str(self.path))

    def folder(self, edit):
        self.command("export", self.prefix, str(self.path))
        file = self.path / edit[0]
        file.parent.mkdir(exist_ok=True)
        file.write_text(str(edit[1]))
        if edit[1] is ...:
            file.unlink()
        self.command("apply", "-y", "--prune", str(self.path))

    def upload(self, edit, *, stored):
        text = self.edited_text(edit, *([] if stored else ["--reveal"]))
        self.send(text, "yaml", stored=stored)

    def patch(self, edit):
        value = None if edit[1] is ... else edit[1]
        self.db.apply(self.prefix, with_value({}, edit[0], value), patch=True)


WAYS: dict[str, Callable[..., None]] = {
    "put": Layers.put,
    "edit": Layers.editor,
    "apply: a file": Layers.file,
    "apply: an exported file": partial(Layers.file, is_export=True),
    "apply: an exported folder": Layers.folder,
    "rollout start": partial(Layers.file, command=("rollout", "--steps=none")),
    "PUT /v1/config: a file": partial(Layers.upload, stored=False),
    "PUT /v1/config: the stored text": partial(Layers.upload, stored=True),
    "PATCH /v1/config": Layers.patch,
}


def test_every_caller_has_a_way():
    callers = {*EDIT_DOCUMENTS.commands, *EDIT_DOCUMENTS.routes}
    assert {way.partition(":")[0] for way in WAYS} == callers


@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
@settings(max_examples=25, suppress_health_check=list(HealthCheck))
@given(
    writes=st.lists(WRITES, min_size=3, max_size=10),
    edit=st.tuples(NAMES, st.sampled_from(["edited", ...]), st.integers(0, 6)),
)
@example(
    writes=[("base", "z", 1), ("put", "z", "81"), ("put", "password", "x")], edit=("a", "edited", 6)
)
@example(
    writes=[("file", "db/port", None), ("put", "db/port", ""), ("file", "m", None)],
    edit=("z", "edited", 0),
)
@example(
    writes=[("file", "db/port", 1), ("file", "a", 1), ("file", "db/host", 1)],
    edit=("db/port", ..., 0),
)
@example(
    writes=[
        ("file", "z", [1]),
        ("put", "z", '{"k": 1}'),
        ("file", "m", True),
        ("put", "m", "True"),
    ],
    edit=("a", "edited", 0),
)
def test_edit_changes_only_what_it_names(run, db, tmp_path, way, writes, edit):
    layers, name = Layers(run, db, tmp_path), edit[0]
    layers.write("put", "db/name", "shop")
    for write in writes:
        layers.write(*write)
    set_policy(db, prefix=f"{layers.prefix}password".encode(), secret=True)

    def others():
        properties = layers.properties().items()
        return {
            path: origin
            for path, origin in properties
            if not origin.key.endswith(f"/{name}".encode())
        }

    before = others()
    WAYS[way](layers, edit)
    assert others() == before
    item = db.get(layers.prefix + name)
    assert (item.text if item else ...) == edit[1]


@pytest.mark.parametrize("way", [way for way in WAYS if way != "put" and "folder" not in way])
def test_another_type_names_its_key(run, db, tmp_path, way):
    layers = Layers(run, db, tmp_path)
    db.apply(layers.prefix, {"port": "81"})
    layers.write("put", "other", "82")
    WAYS[way](layers, ("port", 81))
    assert layers.properties()["port"].type == "number"
    assert db.get(layers.prefix + "other").version == 1


def test_unquoting_in_an_export_or_force_gives_a_plain_key_a_type(run, db, tmp_path):
    layers = Layers(run, db, tmp_path)
    for write in (("base", "a", 1), ("put", "a", "2"), ("put", "b", "3")):
        layers.write(*write)
    layers.file(("b", 3), is_export=True)
    assert [each.type for each in layers.properties().values()] == ["number", "number"]
    layers.file(("b", 3), ("apply", "-y", "--force"))
    assert [each.type for each in layers.properties().values()] == ["string", "number"]


def test_exhausted_ranks_rewrite_no_other_key():
    prefix = Prefix({"a": "x"})
    prefix.hints[b"p/a"] = ":" + "z" * 48
    assert prefix.write({"a": "x", "b": "x"}) == ["added b"]


@pytest.mark.parametrize("name", ["", "app.yaml"])
def test_only_editors_of_a_document_reject_a_broken_file(run, db, tmp_path, monkeypatch, name):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    db.put(f"app/{name}", "# why\nbanner: hello\n")

    def edit(old, new, *arguments):
        monkeypatch.setattr(
            Draft, "edit", lambda draft: draft.write(draft.read().replace(old, new)) or 10
        )
        return run("edit", *arguments)[0], db.get(f"app/{name}").text

    assert edit(b"hello", b"a: b", "--prefix", "app/") == (1, "# why\nbanner: hello\n")
    assert edit(b"hello", b"a: b", f"app/{name}") == (0, "# why\nbanner: a: b\n")
    assert edit(b"a: b", b"fixed", "--prefix", "app/") == (0, "# why\nbanner: fixed\n")


def test_stored_file_stays_expanded_after_a_round_trip(run, db, tmp_path):
    layers = Layers(run, db, tmp_path)
    layers.write("put", "app.yaml", "a: 1\nb: 2\n")
    layers.file(("app.yaml", "a: 3\nb: 2\n"))
    assert layers.properties()["app.yaml/b"].value == b"2"

"""A public module has only the names that it lists, because a release makes them permanent."""

import ast
import importlib
import inspect
from collections.abc import Iterator

import pytest

import kvstore.types
from kvstore.types import calls

HELPERS = {
    "kvstore": {"KVSTORE_VERSION"},
    "kvstore.client": {"load_export"},
    "kvstore.client.lowlevel": {"load_export"},
    "kvstore.client.op": {"BaseLease", "Data", "KvError", "as_bytes", "check_all_keys", "range_of"},
    "kvstore.client.pydantic_settings": {
        *("BaseConfigFeed", "ConfigView", "Data", "Model", "SettingsError", "Store"),
        *("Layers", "connect", "resolve_service", "run"),
    },
    "kvstore.errors": set(),
    "kvstore.testing": set(),
    "kvstore.testing.fixtures": {"MemoryServer"},
    "kvstore.types": set(),
}
"""Each public module, with the names that it imports only for its own use."""


def _bound_names(node: ast.AST) -> Iterator[str]:
    """Yield the global names that some code defines, or imports from our packages."""
    match node:
        case ast.ClassDef(name=name) | ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            yield name
        case ast.Name(id=name, ctx=ast.Store()):
            yield name
        case ast.ImportFrom(module=module, names=aliases):
            if node.level or str(module).partition(".")[0] in ("kvstore", "raft", "wal"):
                yield from (alias.asname or alias.name for alias in aliases)
        case ast.comprehension():
            pass
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _bound_names(child)


def public_names(source: str) -> set[str]:
    return {name for name in _bound_names(ast.parse(source)) if not name.startswith("_")}


@pytest.mark.parametrize("name", HELPERS)
def test_public_module_lists_each_of_its_names(name: str):
    module = importlib.import_module(name)
    unlisted = public_names(inspect.getsource(module)) - set(module.__all__) - HELPERS[name]
    assert unlisted == set(), "add these names to __all__, or make them private"
    assert [each for each in module.__all__ if not hasattr(module, each)] == []


def test_messages_of_each_rpc_are_public():
    messages = {each for call in calls.CALLS for each in (call.request, call.response)}
    assert {each.__name__ for each in messages} - set(kvstore.types.__all__) == set()


@pytest.mark.parametrize(
    ("source", "names"),
    [
        ("LIMIT: int = 1", {"LIMIT"}),
        ("class Row: size = 0", {"Row"}),
        ("if True:\n  async def read(): key = 0", {"read"}),
        ("from kvstore.util.sizes import parse as parse_size", {"parse_size"}),
        ("from kvstore.types.kv import *", {"*"}),
        ("from typing import Final", set()),
        ("_SIZES = [size for size in (1, 2)]", set()),
    ],
)
def test_each_way_to_gain_a_name_is_noticed(source: str, names: set[str]):
    assert public_names(source) == names

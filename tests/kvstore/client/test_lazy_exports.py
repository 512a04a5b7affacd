"""Exports that load on first use."""

import ast
import inspect
import subprocess
import sys
from importlib import import_module

import pytest

from kvstore import client
from kvstore.client import lowlevel


@pytest.mark.parametrize("module", [client, lowlevel])
def test_each_export_is_the_object_that_type_checkers_see(module):
    for node in ast.walk(ast.parse(inspect.getsource(module))):
        if isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                expected = getattr(import_module(node.module), alias.name)
                assert getattr(module, alias.name) is expected
    assert set(module.__all__) <= set(dir(module))
    assert not hasattr(module, "msgspec")


@pytest.mark.parametrize("name", ["config", "errors", "op", "recipes", "settings"])
def test_submodule_needs_no_import_of_its_own(name):
    script = f"import kvstore.client; print(kvstore.client.{name}.__name__)"
    output = subprocess.check_output([sys.executable, "-c", script], text=True)
    assert output == f"kvstore.client.{name}\n"

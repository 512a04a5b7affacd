"""Work on a document leaves no reference cycle, which would keep it in a member for an hour."""

import ast
from pathlib import Path

from kvstore import changes, documents


def test_no_nested_function_refers_to_itself() -> None:
    """Such a function is in a cycle with its closure, and with all the variables in it."""
    recursive = [
        f"{path}:{inner.lineno}"
        for package in (changes, documents)
        for path in Path(package.__path__[0]).rglob("*.py")
        for outer in functions_in(ast.parse(path.read_bytes()))
        for inner in functions_in(outer)
        if any(isinstance(each, ast.Name) and each.id == inner.name for each in ast.walk(inner))
    ]
    assert recursive == []


def functions_in(node: ast.AST) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    return [
        each
        for each in ast.walk(node)
        if each is not node and isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)
    ]

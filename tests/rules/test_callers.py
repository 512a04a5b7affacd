"""A new command, route or screen must say which rules apply to it."""

import re
from importlib.resources import files

import pytest

from kvstore.member.api.rest.router import GROUPS
from tests.kvstore.cli.support import COMMANDS
from tests.rules.callers import TABLES, Callers

MENU = files("kvstore.member.console").joinpath("static/screens.js").read_text()
EXISTING = Callers(
    list(COMMANDS),
    [" ".join(route.rest) for group in GROUPS for route in group.routes()],
    re.findall(r"^    (\w+): \{", MENU, re.MULTILINE),
)


@pytest.mark.parametrize("kind", Callers._fields)
def test_every_caller_has_a_row(kind):
    listed = {name for table in TABLES for name in getattr(table, kind)}
    assert set(getattr(EXISTING, kind)) == listed, "update tests/rules/callers.py"

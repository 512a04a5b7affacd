"""Tables fit a terminal without losing a value, and keep their layout in scripts."""

import os
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from kvstore.cli.common.output import write_table
from kvstore.cli.common.tables import fit_terminal


@given(st.lists(st.lists(st.text("ab1/", max_size=60), min_size=6, max_size=6), max_size=3))
def test_table_fits_80_columns_and_keeps_every_value(rows):
    with patch.dict(os.environ, COLUMNS="80"):
        lines = fit_terminal([[f"LONG HEADER {n}" for n in range(6)], *rows])
    assert max(map(len, lines)) <= 80
    assert {cell for row in rows for cell in row if cell} <= set(" ".join(lines).split())


def test_columns_that_do_not_fit_continue_below(monkeypatch):
    monkeypatch.setenv("COLUMNS", "20")
    rows = [("MEMBER", "ROLE", "ADDRESS"), ("n1", "leader", "a:2379"), ("n2", "down", "b:2379")]
    assert fit_terminal(rows) == [
        *("MEMBER  ROLE", "n1      leader", "n2      down", ""),
        *("MEMBER  ADDRESS", "n1      a:2379", "n2      b:2379"),
    ]


def test_scripts_get_borders_at_any_width(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "5")
    write_table(("a", "b"), [("xy", "")])
    rule = "+----+---+"
    assert capsys.readouterr().out.splitlines() == [rule, "| A  | B |", rule, "| xy |   |", rule]

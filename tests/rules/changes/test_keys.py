"""The rules for writing one key."""

import pytest

from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

NO_INPUT = Rule(
    name="no input",
    given={"password": "only-copy"},
    ways={"cli": lambda site, it: site.cli(f"put password {it[0]}", stdin=it[1])},
    absent=dict.fromkeys(("rest", "python", "console"), "the value cannot be omitted"),
    outcomes=[
        Rejected("no value", ("", b""), "standard input is empty; .* pass '' as VALUE"),
        Done("empty value", ("''", b""), {"password": ""}),
        Done("one byte", ("", b"\n"), {"password": "\n"}),
        Done("empty file", ("-", b""), {"password": ""}),
    ],
)


@rows(NO_INPUT)
def test_rule(row, site):
    row.check(site)


def test_rollout_without_input_is_rejected(site):
    with pytest.raises(RejectedError, match="standard input is empty"):
        site.cli("put password --rollout --steps none")

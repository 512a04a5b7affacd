"""The differential test has a row for every route and command, and notices a changed result."""

import pytest

from tests.compatibility.differential import commands, rest
from tests.compatibility.differential.comparison import differences, parse
from tests.kvstore.cli.support import COMMANDS


def test_every_route_has_a_target_and_every_parameter_a_value() -> None:
    assert rest.TARGETS.keys() == rest.OPERATIONS.keys()
    assert all(list(rest.requests_of(route)) for route in rest.TARGETS)


def test_every_command_is_compared_or_has_a_reason() -> None:
    lines = [line.removeprefix("~ ") + " " for line in commands.LINES]
    assert len(set(lines)) == len(lines)
    absent = {name for name in COMMANDS if not any(it.startswith(f"{name} ") for it in lines)}
    assert absent == {name for names in commands.NOT_COMPARED.values() for name in names}


@pytest.mark.parametrize(
    ("new", "is_compatible"),
    [
        ('{"kvs": [{"version": 1, "user": "ann"}], "more": false}', True),
        ('{"kvs": [{"version": 2}]}', False),
        ('{"kvs": [{"version": true}]}', False),
        ('{"kvs": [{}]}', False),
        ('{"kvs": []}', False),
        ("version 1", False),
    ],
)
def test_only_added_fields_are_compatible(new: str, is_compatible: bool) -> None:
    assert any(differences(parse('{"kvs": [{"version": 1}]}'), parse(new))) != is_compatible

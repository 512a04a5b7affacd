"""``run --expand``: the references between variables, such as ``${DB_USER}``."""

import graphlib
import re
from collections.abc import Callable, Collection, Mapping
from typing import Final

from kvstore.documents.variable_names import is_variable_name

_REFERENCE: Final = re.compile(r"\$\$\{|\$\{([^}]*)(\}?)")
"""An escaped opening, or a reference with its closing brace, if it has one."""
_ESCAPE: Final = "write $${ for a literal ${"


def checked_references(
    variables: Mapping[str, str],
    name_of: Callable[[str], str],
    secrets: Collection[bytes],
    may_be_set: Callable[[str], bool] = lambda _: False,
    tick: Callable[[], None] = lambda: None,
) -> dict[str, list[str]]:
    """Return the variables that each one refers to, in the order in which to expand them.

    Args:
        variables: The values by name.
        name_of: Returns the variable that a reference's name stands for.
        secrets: The values of which a message must not quote any part.
        may_be_set: Returns whether a missing variable may come from a layer that is not known.
        tick: Called for each step of the work. It may raise to stop it.

    Raises:
        ValueError: A reference is invalid, unknown or circular.
    """
    targets: dict[str, list[str]] = {name: [] for name in variables}
    for name, value in variables.items():
        for match in _REFERENCE.finditer(value):
            tick()
            if match[1] is None:
                continue
            if not (match[2] and is_variable_name(match[1])):
                raise ValueError(
                    f"{name} has a reference that is not of the form ${{NAME}}; {_ESCAPE}"
                )
            if name_of(match[1]) not in variables:
                if may_be_set(name_of(match[1])):
                    continue
                is_secret = any(match[0].encode() in each for each in secrets)
                unknown = "a name" if is_secret else match[0]
                raise ValueError(
                    f"{name} refers to {unknown} that no key sets; add the key, or {_ESCAPE}"
                )
            targets[name].append(name_of(match[1]))
    try:
        return {name: targets[name] for name in graphlib.TopologicalSorter(targets).static_order()}
    except graphlib.CycleError as error:
        cycle = " -> ".join(reversed(error.args[1]))
        raise ValueError(f"the references form a cycle: {cycle}; remove one of them") from None


def expanded(
    variables: Mapping[str, str],
    name_of: Callable[[str], str],
    secrets: Collection[bytes],
    length_max: int,
) -> dict[str, str]:
    """Replace each reference with the expanded value of another of these variables.

    Args:
        variables: The values by name.
        name_of: Returns the variable that a reference's name stands for.
        secrets: The values of which a message must not quote any part.
        length_max: The limit for the total length, which repeated references can multiply.

    Raises:
        ValueError: A reference is invalid, unknown or circular, or the result is too long.
    """
    targets = checked_references(variables, name_of, secrets)
    values: dict[str, str] = {}

    def replacement(match: re.Match[str]) -> str:
        return "${" if match[1] is None else values[name_of(match[1])]

    length = 0
    for name in targets:
        length += sum(len(values[each]) for each in targets[name])
        if length > length_max:
            raise ValueError(f"the expanded values are too long at {name}; use fewer references")
        values[name] = _REFERENCE.sub(replacement, variables[name])
    return {name: values[name] for name in variables}

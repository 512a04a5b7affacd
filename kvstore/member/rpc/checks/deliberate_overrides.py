"""Separates an environment's deliberate overrides from those that may have been forgotten.

An override is deliberate if its layer is never promoted, and another environment of the same
service gets the written value. After a write of ``config/base/host``::

    config/shop-staging-local/host     deliberate, if shop gets the value
    config/shop-staging/host           not deliberate, because a promotion would give it to shop
    config/mail-local/host             not deliberate, because mail has no other environment

As in the console, an environment is a suffix of a defined service's name.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache

from kvstore import types as t
from kvstore.changes.layout import unpromoted_layers
from kvstore.member.rpc.checks.verdicts import LostValue
from kvstore.types.definitions import Definition
from kvstore.util.time_slicing import Budget, Sliced

type Losses = Sequence[tuple[Sequence[t.ConfigReader], Sequence[LostValue]]]
"""The readers of each document, and the written values that they do not get."""


def find_deliberate(
    definitions: Mapping[str, Definition], losses: Losses, budget: Budget
) -> Sliced[set[LostValue]]:
    """Return the values that are overridden on purpose, given the services that read the keys."""
    lost: dict[str, set[LostValue]] = defaultdict(set)
    for readers, values in losses:
        for name in (each.service for each in readers if each.service in definitions):
            if budget.spent():
                yield
            lost[name].update(values)
    environments: dict[str, list[str]] = defaultdict(list)
    lost_keys: dict[str, set[bytes]] = {}
    for name in definitions:
        if budget.spent():
            yield
        lost_keys[name] = {each.key for each in lost.get(name, ())}
        for base in (name, *_bases(name)):
            environments[base].append(name)

    @cache
    def reaches(base: str, key: bytes) -> bool:
        others = (definitions[it] for it in environments[base] if key not in lost_keys[it])
        return any(key.startswith(tuple(each.layers_on(""))) for each in others)

    deliberate = set()
    for name, overridden in lost.items():
        base = next((each for each in _bases(name) if each in definitions), name)
        own = tuple(each.encode() for each in unpromoted_layers(name, definitions[name]))
        for value in overridden:
            if budget.spent():
                yield
            if value.overriding_key.startswith(own) and reaches(base, value.key):
                deliberate.add(value)
    return deliberate


def _bases(name: str) -> Iterator[str]:
    """Yield ``shop-eu`` and then ``shop`` for ``shop-eu-staging``."""
    while name := name.rpartition("-")[0]:
        yield name

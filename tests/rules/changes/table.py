"""The rows of the table: a rule, the ways to meet it, and an accident beside its harmless twin."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest

from tests.rules.changes.site import RejectedError, Site

WAYS = ("rest", "cli", "python", "console")


@dataclass(frozen=True)
class Rejected:
    """An action that fails with an error that matches ``error``, and changes nothing.

    ``kind`` is the error's kind in every way that reports one.
    """

    name: str
    argument: Any
    error: str
    kind: str = field(kw_only=True, default="")


@dataclass(frozen=True)
class Done:
    """An action that makes exactly these ``changes``, in which None is a deletion.

    ``check`` makes further assertions about the site and the way's result.
    """

    name: str
    argument: Any
    changes: Mapping[str, str | None]
    check: Callable[[Site, Any], None] | None = None


@dataclass(frozen=True, kw_only=True)
class Rule:
    """A rule, which has the same outcomes in every way.

    Attributes:
        given: The keys that are stored first, one per revision, from revision 2.
        prepare: Any further preparation, such as a document, a policy or a reader.
        ways: Each performs the action with an outcome's ``argument``. A name is one of ``WAYS``,
            optionally with a variant, as in ``rest: txn``.
        absent: The reason for each of ``WAYS`` that has no such action.
        outcomes: The accident and its harmless twins.
    """

    name: str
    given: Mapping[str, str] = field(default_factory=dict)
    prepare: Callable[[Site], object] | None = None
    ways: Mapping[str, Callable[[Site, Any], object]]
    absent: Mapping[str, str] = field(default_factory=dict)
    outcomes: Sequence[Rejected | Done]

    def __post_init__(self) -> None:
        covered = {way.partition(":")[0] for way in self.ways}
        assert sorted([*covered, *self.absent]) == sorted(WAYS), f"{self.name}: list every way"
        assert any(isinstance(each, Done) for each in self.outcomes), f"{self.name}: add a twin"


@dataclass(frozen=True)
class Row:
    """One outcome of a rule, in one way."""

    rule: Rule
    way: str
    outcome: Rejected | Done

    def check(self, site: Site) -> None:
        """Prepare the site, perform the action, and compare the store with the outcome."""
        rule, outcome = self.rule, self.outcome
        for key, value in rule.given.items():
            site.db.put(key, value)
        if rule.prepare is not None:
            rule.prepare(site)
        before, act = site.contents(), rule.ways[self.way]
        if isinstance(outcome, Rejected):
            with pytest.raises(RejectedError, match=outcome.error) as raised:
                act(site, outcome.argument)
            if outcome.kind and raised.value.kind is not None:
                assert raised.value.kind == outcome.kind
            assert site.contents() == before
            return
        result = act(site, outcome.argument)
        after = {**before, **outcome.changes}
        assert site.contents() == {key: value for key, value in after.items() if value is not None}
        if outcome.check is not None:
            outcome.check(site, result)


def rows(*rules: Rule) -> pytest.MarkDecorator:
    """Parametrize a test's ``row`` with every outcome of the rules, in every way."""
    return pytest.mark.parametrize(
        "row",
        [
            pytest.param(Row(rule, way, outcome), id=f"{rule.name}, {outcome.name}, {way}")
            for rule in rules
            for outcome in rule.outcomes
            for way in rule.ways
        ],
    )

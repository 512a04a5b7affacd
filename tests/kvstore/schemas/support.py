"""Helpers that build validators and format their violations."""

import json
from typing import Any

from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.validator import PolicyValidator
from kvstore.types import Policy, Violation


def validator_of(schema: Any, *, check: bool = False, **rules: Any) -> PolicyValidator:
    policy = Policy(b"shop/", json.dumps(schema), **rules)
    return PolicyValidator(policy, TimeLimit(10), check_schema=check)


def described(violations: list[Violation]) -> str:
    return "; ".join(": ".join(filter(None, (v.location, v.message))) for v in violations)

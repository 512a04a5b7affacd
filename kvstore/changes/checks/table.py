"""All checks in their order, and the meaning of each kind of finding.

A check runs at the position of its first row. If several findings reject a change, the earliest row
gives the error. A kind without a row only advises.
"""

from typing import Final

from kvstore.changes.checks import (
    advice,
    deletions,
    gateway,
    inner_layers,
    invalid_definitions,
    method,
    ownership,
    permissions,
    readers,
    rollouts,
    schemas,
    size,
    source,
)
from kvstore.changes.checks.rule import Level, Override, Rule, Unfinished, Wording
from kvstore.errors import ErrorKind, KvError
from kvstore.types import NoticeKind as Kind

ADVISES, REJECTS, ENDS = Level
FORCE, UNMASK = Override
WARN, OBJECT, RETRY, FAIL = Unfinished

_FIRST: Final = "{first}. Nothing was written{more}"
_IN_ALL: Final = ", and there are {count} such problems in all"
_SEVERAL: Final = Wording(_FIRST, _IN_ALL, shown=slice(1, None))
_BROKEN: Final = Wording(_FIRST, ", and {others} more would break")
_MISTYPED: Final = Wording(_FIRST, ", and other values do not fit either")
_UNMASKED: Final = Wording("{all}. Nothing was written", override="; to store it unmasked, ")

# fmt: off
RULES: Final = (
    # kind                         check                 level    override  unfinished
    Rule(Kind.NEIGHBOR,            deletions.CHECK,      ENDS,    None,     FAIL),
    Rule(Kind.OWNERSHIP,           ownership.CHECK,      ENDS,    None,     FAIL),
    Rule(invalid_definitions.KIND, invalid_definitions.CHECK, ENDS, None,   FAIL,
         ErrorKind.INVALID_DEFINITION, is_correctable=True),
    Rule(Kind.EMPTIED_LAYER,       inner_layers.CHECK,   REJECTS, FORCE,    FAIL,
         ErrorKind.EMPTIES_LAYER, inner_layers.WORDING),
    Rule(Kind.SOURCE,              source.OBJECTION,     REJECTS, None,     FAIL),
    Rule(Kind.DOUBTFUL_SOURCE,     source.DOUBT,         REJECTS, FORCE,    FAIL),
    Rule(Kind.ROLLOUT_REQUIRED,    method.CHECK,         REJECTS, None,     FAIL),
    Rule(Kind.MESSAGE_REQUIRED,    method.CHECK,         REJECTS, None,     FAIL),
    Rule(Kind.INVALID_DOCUMENT,    gateway.CHECK,        REJECTS, None,     OBJECT,
         ErrorKind.INVALID_GATEWAY_DOCUMENT, _SEVERAL, is_correctable=True),
    Rule(Kind.UNINTENDED_ACCESS,   gateway.CHECK,        REJECTS, FORCE,    OBJECT,
         ErrorKind.UNINTENDED_ACCESS, _SEVERAL, is_correctable=True),
    Rule(Kind.PLAN,                advice.CHECK,         ADVISES, None,     FAIL),
    Rule(Kind.BROKEN_READER,       readers.CHECK,        REJECTS, FORCE,    RETRY,
         ErrorKind.BREAKS_READER, _BROKEN, is_correctable=True),
    Rule(Kind.WRONG_TYPE,          readers.CHECK,        REJECTS, FORCE,    RETRY,
         ErrorKind.WRONG_TYPE, _MISTYPED, is_correctable=True),
    Rule(Kind.ROLLOUT,             rollouts.AFFECTED,    ADVISES, None,     WARN),
    Rule(Kind.ROLLOUT_IN_PROGRESS, rollouts.IN_PROGRESS, ENDS,    None,     FAIL),
    Rule(Kind.DELETES_ALL,         source.EMPTYING,      ENDS,    None,     FAIL),
    Rule(Kind.LEASE_IN_ROLLOUT,    rollouts.LEASES,      ENDS,    None,     FAIL),
    Rule(Kind.FORBIDDEN,           permissions.CHECK,    ENDS,    None,     FAIL),
    Rule(Kind.TOO_LARGE,           size.CHECK,           ENDS,    None,     FAIL),
    Rule(Kind.VIOLATION,           schemas.CHECK,        ENDS,    None,     FAIL,
         ErrorKind.POLICY_VIOLATION, is_correctable=True),
    Rule(Kind.PARTIAL_UPDATE,      size.ATOMIC,          REJECTS, FORCE,    FAIL),
    Rule(Kind.UNMASKS_SECRET,      readers.CHECK,        REJECTS, UNMASK,   RETRY,
         ErrorKind.UNMASKS_SECRET, _UNMASKED, is_correctable=True),
)
# fmt: on

REJECTING_KINDS: Final = frozenset(rule.kind for rule in RULES if rule.level is not ADVISES)
ROLLOUT_KINDS: Final = tuple(
    rule.kind for rule in RULES if rule.override and rule.check in (gateway.CHECK, readers.CHECK)
)
"""The findings that depend on other keys, so that a rollout's commit looks for them again."""
CHECKED_PREFIXES: Final = tuple({*rule.check.prefixes for rule in RULES})
"""Every write under these goes through the engine."""


def is_correctable(error: KvError) -> bool:
    """Check whether another edit of the text can get past an error."""
    return any(rule.is_correctable and rule.error and rule.error.matches(error) for rule in RULES)

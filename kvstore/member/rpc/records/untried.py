"""The overrides that hide a change which a rollout committed, so that no instance has tried it.

::

    __kvstore/untried/<override's key>     the changed key, whose policy requires a rollout

Deleting such an override gives the change to the instances, so only a rollout may do that. A
record has no effect once its override was deleted, or the policy was lifted.
"""

import sys
from typing import Final

from kvstore import types as t
from kvstore.store.apply import StateMachine
from kvstore.store.mvcc.keyrange import prefix_end, upper_bound

UNTRIED: Final = t.SYSTEM_PREFIX + b"untried/"
_END: Final = prefix_end(UNTRIED)


def hidden_by(machine: StateMachine, key: bytes) -> bytes:
    """Return the key whose untried change an override hides, or an empty string."""
    record, override = machine.store.get(UNTRIED + key), machine.store.get(key)
    if record is None or override is None or override.create_revision > record.mod_revision:
        return b""
    return record.value if machine.policies.rollout_policy(record.value) else b""


def hiding_override(machine: StateMachine, key: bytes, range_end: bytes) -> bytes:
    """Return the first key of a range that hides an untried change, or an empty string."""
    high = upper_bound(key, range_end)
    end = _END if high is None else UNTRIED + high
    records = machine.store.known_keys(UNTRIED + key, True, end, sys.maxsize)
    overrides = (each.removeprefix(UNTRIED) for each in records)
    return next((each for each in overrides if hidden_by(machine, each)), b"")

"""The rules for writing a service's definition, which decides what its instances read."""

from collections.abc import Iterator

from kvstore import types as t
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.store.auth.access import Access
from kvstore.store.auth.delegation import manages_policy
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.types.definitions import Definition, read_definition
from kvstore.util.quoting import escape_bytes


def check_readable(key: bytes, definition: Definition, access: Access) -> None:
    """Require read access to each layer, since the definition affects the writes to it.

    Raises:
        KvError: PERMISSION_DENIED.
    """
    for folder in definition.folders():
        if not access.read.covers(folder, prefix_end(folder)):
            raise _denied(key, f"it names {escape_bytes(folder)}, which you may not read")


def check_unprotected(
    key: bytes, stored: bytes, new: Definition | None, policies: PolicyTable, access: Access
) -> None:
    """Reject a change or deletion that would give instances other values without a rollout.

    A first definition is free, because no instance has started from it.

    Raises:
        KvError: PERMISSION_DENIED.
    """
    try:
        old = read_definition(stored)
    except ConfigError:
        return
    for policy in () if old == new else _rollout_policies(old, policies):
        if not (policy.delegated and manages_policy(access, policy.prefix)):
            rule = "an approval" if policy.require_approval else "a rollout"
            owner = "root or that prefix's admin" if policy.delegated else "root"
            raise _denied(
                key,
                f"the policy on '{escape_bytes(policy.prefix)}' requires {rule} for its values, "
                f"so only {owner} may change or delete this definition",
            )


def _rollout_policies(definition: Definition, policies: PolicyTable) -> Iterator[t.Policy]:
    for folder in definition.folders():
        for policy in policies.with_enclosing(folder, prefix_end(folder)):
            if policy.require_rollout or policy.require_approval:
                yield policy


def _denied(key: bytes, reason: str) -> KvError:
    return ErrorKind.PERMISSION_DENIED.detailed(f"{escape_bytes(key)}: {reason}")

"""Bugs that let a change commit although what its checks have read has changed."""

from typing import Any

from kvstore.member.rpc.checks.gate import Gate
from kvstore.member.rpc.documents.recording import record
from kvstore.store.mvcc.footprint import Footprint
from kvstore.types import PrefixStateRequest
from tests.sim.mutants.planting import Original, mutant


@mutant("serial order", Footprint.is_changed_by, "changes")
def conflict_misses_a_deletion(original: Original, self: Any, store: Any, version: Any) -> bool:
    """Only the keys that still exist are compared, as by etcd's range compares."""
    return bool(version.version) and original(self, store, version)


@mutant("serial order", record, "changes")
def plan_guards_only_its_changes(original: Original, reads: Any, request: Any) -> None:
    """A promotion or a revert ignores the keys that it left as they were, as in 0.14.0."""
    if not isinstance(request, PrefixStateRequest):
        original(reads, request)


@mutant("serial order", Gate.pass_put, "changes")
def gate_trusts_a_stale_member(
    original: Original, self: Any, key: bytes, value: bytes, caller: Any
) -> Any:
    """A put that the gate lets through is unconditional, as in 0.14.0."""
    return original(self, key, value, caller) and caller

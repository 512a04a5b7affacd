"""Bugs in policies, attribution, hints and retained history."""

from typing import TYPE_CHECKING, Any

from kvstore.store.apply import attribution, hints, policies, snapshot_sections
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.store.apply.snapshot_loader import SnapshotLoader
from kvstore.store.commands import Command, Kind
from kvstore.store.mvcc.restore import Restoration
from kvstore.store.mvcc.retained import PastVersion, RetainedHistory
from tests.sim.mutants.planting import Original, mutant

if TYPE_CHECKING:
    from kvstore.types import Policy
    from kvstore.util.time_slicing import Budget, Sliced


@mutant("policy", policies.is_outdated, "policies")
def transaction_outruns_a_policy(original: Original, command: Command, revision: int) -> bool:
    """A transaction is validated when proposed, and applied even if the policies have changed."""
    return command.kind != Kind.TXN and original(command, revision)


@mutant("policy", policies.is_outdated, "policies")
def write_outruns_the_first_policy(original: Original, command: Command, revision: int) -> bool:
    """A write that was proposed before any policy existed counts as exempt."""
    return bool(command.policy_revision) and original(command, revision)


@mutant("history", RetainedHistory.add, "policies")
def deletion_is_not_retained(
    original: Original, self: RetainedHistory, version: PastVersion, policy: Policy
) -> None:
    """A compaction retains the values of a key, but not its deletions."""
    if version.record.version:
        original(self, version, policy)


@mutant("history", RetainedHistory.reconsider, "policies")
def shorter_retention_frees_nothing(
    _: Original, _self: RetainedHistory, _prefix: bytes, _budget: Budget
) -> Sliced[None]:
    """A policy change does not affect the versions that are already retained."""
    yield


@mutant("history", snapshot_sections._load_retained, "policies")
def snapshot_loses_retained_history(original: Original, state: Any, rows: Any) -> None:
    """A loaded snapshot lacks the last retained version of each batch."""
    original(state, rows[:-1])


@mutant("history", Restoration._attribute, "policies")
def snapshot_loses_messages(*_: Any) -> None:
    """A loaded snapshot lacks the attributions of uncompacted versions."""


@mutant("history", snapshot_sections._load_hints, "policies")
def snapshot_loses_hints(*_: Any) -> None:
    """A loaded snapshot has no hints."""


@mutant("history", hints._is_in_use, "policies")
def compaction_drops_inherited_hints(
    original: Original, store: Any, key: bytes, revision: int, _end: int
) -> bool:
    """A hint is dropped with the version that set it, although later puts have inherited it."""
    return original(store, key, revision, revision + 1)


@mutant("author", attribution.author_of, "auth")
def deletion_has_no_author(original: Original, state: Any, command: Command) -> Any:
    """Puts record their user, but deletions do not."""
    return None if command.kind == Kind.DELETE_RANGE else original(state, command)


@mutant("author", attribution.author_of, "auth")
def authors_do_not_wait_for_the_format(original: Original, state: Any, command: Command) -> Any:
    """Users are recorded before the format is raised, unlike on an older release."""
    return original(state, command) or (attribution._author(command.user) if command.user else None)


@mutant("equality", SnapshotLoader.finish, "auth")
def format_is_raised_on_open(original: Original, loader: SnapshotLoader) -> Sliced[Any]:
    """An old snapshot gets the newest format, so members switch rules at different entries."""
    machine = yield from original(loader)
    machine.state_format = FORMAT
    return machine


@mutant("author", Restoration._attribute, "auth")
def snapshot_loses_authors(*_: Any) -> None:
    """A loaded snapshot has no authors."""

"""The types of a check, and of the change that it examines."""

from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges, Reader
from kvstore.changes.exemptions import Exemptions
from kvstore.changes.host import Host
from kvstore.errors import KvError
from kvstore.util.cycles import copy_of
lazy from kvstore.changes.draft import Draft
lazy from kvstore.documents.planning.changes import PlannedChange


@dataclass(slots=True)
class Change:
    """A plan or a batch that is being checked.

    Attributes:
        writes: Its changes to values. For a batch, those of the branch that will run.
        draft: The plan, or None for a batch.
        whole: The one transaction that would make it, unless its keys have changed.
        exemptions: The rules that its source relaxes.
        marks: The marks that a batch also writes, in the layers that it empties.
        has_types: Whether a batch comes from an earlier plan, which has decided its types.
        is_objected: Whether a finding so far rejects it. The pipeline sets this.
        hints: The types that a batch should record. ``readers.py`` sets this.
        retyped: The types to record for overrides whose base it deletes. ``readers.py`` sets this.
        transactions: The parts in which a plan is written. ``size.py`` sets this.
    """

    host: Host
    request: t.ChangeRequest
    writes: KeyChanges
    whole: t.BatchRequest
    draft: Draft | None = None
    exemptions: Exemptions = frozendict()
    marks: Sequence[bytes] = ()
    has_types: bool = False
    is_objected: bool = False
    hints: Sequence[t.KeyHint] = ()
    retyped: Sequence[t.KeyHint] = ()
    transactions: Sequence[Sequence[PlannedChange]] = ()
    reader: Reader = field(init=False)

    def __post_init__(self) -> None:
        host = self.host
        self.reader = Reader(
            host.send, host.hidden_issuers, host.releases, host.kept_routes, host.readers
        )

    @property
    def planned(self) -> Draft:
        """The plan, for a check that applies only to plans."""
        assert self.draft is not None, "the check applies only to plans"
        return self.draft

    @property
    def is_rollout(self) -> bool:
        """Whether the writes go to canaries first."""
        return self.request.for_rollout or self.request.rollout is not None

    def with_retyped(self, batch: t.BatchRequest, *, on_success: bool = True) -> t.BatchRequest:
        """Add the writes that record ``retyped`` to one branch of a transaction."""
        branch = batch.success if on_success else batch.failure
        written = {each.request_put.key for each in branch if each.request_put}
        hints = [each for each in self.retyped if each.key not in written]
        puts = (t.PutRequest(each.key, ignore_value=True, ignore_lease=True) for each in hints)
        branch = [*branch, *(t.RequestOp(request_put=put) for put in puts)]
        batch = replace(batch, hints=[*batch.hints, *hints])
        return replace(batch, success=branch) if on_success else replace(batch, failure=branch)

    def has_plan(self) -> bool:
        """Return whether it is a plan that changes something."""
        return self.draft is not None and bool(self.draft.plan.changes)

    def has_writes(self) -> bool:
        """Return whether it writes or deletes a value."""
        return bool(self.writes.puts or self.writes.deletes)


class ErrorFinding(t.Notice, kw_only=True):
    """A finding that has its own error, such as the one that the store would return."""

    error: KvError

    @classmethod
    def of(cls, kind: str, error: KvError) -> Self:
        """Return the finding for an error."""
        return cls("warning", kind, error.message, error=copy_of(error))


class Check(NamedTuple):
    """One question about a change.

    Attributes:
        run: Yields a ``Notice`` for each finding. It raises a ``KvError`` if it cannot finish.
        applies: Returns whether a change needs the check.
        question: The subject of the check, to follow "cannot check".
        prefixes: If given, the check applies only to the writes under these, and each of those
            writes goes through the engine, even a plain put over REST.
    """

    run: Callable[[Change], AsyncIterator[t.Notice]]
    applies: Callable[[Change], bool] = Change.has_writes
    question: str = ""
    prefixes: tuple[bytes, ...] = ()

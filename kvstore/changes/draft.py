"""A source's plan, with what the engine needs to check and commit it."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from kvstore import types as t
from kvstore.changes.exemptions import Exemptions
from kvstore.changes.plan import Plan
from kvstore.documents.planning.changes import batch_of
from kvstore.documents.planning.listing import Listing
from kvstore.errors import KvError


class Draft(NamedTuple):
    """A plan that is not checked yet.

    Attributes:
        listing: The keys that it was compared with, if they have an entity tag.
        guards: The conditions of its one transaction. Without them, each change requires only
            that its key is unchanged, and the plan may be split.
        depends_on: Without guards, the only keys whose values matter, if that is not all it read.
        related_to: The keys to whose names a stored key must be related to affect the plan, if
            that is so and no schema applies.
        leases: The lease of each written key. Without them, each key keeps its lease.
        origins: The source of each copied key.
        lines: The line of each key in the request's document.
        checks_whole: Whether the schemas' rules that span keys reject it, instead of warning.
        restored_revision: The revision that it returns a prefix to.
        objection: The error of a rule that only this source has.
        doubt: The same, for a rule that ``force`` overrides.
        named: If it prunes, the names that its source has, or deletes on purpose.
        exemptions: The rules in ``checks/table.py`` that this source relaxes.
        too_large: If it must not be split, this turns the store's error into the source's advice.
        is_document: Whether its keys come from one document.
        is_past: Whether it returns all keys of its prefix to an earlier state.
        may_empty: Whether it may delete every key.
        retires: Whether it removes a folder, which keeps a mark only if a service requires it.
        secret_prefixes: The prefixes that must get a secret policy before any key is written.
    """

    plan: Plan
    listing: Listing | None = None
    guards: list[t.Compare] | None = None
    leases: Mapping[bytes, int] | None = None
    origins: Mapping[bytes, bytes] = {}
    lines: Mapping[bytes, int] = {}
    checks_whole: bool = True
    restored_revision: int = 0
    objection: KvError | None = None
    doubt: KvError | None = None
    named: Collection[bytes] | None = None
    exemptions: Exemptions = frozendict()
    too_large: Callable[[KvError], KvError] | None = None
    is_document: bool = False
    is_past: bool = False
    may_empty: bool = True
    retires: bool = False
    depends_on: Collection[bytes] | None = None
    related_to: Collection[bytes] | None = None
    secret_prefixes: Sequence[bytes] = ()

    def batch(self) -> t.BatchRequest:
        """Return the transaction that makes all changes, unless the keys have changed."""
        changes = self.plan.changes
        batch = batch_of(changes, self.guards or [change.condition() for change in changes])
        if self.leases is not None:
            for put in filter(None, (each.request_put for each in batch.success)):
                put.lease, put.ignore_lease = self.leases.get(put.key, 0), False
        return batch

"""Reads one prefix for a document request, through the ordinary RPCs and as the caller."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

from msgspec.structs import asdict

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges, Reader, warnings_for
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.documents.editing.body import too_large
from kvstore.documents.output import DOCUMENT_BYTES_MAX
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import Listing
from kvstore.errors import Code, KvError
from kvstore.member.rpc.context import CallContext, PlannedContext
from kvstore.member.rpc.documents.calls import DocumentCalls
from kvstore.member.rpc.documents.worker import compute, drive, sender
from kvstore.member.rpc.rollouts.report_index import ReportIndex
from kvstore.member.rpc.waiter import call_async
from kvstore.shared.policy.workers import Workers
from kvstore.util.quoting import escape_text

T = TypeVar("T")


class PrefixReader:
    """A caller's access to the prefix of a document. Every failure is a ``KvError``."""

    def __init__(
        self, rpc: DocumentCalls, workers: Workers, prefix: bytes, caller: CallContext
    ) -> None:
        self.prefix = prefix
        if t.SYSTEM_PREFIX.startswith(self.prefix) or self.prefix.startswith(t.SYSTEM_PREFIX):
            message = f"the prefix must not be empty or cover {t.SYSTEM_PREFIX.decode()}"
            raise KvError(Code.INVALID_ARGUMENT, f"{message}; use one such as config/shop/")
        if problem := t.Reporter([self.prefix]).problem():
            raise KvError(Code.INVALID_ARGUMENT, problem)
        self.rpc = rpc
        self.caller = caller
        self._workers = workers

    async def compute(self, work: Callable[[], T]) -> T:
        """Run pure work off the event loop."""
        return await compute(self._workers, self.caller.address, work)

    async def listing(self) -> Listing:
        """Read the keys and their hints at one revision, with secret values."""
        state, size = t.PrefixStateResponse(), 0
        request = t.PrefixStateRequest(self.prefix, reveal=True)
        while True:
            page = await call_async(self.rpc.prefix_state, request, self.caller)
            state.revision = page.revision
            state.keys += page.keys
            size += sum(len(each.key) + len(each.past.value) for each in page.keys if each.past)
            if len(state.keys) > t.BATCH_CHANGES_MAX or size > DOCUMENT_BYTES_MAX:
                mebibytes = DOCUMENT_BYTES_MAX >> 20
                raise too_large(f"{t.BATCH_CHANGES_MAX:,} keys and {mebibytes} MiB in the store")
            if not page.next_key:
                return await self.compute(partial(Listing.of, state))
            request.revision, request.from_key = page.revision, page.next_key

    async def policies(self) -> Policies:
        """Read the policies of the keys."""
        request = t.PolicyListRequest(self.prefix, serializable=True)
        return Policies((await call_async(self.rpc.policy_list, request, self.caller)).policies)

    async def activity(self) -> PrefixActivity:
        """Read the rollouts in progress, and the instances that reject the stored values."""
        request = t.RolloutStatusRequest(self.prefix)
        status = await call_async(self.rpc.rollout_status, request, self.caller)
        return PrefixActivity.of(status, self.prefix)

    async def rejections(self, index: ReportIndex) -> list[str]:
        """Warn about the instances that reject the stored values. It never fails."""
        try:
            # Listing a large fleet would compete with the delivery of the change.
            if not await index.has_rejections():
                return []
            return list(PrefixActivity(rejecting=(await self.activity()).rejecting).warnings())
        except KvError as error:
            return [
                f"cannot check whether instances reject the values: {escape_text(error.message)}"
            ]

    async def broken_readers(
        self, changes: Sequence[PlannedChange], revision: int, deadline: float
    ) -> list[str]:
        """Warn about the readers that changes to the keys at a revision harm. It never fails."""
        values = _value_changes(changes)
        if not (values.puts or values.deletes):
            return []
        request = t.PolicyValidateRequest(
            [t.PutRequest(each.key, each.value) for each in values.puts],
            [t.DeleteRangeRequest(each.key) for each in values.deletes],
            hints=values.hints,
            readers_only=True,
        )
        caller = PlannedContext(**asdict(self.caller), revision=revision, deadline=deadline)
        try:
            warnings = (await call_async(self.rpc.policy_validate, request, caller)).warnings
        except KvError as error:
            warnings = [f"cannot check whether this breaks a reader: {error.message}"]
        return list(map(escape_text, warnings))

    async def consequences(self, changes: Sequence[PlannedChange]) -> list[str]:
        """Return the CLI's warnings about what some changes break or expose, except readers."""

        async def check() -> list[t.Notice]:
            reader = Reader(sender(self.rpc, self.caller))
            return await warnings_for(reader, _value_changes(changes), with_readers=False)

        return [each.text for each in await drive(self._workers, self.caller.address, check)]


def _value_changes(changes: Sequence[PlannedChange]) -> KeyChanges:
    return KeyChanges.of_plan([each for each in changes if each.changes_value])

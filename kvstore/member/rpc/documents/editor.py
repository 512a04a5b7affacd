"""Runs the engine (``kvstore/changes/``) for a member's callers, and reads a prefix as text."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from kvstore import types as t
from kvstore.changes import engine, planned, writer  # noqa: F401 - a quick step must not import them
from kvstore.changes.checks.pipeline import objections
from kvstore.changes.errors import contended
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing
from kvstore.changes.sources.document import check_format, check_prefix
from kvstore.changes.tags import state_tag
from kvstore.documents.editing.stored import TEXT_FORMATS, document_keys, stored_text, stored_tree
from kvstore.documents.keys import completed_prefix
from kvstore.documents.planning.described import document_changes
from kvstore.member.rpc.checks.dependencies import area_of
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.documents.host import MemberHost, MemberParts
from kvstore.member.rpc.documents.worker import drive
from kvstore.member.rpc.fairness.pool import RequestPool, owner_of
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.schemas.workers import Workers
from kvstore.store.auth.identity import Identity
from kvstore.types.batch import nested_operations

PENDING_MAX: Final = 256
RUNNING_MAX: Final = 8
"""How many plans may wait or run, and how many of them may hold a prefix's keys in memory."""


class StoredText(NamedTuple):
    """A prefix as text for an editor."""

    body: bytes
    revision: int
    etag: str
    is_empty: bool


class DocumentEditor:
    """Serves a member's requests for changes. Every coroutine raises ``KvError`` if it fails.

    Each takes the service through which it makes calls as the caller.
    """

    def __init__(
        self,
        access: SystemAccess,
        merged: Documents,
        workers: Workers,
        reports: ReportIndex,
        readers: CheckedReaders,
    ) -> None:
        instances = InstanceReaders(access, reports)
        self._parts = MemberParts(access, merged, reports, instances, readers)
        self._access = access
        self._workers = workers
        self._pending = RequestPool(PENDING_MAX, "document requests")
        self._running = asyncio.Semaphore(RUNNING_MAX)
        self._locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()
        self._batch_locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()
        self._own_locks: WeakValueDictionary[tuple[str, bytes], asyncio.Lock]
        self._own_locks = WeakValueDictionary()
        self._own_turns: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def read(
        self, rpc: object, prefix: bytes, text_format: str, caller: CallContext
    ) -> StoredText:
        """Read a prefix as text in which secrets are masked."""
        check_prefix(prefix)
        identity = await self._access.admit(t.PrefixStateRequest(prefix), caller)
        host = MemberHost(self._parts, rpc, caller, identity)
        async with self._exclusive(prefix, identity):
            work = partial(_stored_text, host, prefix, text_format)
            return await drive(self._workers, caller.address, work)

    async def change(
        self, rpc: object, request: t.ChangeRequest, caller: CallContext
    ) -> t.ChangeResponse:
        """Plan, check and commit a change."""
        response = await self._run(rpc, request, caller, lambda response: response)
        response.header = self._access.backend.header(response.revision or None)
        return response

    async def apply(
        self, rpc: object, write: t.ConfigApplyRequest, caller: CallContext
    ) -> t.ConfigApplyResponse:
        """Write a document or a patch."""
        source = t.DocumentSource(*(getattr(write, n) for n in t.DocumentSource.__struct_fields__))
        request = t.ChangeRequest(
            write.prefix,
            source,
            prune=write.prune,
            dry_run=write.dry_run,
            force=write.force,
            unmask=write.unmask,
            if_match=write.if_match,
            if_none_match=write.if_none_match,
            rollout=write.rollout,
            undecided=True,
        )
        response = await self._run(rpc, request, caller, _applied)
        response.header = self._access.backend.header(response.revision)
        return response

    async def objections(
        self, rpc: object, batch: t.BatchRequest, caller: CallContext, identity: Identity
    ) -> list[t.Notice]:
        """Check a rollout's writes, and add what that reads to the caller's read set."""
        host = MemberHost(self._parts, rpc, caller, identity)
        return await drive(self._workers, caller.address, partial(objections, host, batch))

    async def _run[T](
        self,
        rpc: object,
        request: t.ChangeRequest,
        caller: CallContext,
        convert: Callable[[t.ChangeResponse], T],
    ) -> T:
        prefix = request.prefix if request.keys else completed_prefix(request.prefix)
        # Nothing is parsed for a caller that may not read the prefix.
        is_parsed = request.document is not None or request.keys is not None
        needed = t.PrefixStateRequest(prefix)
        identity = await self._access.admit_current(needed if is_parsed else request, caller)
        turn = AsyncExitStack()
        # A batch waits for others only after a conflict, which most never have.
        take_turn = partial(self._take_turn, turn, request.batch) if request.batch else None
        host = MemberHost(
            self._parts, rpc, caller, identity, is_revert=bool(request.revert), take_turn=take_turn
        )

        async def work() -> T:
            return convert(await engine.run(host, request))

        async with turn if request.batch else self._exclusive(prefix, identity):
            if not host.has_time():
                raise contended()
            host.begin()
            past = request.revert
            if is_parsed or (past and (past.revision or past.time)):
                await host.prefetch(prefix, past)
            return await drive(self._workers, caller.address, work, lambda: host.is_quick)

    async def _take_turn(self, turn: AsyncExitStack, batch: t.BatchRequest) -> None:
        """Wait for the other batches in the same folder that have had a conflict."""
        operations = nested_operations([*batch.success, *batch.failure])
        writes = filter(None, (it.request_put or it.request_delete_range for it in operations))
        area = next((area_of(each.key) for each in writes), b"")
        await turn.enter_async_context(self._batch_locks.setdefault(area, asyncio.Lock()))

    @asynccontextmanager
    async def _exclusive(self, prefix: bytes, identity: Identity) -> AsyncIterator[None]:
        """Wait for this member's other requests for a prefix, which would invalidate the plan.

        An owner's requests first wait for each other, so that few are ahead of another owner's.
        """
        owner = owner_of(self._access.backend.machine.auth, identity)
        with self._pending.place(owner):
            async with (
                self._own_locks.setdefault((owner, prefix), asyncio.Lock()),
                self._own_turns.setdefault(owner, asyncio.Semaphore(RUNNING_MAX)),
                self._locks.setdefault(prefix, asyncio.Lock()),
                self._running,
            ):
                yield


async def _stored_text(host: MemberHost, prefix: bytes, text_format: str) -> StoredText:
    check_format(text_format, TEXT_FORMATS)
    listing, _ = await read_listing(host, prefix)
    policies = await Policies.read(host.send, prefix)
    tree = stored_tree(prefix, document_keys(prefix, listing))
    body = stored_text(prefix, tree, policies, text_format)
    return StoredText(body, listing.revision, state_tag(listing), not tree)


def _applied(response: t.ChangeResponse) -> t.ConfigApplyResponse:
    changes = list(document_changes(response.changes))
    warnings = [
        notice.text
        for notice in response.notices
        if notice.level != "note" and notice.kind != t.NoticeKind.KEPT_SECRET
    ]
    return t.ConfigApplyResponse(
        None,
        response.revision,
        response.etag,
        changes,
        warnings,
        response.rollout,
        response.kept_secrets,
    )

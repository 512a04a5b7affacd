"""Reads and writes a prefix as one document.

A write reads its prefix, plans on a thread, and sends one guarded batch or starts a rollout. Those
are ordinary calls as the caller, so permissions, policies, scheduling and the audit log apply.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.plan import Plan, RolloutInProgressError
from kvstore.changes.rollouts import PrefixActivity
from kvstore.documents.editing.body import Body, parse_body
from kvstore.documents.editing.stored import TEXT_FORMATS, document_keys, stored_text, stored_tree
from kvstore.documents.keys import completed_prefix
from kvstore.documents.output import FORMATS as MERGED_FORMATS
from kvstore.documents.parsing.reader import FORMATS
from kvstore.documents.planning.changes import validation_of
from kvstore.documents.planning.listing import Listing
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_errors import (
    BodyViolationError,
    DocumentConflictError,
    InvalidBodyError,
    StaleDocumentError,
)
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.documents.calls import DocumentCalls
from kvstore.member.rpc.documents.prefix import PrefixReader
from kvstore.member.rpc.documents.write_plan import (
    STATE_TAG_START,
    WritePlan,
    plan_write,
    state_tag,
)
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.records.rollouts import ROLLOUTS
from kvstore.member.rpc.request_size import ENVELOPE_BYTES, too_large, txn_bytes
from kvstore.member.rpc.rollouts.report_index import ReportIndex
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import call_async
from kvstore.shared.policy.checker import checks_values
from kvstore.shared.policy.missing import removal_advice
from kvstore.shared.policy.workers import Workers
from kvstore.store.auth.identity import Identity
from kvstore.util.quoting import escape_bytes, some_of
from kvstore.util.text_encoding import TextError, decode_text

PENDING_MAX: Final = 256
RUNNING_MAX: Final = 8
"""How many requests may wait or run, and how many of them may hold a prefix's keys in memory."""
ATTEMPTS_MAX: Final = 64
"""How often to plan again after a concurrent write, within the request's timeout."""
WARNINGS_SECONDS_MAX: Final = 8.0
"""How long a response waits for its warnings. Clients time out after ten seconds."""
READERS_SECONDS_MAX: Final = WARNINGS_SECONDS_MAX - 1
"""The check of readers is slow until the change is delivered, so it gets nearly all of that."""
_UNCHECKED: Final = (
    "the member is too busy to check readers; see 'kvstore readers' and 'kvstore rollout status'"
)
_NOT_A_MERGE_PATCH: Final = (
    "JSON Patch (RFC 6902) is not supported; send a JSON Merge Patch (RFC 7396), which is an "
    'object with the new values, such as {"db": {"port": 6432}}, and null for a deletion'
)


class StoredText(NamedTuple):
    """A prefix as text for an editor."""

    body: bytes
    revision: int
    etag: str
    is_empty: bool


class DocumentEditor:
    """Serves a member's document requests. Every coroutine raises ``KvError`` if it fails."""

    def __init__(
        self, access: SystemAccess, merged: Documents, workers: Workers, reports: ReportIndex
    ) -> None:
        self._reports = reports
        self._instances = InstanceReaders(access, reports)
        self._access = access
        self._backend = access.backend
        self._merged = merged
        self._workers = workers
        self._pending = 0
        self._running = asyncio.Semaphore(RUNNING_MAX)
        self._locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()

    async def read(
        self, rpc: DocumentCalls, prefix: bytes, text_format: str, caller: CallContext
    ) -> StoredText:
        """Read a prefix as text in which secrets are masked."""
        _check_format(text_format, TEXT_FORMATS)
        reader = PrefixReader(rpc, self._workers, prefix, caller)
        await self._access.admit(t.PrefixStateRequest(prefix), caller)
        async with self._exclusive(prefix):
            listing, policies = await reader.listing(), await reader.policies()

            def render() -> StoredText:
                tree = stored_tree(prefix, document_keys(prefix, listing))
                body = stored_text(prefix, tree, policies, text_format)
                return StoredText(body, listing.revision, state_tag(listing), not tree)

            return await reader.compute(render)

    @asynccontextmanager
    async def _exclusive(self, prefix: bytes) -> AsyncIterator[None]:
        """Wait for this member's other requests for a prefix, which would invalidate the plan."""
        if self._pending >= PENDING_MAX:
            error = ErrorKind.TOO_MANY_REQUESTS.error()
            error.hint = f"a member accepts {PENDING_MAX} document requests at a time; retry later"
            raise error
        self._pending += 1
        try:
            async with self._locks.setdefault(prefix, asyncio.Lock()), self._running:
                yield
        finally:
            self._pending -= 1

    async def apply(
        self, rpc: DocumentCalls, request: t.ConfigApplyRequest, caller: CallContext
    ) -> t.ConfigApplyResponse:
        """Write a document or a patch, planning again whenever another write interferes."""
        deadline = self._backend.deadline(caller)
        request = replace(request, prefix=completed_prefix(request.prefix))
        identity = await self._access.admit_current(request, caller)
        reader = PrefixReader(rpc, self._workers, request.prefix, caller)
        formats = ("json",) if request.patch else TEXT_FORMATS if request.stored else FORMATS
        if request.whole and (request.patch or request.stored or request.profile):
            raise InvalidBodyError("'whole' cannot be combined with a patch, 'stored' or 'profile'")
        _check_format(request.format, ("yaml", "json") if request.whole else formats)
        if request.patch and _is_array(request.document):
            raise InvalidBodyError(_NOT_A_MERGE_PATCH, 1)
        parse = partial(parse_body, request.document, request.format, request.profile)
        async with self._exclusive(request.prefix):
            if self._backend.loop.time() >= deadline:
                raise _contended()
            body = await reader.compute(parse)
            for _ in range(ATTEMPTS_MAX):
                if response := await self._attempt(reader, request, body, identity):
                    response.header = self._backend.header(response.revision)
                    return response
                if self._backend.loop.time() >= deadline:
                    break
        raise _contended()

    async def _attempt(
        self, reader: PrefixReader, request: t.ConfigApplyRequest, body: Body, identity: Identity
    ) -> t.ConfigApplyResponse | None:
        """Plan and write, or return None if the keys changed in between."""
        # Read first, so that a rollout that commits in the meantime is in one of the two results.
        activity = PrefixActivity()
        if await self._access.rollouts(ROLLOUTS, [reader.prefix]):
            activity = PrefixActivity((await reader.activity()).rollouts)
        listing = await reader.listing()
        if request.if_match and not await self._has_tag(reader, listing, request.if_match):
            raise _stale(reader.prefix, request.if_match)
        if request.if_none_match and await self._has_tag(reader, listing, request.if_none_match):
            raise StaleDocumentError("the document exists")
        state = listing, await reader.policies(), activity, self._forbidden(identity)
        write = await reader.compute(partial(plan_write, request, body, *state))
        plan, response = write.plan, write.response
        try:
            plan.check_rollouts(any_key=False)
        except RolloutInProgressError as error:
            raise DocumentConflictError(str(error)) from None
        if not plan.changes:
            response.warnings += await reader.rejections(self._reports)
            return response
        await self._authorize(write, reader.caller, identity)
        await self._check(reader, write)
        response.warnings += await reader.consequences(plan.changes)
        if not (request.patch or request.stored):
            response.warnings += await self._file_warnings(reader.prefix, body, listing)
        # These checks only warn, and take seconds in a large fleet, so the write does not wait.
        deadline = self._backend.loop.time() + READERS_SECONDS_MAX
        checks = [
            asyncio.create_task(reader.rejections(self._reports)),
            asyncio.create_task(reader.broken_readers(plan.changes, listing.revision, deadline)),
        ]
        try:
            is_done = await self._perform(reader, request, write, listing)
            await asyncio.wait(checks, timeout=WARNINGS_SECONDS_MAX)
            for check in checks:
                warnings = check.result() if check.done() else [_UNCHECKED]
                response.warnings += [each for each in warnings if each not in response.warnings]
        finally:
            for check in checks:
                check.cancel()
        return response if is_done else None

    async def _file_warnings(self, prefix: bytes, body: Body, listing: Listing) -> list[str]:
        """Warn about uploading a document to a prefix that holds the files of a folder."""
        if any(prefix + leaf.name in listing.items for leaf in body.leaves):
            return []
        if not any(
            prefix.startswith(tuple(it)) for it in await self._instances.file_layers(prefix)
        ):
            return []
        name = escape_bytes(prefix)
        return [
            f"instances read each key under {name} as a file, so they do not get this document "
            f"as one; to store a file, use PUT /v1/kv/{name}FILE"
        ]

    async def _perform(
        self,
        reader: PrefixReader,
        request: t.ConfigApplyRequest,
        write: WritePlan,
        listing: Listing,
    ) -> bool:
        """Write, roll out or preview a plan. Return False if the keys have changed since."""
        plan, response = write.plan, write.response
        if request.rollout is not None:
            rollout = _rollout_of(plan, request.rollout)
            start = t.RolloutStartRequest(rollout, request.dry_run)
            started = await call_async(reader.rpc.rollout_start, start, reader.caller)
            response.warnings += [
                each for each in started.warnings if each not in response.warnings
            ]
            response.rollout = "" if request.dry_run else rollout.id
        elif request.dry_run:
            response.warnings += _unmet_rules(plan, reader.caller)
        else:
            written = await call_async(reader.rpc.batch, write.batch, reader.caller)
            if not written.succeeded:
                return False
            assert written.header is not None, "response has no header"
            response.revision = written.header.revision
            response.etag = state_tag(listing, plan.changes, response.revision)
        return True

    def _forbidden(self, identity: Identity) -> Callable[[bytes], bool]:
        auth = self._backend.machine.auth
        if not auth.enabled or auth.is_root(identity.user):
            return lambda _: False
        writable = auth.access(identity.user).write
        return lambda key: not writable.covers_key(key)

    async def _has_tag(self, reader: PrefixReader, listing: Listing, tags: list[str]) -> bool:
        """Check for the tag of the stored text, or of the merged document in any format."""
        if "*" in tags:
            return bool(listing.items)
        if state_tag(listing) in tags:
            return True
        if all(tag.startswith(STATE_TAG_START) for tag in tags):
            return False
        # The view is at least as new as the listing, and the write fails if they differ.
        read = t.ConfigViewRequest(t.Reporter([reader.prefix]), hints=True)
        view = await call_async(reader.rpc.config_view, read, reader.caller)
        for name in MERGED_FORMATS:
            building = self._merged.start(view, name, reader.caller.address, as_json=False)
            document = await self._access.outcome(building.then)
            if document.problem is None and document.digest in tags:
                return True
        return False

    async def _authorize(self, write: WritePlan, caller: CallContext, identity: Identity) -> None:
        """Check the write permissions. The error names the keys, which the caller may read."""
        try:
            await self._access.admit(write.batch, caller)
        except KvError as error:
            if ErrorKind.PERMISSION_DENIED.matches(error):
                keys = filter(self._forbidden(identity), (each.key for each in write.plan.changes))
                if names := list(map(escape_bytes, keys)):
                    error.hint = f"this change needs write permission on {some_of(names)}"
            raise

    async def _check(self, reader: PrefixReader, write: WritePlan) -> None:
        """Check the size and the schemas, including the rules that span keys."""
        size = await reader.compute(partial(txn_bytes, write.batch))
        if size + ENVELOPE_BYTES > self._backend.config.max_request_bytes:
            raise too_large(size, self._backend.config.max_request_bytes)
        if any(map(checks_values, write.plan.policies)):
            request = validation_of(write.plan.changes, whole=True)
            result = await call_async(reader.rpc.policy_validate, request, reader.caller)
            if result.violations:
                advice = removal_advice(result.violations, (each.key for each in request.deletes))
                raise BodyViolationError(result.violations, write.lines, advice)
            write.response.warnings += result.warnings


def _contended() -> KvError:
    return KvError(Code.ABORTED, "nothing was written: there are too many other writes; retry")


def _stale(prefix: bytes, tags: Sequence[str]) -> KvError:
    """Return the error for an ``If-Match`` that does not hold."""
    error = StaleDocumentError("the document has changed, or does not exist")
    if not all(tag == "*" or tag.startswith(STATE_TAG_START) for tag in tags):
        # A hash does not show which layers it covers.
        error.hint = (
            f"Nothing was written. Read only {escape_bytes(prefix)} with the parameter 'stored', "
            "make your change again, and retry with that 'ETag'. Even if the document is "
            "unchanged, the 'ETag' of a read with several prefixes never matches."
        )
    return error


def _is_array(document: bytes) -> bool:
    try:
        return decode_text(document, "the patch").lstrip().startswith("[")
    except TextError:
        return False


def _check_format(name: str, formats: Sequence[str]) -> None:
    if name not in formats:
        raise InvalidBodyError(f"'format' must be one of {', '.join(formats)}")


def _rollout_of(plan: Plan, settings: t.Rollout) -> t.Rollout:
    """Return a rollout of a plan for the leader to drive."""
    return replace(
        settings,
        prefix=plan.prefix,
        id=settings.id or secrets.token_hex(8),
        changes=[change.for_rollout() for change in plan.changes],
        by_leader=True,
    )


def _unmet_rules(plan: Plan, caller: CallContext) -> list[str]:
    """Return why a direct write would be rejected. A preview comes before choosing a method."""
    problems = []
    checks = [] if caller.emergency else [partial(plan.check_direct)]
    for check in (*checks, partial(plan.check_message, caller.message)):
        try:
            check()
        except KvError as error:
            problems.append(error.message)
    return problems

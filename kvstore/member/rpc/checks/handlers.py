"""The call that checks writes, and the order of its checks."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.table import REJECTING_KINDS
from kvstore.documents.hints import BOOLEANS
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.checks.broken_references import find_broken_references
from kvstore.member.rpc.checks.changed_layers import ChangedLayers
from kvstore.member.rpc.checks.deleted_secrets import find_deleted_secrets
from kvstore.member.rpc.checks.gate import Gate
from kvstore.member.rpc.checks.layer_writes import LayerWrites
from kvstore.member.rpc.checks.nested_keys import find_nested
from kvstore.member.rpc.checks.new_booleans import boolean_hints
from kvstore.member.rpc.checks.overridden_secrets import find_overridden_secrets
from kvstore.member.rpc.checks.put_check import PutCheck
from kvstore.member.rpc.checks.reader_check import ReaderChecks
from kvstore.member.rpc.checks.respelled_secrets import find_respelled
from kvstore.member.rpc.checks.secret_files import find_secret_files
from kvstore.member.rpc.checks.secret_holders import find_holders
from kvstore.member.rpc.checks.type_check import TypeCheck
from kvstore.member.rpc.checks.writes import MemberCheck, Writes
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.fairness.pool import RequestPool, owner_of
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import Visibility
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import Checker
from kvstore.store.auth.authorize import Identity, read_coverage, write_coverage
lazy from kvstore.member.rpc.checks.dependencies import Dependencies
lazy from kvstore.member.rpc.checks.spanning_rules import SpanningCheck

BUILD_SECONDS: Final = 4.0
"""How long a check builds documents. Clients wait for ten seconds by default."""
BUILD_SHARE: Final = 0.4
BUILD_SECONDS_MAX: Final = 60.0
"""If the caller gives a timeout, the check takes this share of it instead, up to this limit."""
CHECKS_MAX: Final = 1024
"""The maximum number of calls in progress. Most are quick, and the others take turns."""

_TOO_BUSY: Final = "the member is too busy"


class CheckHandlers:
    """The handler of ``Documents/Check``.

    Attributes:
        gate: Decides which plain writes need the checks.
        readers_under: Lists what the keys under a prefix are checked for. It does not authorize.
        definitions_under: Returns the definitions among those, also without authorizing.
    """

    def __init__(
        self,
        access: SystemAccess,
        documents: Documents,
        checker: Checker,
        tasks: Tasks,
        readers: CheckedReaders,
    ) -> None:
        self._access = access
        self._backend = backend = access.backend
        self._checker = checker
        self._documents = documents
        self._tasks = tasks
        self._in_progress = RequestPool(CHECKS_MAX, "checks")
        self._checked_readers = readers
        self.readers_under = readers.under
        self.definitions_under = readers.definitions
        self.types = types = TypeCheck(backend, checker, tasks)
        self._puts = PutCheck(backend, checker, readers)
        self._readers = ReaderChecks(access, documents, readers)
        in_layers = LayerWrites(backend, readers)
        self._masking = (
            MemberCheck(partial(find_overridden_secrets, backend, documents)),
            MemberCheck(partial(find_respelled, backend)),
            MemberCheck(partial(find_holders, backend, checker)),
        )
        """These run first, and have no deadline. Their failure fails the call."""
        self._building = (
            MemberCheck(types.run, types.applies_to_put, types.applies_to_deletion),
            MemberCheck(self._readers.run, in_layers.applies_to_put, in_layers.applies_to_deletion),
            MemberCheck(partial(find_broken_references, access, documents, readers)),
        )
        """If these miss the deadline, the response is unfinished."""
        self._quick = (
            MemberCheck(partial(find_nested, access)),
            MemberCheck(partial(find_secret_files, backend)),
            MemberCheck(partial(find_deleted_secrets, access)),
        )
        self.gate = Gate(
            lambda: backend.applier.machine, (*self._masking, *self._building, *self._quick)
        )

    def check(
        self, request: t.CheckRequest, caller: CallContext, reply: Reply[t.CheckResponse]
    ) -> None:
        """Find what writes would do to documents, without applying them."""

        def admitted(identity: Identity) -> None:
            self._tasks.start(self._check_if_room(request, caller, identity), reply)

        admit = partial(self._backend.admit, request, caller, reply, admitted)
        self._backend.read(caller, reply, admit)

    async def of_policy(
        self,
        policy: t.Policy,
        readers: Sequence[t.ConfigReader],
        caller: CallContext,
        identity: Identity,
    ) -> list[str]:
        """Describe the readers that an authorized, proposed policy would break."""
        readers = [each for each in readers if not each.is_layout]
        writes = self._writes(t.CheckRequest(), readers, caller, identity, policy)
        if not await _run_until(self._deadline(caller), [self._readers.run], writes):
            return [f"cannot check whether this breaks a reader: {_TOO_BUSY}"]
        return [each.text for each in writes.findings]

    async def view_violations(
        self,
        prefixes: Sequence[bytes],
        changes: Mapping[bytes, bytes | None],
        hints: Mapping[bytes, str],
        revision: int,
        proposed: t.Policy | None = None,
    ) -> list[t.Violation]:
        """Return the violations that the readers of some layers see, with some changes.

        It does not authorize.

        Raises:
            KvError: The validation threads are overloaded.
        """
        puts = [t.PutRequest(key, value) for key, value in changes.items() if value is not None]
        deletes = [t.DeleteRangeRequest(key) for key, value in changes.items() if value is None]
        subject_of, own = self.subject_of, tuple(prefixes)
        check = SpanningCheck(
            self._backend,
            self._checker,
            own,
            puts=puts,
            deletes=deletes,
            hints=hints,
            revision=revision,
        )
        violations = await check.of_layers(own, proposed)
        # A policy may cover more than the instance may read.
        return [
            each
            for each in violations
            if (each.key if changes.get(each.key) else subject_of(each, revision)).startswith(own)
        ]

    def subject_of(self, violation: t.Violation, revision: int = 0) -> bytes:
        """Return the key whose readers may see a violation of the rules that span keys.

        A level that holds no value itself, such as ``config/shop``, belongs to the keys below it.
        """
        key = violation.key
        is_key = key.endswith(b"/") or self._backend.machine.store.get(key, revision) is not None
        return key if is_key else key + b"/"

    async def _check_if_room(
        self, request: t.CheckRequest, caller: CallContext, identity: Identity
    ) -> t.CheckResponse:
        with self._in_progress.place(owner_of(self._backend.machine.auth, identity)):
            return await self._check(request, caller, identity)

    async def _check(
        self, request: t.CheckRequest, caller: CallContext, identity: Identity
    ) -> t.CheckResponse:
        written = [put.key for put in request.puts]
        # Neighboring folders have a short common prefix, under which nearly every service reads.
        only_folders = request.folders and not (request.puts or request.deletes)
        readers = [] if only_folders else await self.readers_under(request.common_prefix, written)
        hints = await self._boolean_hints(request, readers, caller, identity)
        hinted = replace(request, hints=[*request.hints, *hints])
        writes = self._writes(hinted, readers, caller, identity)
        response = await self._findings(writes)
        response.hints = hints
        if caller.reads is not None:
            # The read set must not refer to itself through the caller.
            again = partial(
                self._holds_for, hinted, replace(caller, reads=None), identity, response
            )
            await Dependencies(self._access, self._checked_readers, writes, again).add_to(
                caller.reads
            )
        return response

    async def _holds_for(
        self,
        request: t.CheckRequest,
        caller: CallContext,
        identity: Identity,
        earlier: t.CheckResponse,
        readers: list[t.ConfigReader],
    ) -> bool:
        """Check some readers again. A kind of finding that did not reject the change never does."""
        later = await self._findings(self._writes(request, readers, caller, identity))
        new_kinds = {each.kind for each in later.findings} - {it.kind for it in earlier.findings}
        return (
            new_kinds.isdisjoint(REJECTING_KINDS)
            and (earlier.is_unfinished or not later.is_unfinished)
            and all(each in earlier.retyped for each in later.retyped)
        )

    async def _findings(self, writes: Writes) -> t.CheckResponse:
        request, caller = writes.request, writes.caller
        response = t.CheckResponse(self._backend.header(), writes.findings, retyped=writes.retyped)
        for check in self._masking:
            writes.findings.extend(await check.run(writes))
        if request.masking_only:
            return response
        deadline, building = self._deadline(caller), [each.run for each in self._building]
        response.is_unfinished = not await _run_until(deadline, building, writes)
        for check in self._quick:
            writes.findings.extend(await check.run(writes))
        # This check only warns, so it is no reason to fail a change.
        if not (response.is_unfinished or await _run_until(deadline, [self._puts.run], writes)):
            text = f"cannot check whether the stored files stay readable: {_TOO_BUSY}"
            writes.findings.append(t.Notice.warning(t.NoticeKind.UNCHECKED, text))
        return response

    def _deadline(self, caller: CallContext) -> float:
        own = caller.timeout_seconds
        seconds = BUILD_SECONDS if own is None else min(own * BUILD_SHARE, BUILD_SECONDS_MAX)
        return self._backend.loop.time() + seconds

    def _writes(
        self,
        request: t.CheckRequest,
        readers: Sequence[t.ConfigReader],
        caller: CallContext,
        identity: Identity,
        policy: t.Policy | None = None,
    ) -> Writes:
        auth = self._backend.machine.auth
        readable, writable = read_coverage(auth, identity), write_coverage(auth, identity)
        layers = ChangedLayers(self._access, self.view_violations, policy or request)
        ranges = [(each.key, each.range_end) for each in request.deletes]
        ranges += [range_of(policy.prefix)] if policy else [(it.key, b"") for it in request.puts]
        may_write = not request.folders and all(writable.covers(*each) for each in ranges)
        puts = request.puts if request.is_planned else self._changing(request, identity)
        return Writes(
            request,
            caller,
            identity,
            puts,
            layers.hints,
            readers,
            layers,
            readable,
            Visibility(auth, identity),
            may_write,
            [],
            [],
        )

    def _changing(self, request: t.CheckRequest, identity: Identity) -> list[t.PutRequest]:
        """Omit the puts that repeat a readable value, which has had its warnings."""
        may_read = read_coverage(self._backend.machine.auth, identity).covers_key
        hinted = {each.key for each in request.hints}

        def changes_nothing(put: t.PutRequest) -> bool:
            record = self._access.store.get(put.key) if may_read(put.key) else None
            return record is not None and record.value == put.value and put.key not in hinted

        return [put for put in request.puts if not changes_nothing(put)]

    async def _boolean_hints(
        self,
        request: t.CheckRequest,
        readers: Sequence[t.ConfigReader],
        caller: CallContext,
        identity: Identity,
    ) -> list[t.KeyHint]:
        """Return the hints for new Booleans. A plan has decided its types."""
        if request.is_planned or not any(put.value in BOOLEANS for put in request.puts):
            return []
        writes = self._writes(request, readers, caller, identity)
        keys = [it.key for it in writes.puts if it.value in BOOLEANS and it.key not in writes.hints]
        return await boolean_hints(self._backend.machine.store, self._documents, writes, keys)


async def _run_until(
    deadline: float, checks: Sequence[Callable[[Writes], Awaitable[list[t.Notice]]]], writes: Writes
) -> bool:
    """Add the findings of some checks, and return False if the member lacks the time for them."""
    try:
        async with asyncio.timeout_at(deadline):
            for check in checks:
                writes.findings.extend(await check(writes))
    except TimeoutError:
        return False
    except KvError as error:
        is_late = error.code is Code.DEADLINE_EXCEEDED or ErrorKind.COMPACTED.matches(error)
        if is_late or ErrorKind.TOO_MANY_REQUESTS.matches(error):
            return False
        raise
    return True

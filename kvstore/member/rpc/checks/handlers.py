"""The call that checks writes, and the order of its checks."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.documents.hints import HINT_LENGTH_MAX
from kvstore.documents.keys import CHECKED_PUTS_MAX
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.checks.gate import Gate
from kvstore.member.rpc.checks.known_layers import KnownLayers
from kvstore.member.rpc.checks.layer_writes import LayerWrites
from kvstore.member.rpc.checks.put_check import PutCheck
from kvstore.member.rpc.checks.reader_check import ReaderCheck
from kvstore.member.rpc.checks.respelled_secrets import find_respelled
from kvstore.member.rpc.checks.secret_files import find_secret_files
from kvstore.member.rpc.checks.secret_holders import find_holders
from kvstore.member.rpc.checks.spanning_rules import SpanningCheck
from kvstore.member.rpc.checks.turns import Turns
from kvstore.member.rpc.checks.type_check import BOOLEANS, TypeCheck
from kvstore.member.rpc.checks.writes import MemberCheck, Writes
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import Checker
from kvstore.store.auth.authorize import Identity, read_coverage

CHECK_SECONDS_MAX: Final = 60.0
CHECKS_MAX: Final = 1024
"""The maximum number of calls in progress. Most are quick, and the others take turns."""

TOO_BUSY: Final = "the member is too busy; see 'kvstore readers' and 'kvstore rollout status'"


class CheckHandlers:
    """The handler of ``Documents/Check``.

    Attributes:
        gate: Decides which plain writes need the checks.
        readers_under: Lists the readers of any key under a prefix. It does not authorize.
    """

    def __init__(
        self,
        access: SystemAccess,
        documents: Documents,
        checker: Checker,
        tasks: Tasks,
        layers: KnownLayers,
        readers_under: Callable[[bytes], Awaitable[list[t.ConfigReader]]],
    ) -> None:
        self._access = access
        self._backend = backend = access.backend
        self._documents = documents
        self._checker = checker
        self._tasks = tasks
        self._turns = Turns()
        self._in_progress = 0
        self.readers_under = readers_under
        self.types = types = TypeCheck(backend, checker, tasks)
        self._puts = PutCheck(backend, checker)
        in_layers = LayerWrites(backend, layers)
        self._checks = (
            MemberCheck(types.run, types.applies_to_put, types.applies_to_deletion),
            MemberCheck(self._puts.run),
            MemberCheck(self._of_readers, in_layers.applies_to_put, in_layers.applies_to_deletion),
            MemberCheck(partial(find_respelled, backend)),
            MemberCheck(partial(find_holders, backend, checker)),
            MemberCheck(partial(find_secret_files, backend)),
        )
        self.gate = Gate(self._checks)

    def check(
        self, request: t.CheckRequest, caller: CallContext, reply: Reply[t.CheckResponse]
    ) -> None:
        """Find what writes would do to documents, without applying them."""

        def admitted(identity: Identity) -> None:
            self._tasks.start(self._check_in_time(request, caller, identity), reply)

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
        check = self._reader_check(policy, caller, identity)
        return [each.text for each in await check.run(readers, self._turns)]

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

    async def _check_in_time(
        self, request: t.CheckRequest, caller: CallContext, identity: Identity
    ) -> t.CheckResponse:
        """Check for only as long as the caller waits."""
        if self._in_progress >= CHECKS_MAX:
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        seconds = CHECK_SECONDS_MAX if caller.timeout_seconds is None else caller.timeout_seconds
        self._in_progress += 1
        try:
            async with asyncio.timeout(min(seconds, CHECK_SECONDS_MAX)):
                return await self._check(request, caller, identity)
        except TimeoutError:
            raise KvError(Code.DEADLINE_EXCEEDED, TOO_BUSY) from None
        finally:
            self._in_progress -= 1

    async def _check(
        self, request: t.CheckRequest, caller: CallContext, identity: Identity
    ) -> t.CheckResponse:
        response = t.CheckResponse(self._backend.header())
        readers = await self.readers_under(request.common_prefix)
        may_read = read_coverage(self._backend.machine.auth, identity).covers_key
        hints = {each.key: each.hint[:HINT_LENGTH_MAX] for each in request.hints}

        def changes_nothing(put: t.PutRequest) -> bool:
            record = self._access.store.get(put.key) if may_read(put.key) else None
            return record is not None and record.value == put.value and put.key not in hints

        puts = request.puts
        if not request.is_planned:
            # A stored value has had its warnings.
            puts = [put for put in puts if not changes_nothing(put)]
            untyped = [put for put in puts if put.value in BOOLEANS and put.key not in hints]
            response.hints = self._boolean_hints(untyped, readers, may_read)
            hints |= {each.key: each.hint for each in response.hints}
            request = replace(request, hints=[*request.hints, *response.hints])
        writes = Writes(request, caller, identity, puts, hints, readers, may_read, [])
        for check in self._checks:
            writes.findings.extend(await check.run(writes))
        response.findings = writes.findings
        return response

    def _boolean_hints(
        self,
        puts: Sequence[t.PutRequest],
        readers: Sequence[t.ConfigReader],
        may_read: Callable[[bytes], bool],
    ) -> list[t.KeyHint]:
        """Return the hints for new Booleans. An override keeps the type of the value below it."""
        return [
            t.KeyHint(put.key, hint)
            for put in puts[:CHECKED_PUTS_MAX]
            if (hint := self.types.boolean_hint(put.key, may_read))
            and not self._puts.inherits_type(put.key, readers, may_read)
        ]

    async def _of_readers(self, writes: Writes) -> list[t.Notice]:
        if not writes.readers:
            return []
        check = self._reader_check(writes.request, writes.caller, writes.identity)
        return await check.run(writes.readers, self._turns)

    def _reader_check(
        self, change: t.CheckRequest | t.Policy, caller: CallContext, identity: Identity
    ) -> ReaderCheck:
        return ReaderCheck(
            self._access, self._documents, self.view_violations, change, caller, identity
        )

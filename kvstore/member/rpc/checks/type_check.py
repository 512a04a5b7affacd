"""Finds the puts whose text does not have the type of their key, and those that add a Boolean.

A key that ends with a slash is a file that is stored whole, so its type is a JSON or YAML object.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.hints import BOOLEANS, Hint
from kvstore.documents.layers import is_unquoted, type_warning
from kvstore.documents.type_markers import may_have_marker
from kvstore.documents.whole_file import is_whole_file, whole_file_warning
from kvstore.errors import Code, KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.new_booleans import hint_in_file
from kvstore.member.rpc.checks.writes import GateReads, Writes, findings_of
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import PREFIX_SECONDS, Checker, key_text
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.store.mvcc.footprint import Detail
from kvstore.store.mvcc.value_types import current_hint, current_type
lazy from kvstore.member.rpc.checks.dependencies import area_of

WARNINGS_MAX: Final = 5
"""REST sends each warning as a header, and proxies limit the size of those."""


class Misfits(NamedTuple):
    """A line about each put that does not fit.

    Attributes:
        mistyped: The puts that replace a value of the key's type with a string.
        unquoted: Those like YAML's ``off`` over ``on``, which keep the stored value's form. They
            are harmless, unless the stored value is the put's own, because it was applied.
        warnings: The others.
    """

    mistyped: list[str]
    unquoted: list[str]
    warnings: list[str]


class _Suspect(NamedTuple):
    """A put that may not fit. ``replaced`` is the stored value, if the put inherits its type."""

    put: t.PutRequest
    kind: str
    policy: t.Policy | None
    replaced: bytes | None


class TypeCheck:
    """Compares values with the types that their keys have on this member. It does not authorize."""

    def __init__(self, backend: Backend, checker: Checker, tasks: Tasks) -> None:
        self._applier = backend.applier
        self._checker = checker
        self._tasks = tasks

    def applies_to_put(self, key: bytes, value: bytes, reads: GateReads) -> bool:
        """Accept a whole file, and a key that has or gets a hint."""
        store = self._applier.machine.store
        if key.endswith(b"/"):
            return True
        if key in store.hints.keys and (current_hint(store, key) or current_type(store, key)):
            return True
        if value not in BOOLEANS:
            return False
        if store.get(key) is None and (area := area_of(key)):
            reads.append((Detail.HINTS, *range_of(area)))
        return bool(hint_in_file(store, key))

    def applies_to_deletion(self, keys: Collection[bytes], reads: GateReads) -> bool:
        """Accept the keys whose puts it checks."""
        return any(self.applies_to_put(key, b"", reads) for key in keys)

    async def run(self, writes: Writes) -> list[t.Notice]:
        """Find the plain puts that do not fit. The planner has checked the types of a plan.

        Raises:
            KvError: The member is overloaded, or parsing takes too long.
        """
        request = writes.request
        if request.is_planned or not (suspects := self._suspects(request.puts, writes.hints)):
            return []
        misfits = await self._check_on_thread(suspects, writes.caller.address)
        return findings_of(misfits.mistyped, t.NoticeKind.WRONG_TYPE) + findings_of(
            misfits.warnings
        )

    def may_have_type(self, replaced: t.KeyValue) -> bool:
        """Return whether the put that replaced a version needs ``check``. This is a hot path."""
        store = self._applier.machine.store
        if replaced.key not in store.hints.keys and not may_have_marker(replaced.value):
            return False
        return bool(current_type(store, replaced.key))

    def check(
        self, puts: Sequence[t.PutRequest], caller: CallContext, reply: Reply[list[str]]
    ) -> None:
        """Reply with the warnings, never with an error, since the puts may have been applied."""
        suspects = self._suspects(puts, {})
        if not suspects:
            reply([])
            return

        def done(result: Misfits | KvError) -> None:
            if isinstance(result, KvError):
                reply([_unchecked(result.message)])
            else:
                reply([*chain(*result)])

        self._tasks.start(self._check_on_thread(suspects, caller.address), done)

    def _suspects(self, puts: Sequence[t.PutRequest], hints: Mapping[bytes, str]) -> list[_Suspect]:
        store, suspects = self._applier.machine.store, []
        for put in puts:
            kind = "" if put.ignore_value else current_type(store, put.key)
            if put.key in hints:
                kind = Hint.decode(hints[put.key]).kind
            elif kind == "null":
                continue  # Null stands for a value that is not set, and says nothing of its type.
            # Lists and objects are slow to parse, so they are left to the validation threads.
            if is_whole_file(put.key, put.value) or kind == "json" or type_warning(kind, put.value):
                record = None if put.key in hints else store.get(put.key)
                replaced = None if record is None else record.value
                suspects.append(_Suspect(put, kind, store.policies.rules(put.key), replaced))
        return suspects

    async def _check_on_thread(self, suspects: list[_Suspect], client: str) -> Misfits:
        try:
            return await self._checker.run(client, partial(self._misfits, suspects), PREFIX_SECONDS)
        except TimeLimitExceeded:
            problem = f"parsing took more than {PREFIX_SECONDS:g} s"
            raise KvError(Code.DEADLINE_EXCEEDED, problem) from None

    def _misfits(self, suspects: list[_Suspect], limit: TimeLimit) -> Misfits:
        result = Misfits([], [], [])
        for put, kind, policy, replaced in suspects:
            limit.tick()
            if policy and self._checker.validator(policy, limit).shape_at(put.key).names_type:
                continue
            if is_whole_file(put.key, put.value):
                problem, had_type = whole_file_warning(put.value, limit.tick), False
            else:
                problem = type_warning(kind, put.value, limit.tick)
                had_type = replaced is not None and not type_warning(kind, replaced, limit.tick)
            if problem:
                lines = result.mistyped if had_type else result.warnings
                if is_unquoted(kind, put.value) and is_unquoted(kind, replaced or b""):
                    lines = result.unquoted
                lines.append(f"{key_text(put.key)}: {problem}")
        for lines in result:
            if (more := len(lines) - WARNINGS_MAX + 1) > 1:
                lines[-more:] = [f"{more} more values do not have the type of their key"]
        return result


def _unchecked(reason: str) -> str:
    return f"cannot check whether the values have the types of their keys: {reason}"

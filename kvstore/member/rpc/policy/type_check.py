"""Warnings about puts whose text does not have the type of their key. Such puts succeed.

A key that ends with a slash is a file that is stored whole, so its type is a JSON or YAML object.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.layers import type_warning
from kvstore.documents.type_markers import may_have_marker
from kvstore.documents.whole_file import is_whole_file, whole_file_warning
from kvstore.errors import KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.waiter import Tasks
from kvstore.shared.policy.checker import PREFIX_SECONDS, Checker, key_text
from kvstore.shared.policy.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.store.mvcc.value_types import current_type

WARNINGS_MAX: Final = 5
"""REST sends each warning as a header, and proxies limit the size of those."""


def is_always_checked(key: bytes) -> bool:
    """Return whether a key is a gateway document or a whole file, which need no recorded type."""
    return key.startswith(b"gateway/") or key.endswith(b"/")


class _Suspect(NamedTuple):
    put: t.PutRequest
    kind: str
    policy: t.Policy | None


class TypeCheck:
    """Compares values with the types that their keys have on this member. It does not authorize."""

    def __init__(self, backend: Backend, checker: Checker, tasks: Tasks) -> None:
        self._applier = backend.applier
        self._checker = checker
        self._tasks = tasks

    def is_checked(self, key: bytes) -> bool:
        """Return whether REST and Python write a key through the engine."""
        return is_always_checked(key) or self.has_type(key)

    def has_type(self, key: bytes) -> bool:
        """Return whether a key has a recorded type. This is a hot path."""
        store = self._applier.machine.store
        return key in store.hints and bool(current_type(store, key))

    def may_have_type(self, replaced: t.KeyValue) -> bool:
        """Return whether the put that replaced a version needs ``check``. This is a hot path."""
        store = self._applier.machine.store
        if replaced.key not in store.hints and not may_have_marker(replaced.value):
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

        def done(result: list[str] | KvError) -> None:
            reply([_unchecked(result.message)] if isinstance(result, KvError) else result)

        self._tasks.start(self._check_on_thread(suspects, caller.address), done)

    async def warnings(
        self, puts: Sequence[t.PutRequest], caller: CallContext, hints: Mapping[bytes, str] = {}
    ) -> list[str]:
        """Return the warnings, given the puts' own hints. Unlike ``check``, this needs a task."""
        suspects = self._suspects(puts, hints)
        return await self._check_on_thread(suspects, caller.address) if suspects else []

    def _suspects(self, puts: Sequence[t.PutRequest], hints: Mapping[bytes, str]) -> list[_Suspect]:
        store, suspects = self._applier.machine.store, []
        for put in puts:
            kind = "" if put.ignore_value else current_type(store, put.key)
            if put.key in hints:
                kind = Hint.decode(hints[put.key]).kind
            # Lists and objects are slow to parse, so they are left to the validation threads.
            if is_whole_file(put.key, put.value) or kind == "json" or type_warning(kind, put.value):
                suspects.append(_Suspect(put, kind, store.policies.match(put.key)))
        return suspects

    async def _check_on_thread(self, suspects: list[_Suspect], client: str) -> list[str]:
        try:
            return await self._checker.run(
                client, partial(self._warnings, suspects), PREFIX_SECONDS
            )
        except TimeLimitExceeded:
            return [_unchecked(f"parsing took more than {PREFIX_SECONDS:g} s")]

    def _warnings(self, suspects: list[_Suspect], limit: TimeLimit) -> list[str]:
        warnings = []
        for put, kind, policy in suspects:
            limit.tick()
            if policy and self._checker.validator(policy, limit).shape_at(put.key).names_type:
                continue
            if is_whole_file(put.key, put.value):
                warning = whole_file_warning(put.value, limit.tick)
            else:
                warning = type_warning(kind, put.value, limit.tick)
            if warning:
                warnings.append(f"{key_text(put.key)}: {warning}")
        if len(warnings) > WARNINGS_MAX:
            more = len(warnings) - WARNINGS_MAX + 1
            warnings[-more:] = [f"{more} more values do not have the type of their key"]
        return warnings


def _unchecked(reason: str) -> str:
    return f"cannot check whether the values have the types of their keys: {reason}"

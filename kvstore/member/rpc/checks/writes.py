"""What a member's check is, and what it is given."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import NamedTuple

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.store.auth.identity import Identity
from kvstore.util.quoting import escape_text


class Writes(NamedTuple):
    """An authorized request to check some writes.

    Attributes:
        puts: The request's puts, without the plain ones that repeat a stored value.
        hints: The hint that each put sets.
        readers: The readers of the written keys.
        may_read: Returns whether the caller may read a key.
        findings: Those of the earlier checks.
    """

    request: t.CheckRequest
    caller: CallContext
    identity: Identity
    puts: Sequence[t.PutRequest]
    hints: dict[bytes, str]
    readers: Sequence[t.ConfigReader]
    may_read: Callable[[bytes], bool]
    findings: list[t.Notice]


class MemberCheck(NamedTuple):
    """One question about writes.

    A plain write of one key is checked only if some check applies to it. These two decide that from
    the member's memory, on a hot path.

    Attributes:
        run: Returns the findings.
        applies_to_put: Takes a key and its new value.
        applies_to_deletion: Takes the keys that are deleted together.
    """

    run: Callable[[Writes], Awaitable[list[t.Notice]]]
    applies_to_put: Callable[[bytes, bytes], bool] | None = None
    applies_to_deletion: Callable[[Collection[bytes]], bool] | None = None


def findings_of(texts: Sequence[str], kind: str = t.NoticeKind.READER) -> list[t.Notice]:
    """Return a finding for each text."""
    return [t.Notice.warning(kind, escape_text(each)) for each in texts]

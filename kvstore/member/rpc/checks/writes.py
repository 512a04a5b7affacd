"""The types of a member's check, and of the writes that it examines."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import NamedTuple

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.visibility import HIDDEN_LAYER, Visibility
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.ranges import Coverage
from kvstore.util.quoting import escape_text
lazy from kvstore.member.rpc.checks.changed_layers import ChangedLayers

type GateReads = list[tuple[int, bytes, bytes]]
"""The ranges on which the gate's decision depends, each with its ``Detail``."""


class Writes(NamedTuple):
    """An authorized request to check some writes.

    A check reads with the member's access, so its verdict is the same for every writer. Its text
    hides what the caller may not read. It never reveals whether a written value equals such a one.

    Attributes:
        puts: The request's puts, without the plain ones that repeat a readable value.
        hints: The hint that each put sets.
        readers: What the written keys are checked for (``readers/checked.py``).
        layers: Their layers before and after the writes.
        readable: The keys that the caller may read.
        visibility: The layers and readers that the caller may learn about.
        may_write: Whether the caller may make all the writes, and not only ask about them.
        findings: Those of the earlier checks.
        retyped: The overrides whose types the same revision must record, so that they keep them.
    """

    request: t.CheckRequest
    caller: CallContext
    identity: Identity
    puts: Sequence[t.PutRequest]
    hints: dict[bytes, str]
    readers: Sequence[t.ConfigReader]
    layers: ChangedLayers
    readable: Coverage
    visibility: Visibility
    may_write: bool
    findings: list[t.Notice]
    retyped: list[t.KeyHint]

    def may_read(self, key: bytes) -> bool:
        """Return whether the caller may read a key."""
        return self.readable.covers_key(key)

    def shown(self, key: bytes) -> bytes:
        """Hide a key's name, unless the caller may read it or has named it."""
        return key if self.may_read(key) or key in self.layers.puts else HIDDEN_LAYER

    def may_learn(self, layers: Sequence[bytes]) -> bool:
        """Return whether the caller may get a finding, which reveals something about its layers."""
        visibility = self.visibility
        return self.may_write or (visibility.may_read(layers) and visibility.concerns("", layers))


class MemberCheck(NamedTuple):
    """One question about writes.

    A plain write of one key is checked only if some check applies to it. These two decide that from
    the member's memory, on a hot path. Each adds what it has read to its last argument, except for
    the definitions and the hints of the written keys.

    Attributes:
        run: Returns the findings.
        applies_to_put: Takes a key and its new value.
        applies_to_deletion: Takes the keys that are deleted together.
    """

    run: Callable[[Writes], Awaitable[list[t.Notice]]]
    applies_to_put: Callable[[bytes, bytes, GateReads], bool] | None = None
    applies_to_deletion: Callable[[Collection[bytes], GateReads], bool] | None = None


def findings_of(texts: Sequence[str], kind: str = t.NoticeKind.READER) -> list[t.Notice]:
    """Return a finding for each text."""
    return [t.Notice.warning(kind, escape_text(each)) for each in texts]

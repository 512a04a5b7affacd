"""Messages for writing a whole document as one revision, with the hints of its keys."""

from collections.abc import Iterator
from typing import Final

from kvstore.types.base import Record
from kvstore.types.kv import RequestOp, TxnRequest

FORMAT_WITH_HINTS: Final = 7
"""The state format that hints need."""

DOCUMENT_LEAVES_MAX: Final = 5_000
BATCH_CHANGES_MAX: Final = 2 * DOCUMENT_LEAVES_MAX
"""The most keys that a batch, rollout or revert changes: enough to replace any document."""


class KeyHint(Record):
    """The type and position of a key's value in its document. An empty hint removes them."""

    key: bytes = b""
    hint: str = ""


class BatchRequest(TxnRequest):
    """A transaction that may exceed ``--max-txn-ops`` if its operations are on single keys.

    Attributes:
        hints: The hints of keys that it puts. A key that is not listed keeps its hint.
    """

    hints: list[KeyHint] = []


def nested_operations(branch: list[RequestOp]) -> Iterator[RequestOp]:
    """Yield the operations of a branch, and of both branches of its nested transactions."""
    pending = [branch]
    while pending:
        for operation in pending.pop():
            if (nested := operation.request_txn) is not None:
                pending += [nested.success, nested.failure]
            yield operation

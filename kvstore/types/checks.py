"""Messages for the call with which a member checks writes (``kvstore/member/rpc/checks/``)."""

from kvstore.types.base import Record, ResponseHeader
from kvstore.types.batch import KeyHint
from kvstore.types.kv import DeleteRangeRequest, PutRequest
from kvstore.types.notices import Notice
from kvstore.types.prefixes import prefix_of_writes


class CheckRequest(Record):
    """Find what some writes would do to the documents that services read, without making them.

    Attributes:
        hints: The hints that the puts set.
        is_planned: Whether the writes come from a plan, which decides the types of its keys.
        document: The prefix of the document that the writes come from, if any.
        folders: Also find the stored files at these prefixes that cannot be read.
        is_rollout: Whether the writes go to canaries first, so that no other key can join them.
        masking_only: Find only the unmasked secrets, because the writes are a part of a change.
    """

    puts: list[PutRequest] = []
    deletes: list[DeleteRangeRequest] = []
    hints: list[KeyHint] = []
    is_planned: bool = False
    document: bytes = b""
    folders: list[bytes] = []
    is_rollout: bool = False
    masking_only: bool = False

    @property
    def common_prefix(self) -> bytes:
        """A prefix of the folders, and of all the keys that the writes may change."""
        return prefix_of_writes([*self.puts, *map(PutRequest, self.folders)], self.deletes)


class CheckResponse(Record):
    """The findings about some writes.

    Attributes:
        findings: One without text only adds its key to the earlier ones of its kind.
        hints: The types that the puts should record for their keys, which the findings assume.
        retyped: The types that the same revision must record for other keys, which inherit them
            from a deleted value.
        is_unfinished: Whether the member could not build all documents in time. The findings about
            secrets are always complete.
    """

    header: ResponseHeader | None = None
    findings: list[Notice] = []
    hints: list[KeyHint] = []
    retyped: list[KeyHint] = []
    is_unfinished: bool = False

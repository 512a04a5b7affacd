"""The results of applying an entry, returned to its proposer."""

from collections.abc import Iterator, Sequence

import msgspec

from kvstore.errors import KvError
from kvstore.types import Record


class CommandOutcome(msgspec.Struct, gc=False):
    """The result of one command.

    Attributes:
        member: The proposer's ID, or 0 if the entry is not a command.
        incarnation: The proposer's incarnation.
        sequence: The command's sequence number within that incarnation.
        index: The entry's log index.
        response: The response without a header, an error (the state is unchanged), or None.
        revision: The store revision after the command, for the response header.
        duplicate: Whether the command was skipped because an earlier entry applied it.
    """

    member: int
    incarnation: int
    sequence: int
    index: int
    response: Record | KvError | None
    revision: int
    duplicate: bool = False


class RunOutcome(msgspec.Struct, gc=False):
    """The results of a run of commands that share one entry.

    On most members no client is waiting for them, so ``CommandOutcome`` objects are created on
    demand.

    Attributes:
        member: The proposer's ID.
        incarnation: The proposer's incarnation.
        sequence: The sequence number of the first command; the rest are consecutive.
        index: The entry's log index.
        results: The response and revision of each command.
    """

    member: int
    incarnation: int
    sequence: int
    index: int
    results: Sequence[tuple[Record | KvError | None, int]]

    def each(self) -> Iterator[CommandOutcome]:
        """Yield the outcome of each command, in order."""
        for sequence, (response, revision) in enumerate(self.results, self.sequence):
            yield CommandOutcome(
                self.member,
                self.incarnation,
                sequence,
                self.index,
                response,
                revision,
                response is None,
            )


type Applied = CommandOutcome | RunOutcome
"""The result of applying one entry."""

"""Recent state hashes by log index, which members compare to detect divergence."""

from collections import OrderedDict
from typing import Final

NOTE_EVERY: Final = 64
"""The number of entries between recorded hashes; a power of two."""
NOTES_MAX: Final = 256
"""The number of hashes kept. Members more than 16,384 entries apart cannot be compared."""


class StateHashes:
    """A bounded map from log index to state hash.

    Attributes:
        notes: The hashes at multiples of ``NOTE_EVERY``, which busy members have in common.
        latest: The hash at the applied index as of the last comparison, which idle members have in
            common. It is kept because the verdict may arrive after further entries.
    """

    def __init__(self) -> None:
        self.notes: OrderedDict[int, int] = OrderedDict()
        self.latest: dict[int, int] = {}

    def note(self, index: int, effects_hash: int) -> None:
        """Record the hash at an index."""
        self.notes[index] = effects_hash
        if len(self.notes) > NOTES_MAX:
            self.notes.popitem(last=False)

    def clear(self) -> None:
        """Discard all hashes, after the state was replaced."""
        self.notes.clear()
        self.latest.clear()

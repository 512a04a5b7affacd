"""The at-most-once check for clients that retry on their own and write each key in one call."""

from collections.abc import Iterable, Mapping

import msgspec

from tests.checking.violation import ViolationError


class Write(msgspec.Struct, frozen=True):
    """The only call that wrote a key; ``error`` is empty if the write was acknowledged."""

    key: str
    error: str = ""


def check(writes: Iterable[Write], versions: Mapping[str, int]) -> None:
    """Compare the calls with the final version of each key.

    Raises:
        ViolationError: A write was applied more than once, or was acknowledged and lost.
    """
    for write in writes:
        version = versions.get(write.key, 0)
        if version > 1:
            raise ViolationError(
                "at most once",
                f"one write of {write.key} was applied {version} times; "
                f"the client saw: {write.error or 'OK'}",
            )
        if not version and not write.error:
            raise ViolationError("durability", f"the acknowledged write of {write.key} is missing")

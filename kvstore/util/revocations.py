"""The contents of a certificate revocation list, which members and ``doctor`` compare."""

from typing import Final, NamedTuple

GENERATED_CA: Final = "CN=kvstore CA "
"""The start of the name of each CA from ``kvstore init``. Unlike others, its list only grows."""


class Revocations(NamedTuple):
    """A revocation list's CRL number, or 0 if it has none, and the serial numbers in it."""

    number: int
    serials: frozenset[int]

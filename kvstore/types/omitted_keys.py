"""The instances for which the lists in a gateway's status have no room.

Absence from those lists means that an instance passes its check, or has drained. So the status
still identifies each omitted instance, by a digest of its key.
"""

from base64 import b64encode
from hashlib import blake2b

import msgspec


class OmittedKeys(msgspec.Struct, frozen=True, omit_defaults=True):
    """The digests that continue the status fields of the same names.

    Attributes:
        is_truncated: Whether ``unhealthy`` or ``starting`` is incomplete even so.
    """

    unhealthy: frozenset[str] = frozenset()
    starting: frozenset[str] = frozenset()
    requests: frozenset[str] = frozenset()
    is_truncated: bool = False


def key_digest(key: str) -> str:
    """Return the 8 characters that stand for an instance's key."""
    return b64encode(blake2b(key.encode(), digest_size=6).digest()).decode()


def requests_in_flight(key: str, listed: dict[str, int], omitted: OmittedKeys | None) -> int:
    """Count a process's requests to a draining instance. An omitted one has at least one."""
    return listed.get(key, 0) or int(omitted is not None and key_digest(key) in omitted.requests)

"""Leases for keys with a TTL, which expire unless they are written again.

The lease ID includes a checksum of the key and the TTL. The next write can therefore tell whether
to renew the key's lease, and never touches a lease meant for other keys. The rest of the ID is
random, so no user can claim it in advance. A client that dies between the grant and the write
leaves an empty lease, which simply expires.
"""

import hashlib
import secrets
from typing import Final

_MARK_BITS: Final = 24
_RANDOM_BITS: Final = 63 - _MARK_BITS


def new_lease(key: bytes, seconds: int) -> int:
    """Generate a lease ID for a key and TTL."""
    return _marked(secrets.randbits(_RANDOM_BITS), key, seconds)


def is_lease_of(lease: int, key: bytes, seconds: int) -> bool:
    """Return whether ``new_lease`` generated this ID for this key and TTL."""
    return lease > 0 and lease == _marked(lease >> _MARK_BITS, key, seconds)


def _marked(number: int, key: bytes, seconds: int) -> int:
    text = b"%d %d " % (number, seconds) + key
    mark = hashlib.blake2b(text, digest_size=_MARK_BITS // 8).digest()
    return number << _MARK_BITS | int.from_bytes(mark)

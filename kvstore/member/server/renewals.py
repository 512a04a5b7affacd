"""The requests that renew a lease, which an overloaded member serves first."""

import re
from typing import Final

from kvstore.types.calls import CALLS, PREFIXES
from kvstore.types.rows import Effect

_CALLS: Final = [row for row in CALLS if row.effect is Effect.RENEWAL]
RENEWAL_PATHS: Final = (
    *[row.rpc for row in _CALLS if row.rpc],
    *[prefix + row.path for row in _CALLS if row.path for prefix in PREFIXES],
)
"""The paths of the gRPC and JSON calls."""
_POSTS: Final = tuple(f"POST {path} ".encode() for path in RENEWAL_PATHS)
_PUT: Final = re.compile(rb"PUT /v1/(?:instances/|[^ ?]{1,512}+\?(?:[^ &]*+&){0,8}?ttl=)")


def is_renewal(data: bytes) -> bool:
    """Return whether a request line starts a keep-alive, a report or a write with a TTL."""
    return data.startswith(_POSTS) or _PUT.match(data) is not None

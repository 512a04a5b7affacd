"""Client resource limits. ``daemon.py`` sets the configurable ones."""

from typing import Final

from kvstore.shared.http.h2.limits import Http2Limits
from kvstore.types import BATCH_CHANGES_MAX, calls

KIB: Final = 1024
ENVELOPE_BYTES: Final = 512 * KIB
"""How far a request may exceed the largest write, matching etcd's receive limit."""

DOCUMENT_CALLS: Final = (
    calls.BATCH,
    calls.CHANGE,
    calls.CHECK,
    calls.POLICY_VALIDATE,
    calls.ROLLOUT_START,
    calls.ROLLOUT_STATUS,
)
"""The calls whose requests can list every key of a document."""
DOCUMENT_VALUES_MAX: Final = 16 * BATCH_CHANGES_MAX
"""The JSON values or gRPC fields that such a request may have, whatever ``--max-txn-ops`` is."""


class ApiLimits(Http2Limits, frozen=True, kw_only=True):
    """Client resource limits. Each has a test at its boundary."""

    max_streams: int = 16_384
    """Maximum concurrent calls per connection. Some clients open a stream per watch and per lease,
    so one connection has room for all of ``--max-watch-streams`` and thousands of leases.
    """
    max_request_bytes: int = 1536 * KIB
    """Maximum size of one write."""
    max_txn_ops: int = 128
    """Maximum operations per transaction. Also bounds the JSON values per request."""
    max_connections: int = 20_000
    """Maximum concurrent connections. Further ones get a 503 and are closed."""
    watch_bytes_max: int = 1024 * KIB
    """Maximum bytes of events encoded at a time for one watch stream."""
    idle_seconds: float = 120.0
    """Timeout for the headers of each request after the first. Near the connection limit,
    connections that stay idle this long are closed too.
    """
    unsent_bytes_max: int = 64 * 1024 * KIB
    """Maximum unsent response bytes per gRPC client, beyond which large responses wait."""

    @property
    def raw_body_bytes_max(self) -> int:
        """The maximum size of a body that holds a raw value."""
        return self.max_request_bytes + ENVELOPE_BYTES

    @property
    def json_body_bytes_max(self) -> int:
        """The maximum size of a JSON body, allowing for base64 expansion."""
        return self.raw_body_bytes_max * 4 // 3 + 64 * KIB

    @property
    def json_values_max(self) -> int:
        """The maximum JSON values per body. A compare has 7, and an operation up to 15."""
        return 64 * self.max_txn_ops + 8192

    @property
    def fields_max(self) -> int:
        """The maximum fields per gRPC message: one for each allowed JSON value."""
        return self.json_values_max

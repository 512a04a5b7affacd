"""Messages for lookups and drains, which need no access to the gateways' keys."""

from typing import Final

from kvstore.types.base import Int64, KeyValue, Record, ResponseHeader

HEALTH_PREFIX: Final = b"__kvstore/health/"
"""Where members store the results of the checks that instances run themselves."""
INSTANCE_KEY_BYTES_MAX: Final = 1024
"""The longest key for which such a result can be stored."""
FAILURE_KEY: Final = b"__kvstore/failure"
"""Where members write the latest report that a service's program has failed."""
FAILURE_LENGTH_MAX: Final = 256
"""The reason in such a report is truncated to this many characters."""
KEPT_MAX: Final = 1000
"""The limit on the expired instances that a process keeps, or asks about."""


class LookupRequest(Record):
    """Read a range of keys under ``services/``, as in ``RangeRequest``, but at most 1,000."""

    key: bytes = b""
    range_end: bytes = b""
    limit: Int64 = 0
    revision: Int64 = 0


class LookupResponse(Record):
    """Service instances. ``statuses`` has the status of each of ``kvs``, in the same order.

    ``kept`` has the instances that are no longer registered, but may still receive traffic.
    """

    header: ResponseHeader | None = None
    kvs: list[KeyValue] = []
    statuses: list[str] = []
    more: bool = False
    kept: list[KeyValue] = []


class HealthReportRequest(Record):
    """Publish the result of an instance's own check. Repeat it every ten seconds.

    It applies while the registration at ``key`` has this lease, and may precede that registration.

    With ``failure``, it instead reports once why the instance's program crashed or did not start.
    The lease may then have ended, and is 0 if the instance was not registered.
    """

    key: bytes = b""
    lease: Int64 = 0
    failing: bool = False
    failure: str = ""


class HealthReportResponse(Record):
    """The result is stored."""

    header: ResponseHeader | None = None


class MissingInstance(Record):
    """An instance that a caller knew, and that is no longer registered."""

    key: bytes = b""
    address: str = ""


class ExpiriesRequest(Record):
    """Ask which instances under a prefix expired, and which of ``missing`` were removed.

    Attributes:
        only_missing: Whether to omit all other instances.
        revision: The revision to read at; 0 for the current one.
    """

    prefix: bytes = b""
    missing: list[MissingInstance] = []
    only_missing: bool = False
    revision: Int64 = 0


class ExpiredInstance(Record):
    """The last version of an instance whose lease expired ``age_ms`` ago."""

    key: bytes = b""
    value: bytes = b""
    mod_revision: Int64 = 0
    lease: Int64 = 0
    age_ms: Int64 = 0


class ExpiriesResponse(Record):
    """The instances that are gone. The member does not know why one in neither list is.

    Attributes:
        expired: The instances that merely expired.
        removed: The keys of those that were drained, deregistered, replaced or revoked.
        kept: The instances that gateways keep.
        known_since: The member knows all expiries after this revision.
        failed: For each service, the key of the last instance whose program failed. If the
            prefix is the key of an expired instance that cannot be kept, it is listed too.
    """

    header: ResponseHeader | None = None
    expired: list[ExpiredInstance] = []
    removed: list[bytes] = []
    kept: list[KeyValue] = []
    known_since: Int64 = 0
    failed: list[bytes] = []


class DrainStatusRequest(Record):
    """Ask what each running gateway process reports about the instance at ``key``."""

    key: bytes = b""


class GatewayDrain(Record):
    """The part of a gateway process's status that concerns one instance.

    Attributes:
        revision: The last revision of the instance's prefix that it has applied.
        requests: Its requests in flight to the instance, if that is draining.
        dns_ttl: How many seconds resolvers may cache its DNS records, or 0 if it serves none.
    """

    name: str = ""
    revision: Int64 = 0
    requests: Int64 = 0
    dns_ttl: Int64 = 0


class DrainStatusResponse(Record):
    """The running gateway processes, by name."""

    header: ResponseHeader | None = None
    gateways: list[GatewayDrain] = []


class ServiceHealthRequest(Record):
    """Ask for the verdicts on the services under a prefix, such as ``services/web/``."""

    prefix: bytes = b""


class ServiceHealth(Record):
    """Whether a service is ``healthy``, ``unchecked``, ``degraded`` or ``down``, and why.

    Attributes:
        fails_requests: Whether gateways report that an instance clearly fails its requests.
        last_change: If so, the revision of the service's last change, or 0 if it is unknown.
    """

    service: str = ""
    health: str = ""
    reason: str = ""
    fails_requests: bool = False
    last_change: Int64 = 0


class ServiceHealthResponse(Record):
    """The services that the caller may read, sorted by name.

    Attributes:
        more: Whether a limit cut off some instances, reports or routes.
        unserved_routes: The number of routes, if no gateway runs and the caller may read them.
    """

    header: ResponseHeader | None = None
    services: list[ServiceHealth] = []
    more: bool = False
    unserved_routes: Int64 = 0

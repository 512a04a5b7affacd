"""Messages for the usage report behind ``kvstore top``."""

# A field named `bytes` hides the type from the annotations of its class.
import builtins

from kvstore.types.base import Int64, Record, ResponseHeader


class TopRequest(Record):
    """Ask one member for its heaviest clients and prefixes.

    Attributes:
        limit: The maximum length of each list, up to 100; 0 for the default of 10.
        depth: The number of path segments in a prefix, up to 3; 0 for the default of 2.
        sizes: Whether to also estimate the current values of the largest prefixes at ``depth``.
        space: Whether to also measure what uses the space, which scans all versions.
    """

    limit: Int64 = 0
    depth: Int64 = 0
    sizes: bool = False
    space: bool = False


class ClientUsage(Record):
    """The recent calls of one client.

    Attributes:
        user: The user, or empty if the client is identified by its address.
        address: The last address that the client called from.
        bytes: The size of the keys and values that it wrote and read.
        cost_us: The estimated CPU time of its calls, in microseconds.
        queued: Its calls that are waiting now.
    """

    user: str = ""
    address: str = ""
    reads: Int64 = 0
    writes: Int64 = 0
    bytes: Int64 = 0
    cost_us: Int64 = 0
    queued: Int64 = 0


class PrefixUsage(Record):
    """The recent calls whose first key has one prefix, which is empty for keys without a slash."""

    prefix: builtins.bytes = b""
    reads: Int64 = 0
    writes: Int64 = 0
    bytes: Int64 = 0
    cost_us: Int64 = 0


class PrefixSize(Record):
    """The number and size of the current keys and values with one prefix, without history."""

    prefix: builtins.bytes = b""
    keys: Int64 = 0
    bytes: Int64 = 0


class SpaceUsage(Record):
    """The space that a prefix or one key uses, including the overhead of each version.

    Attributes:
        is_key: Whether ``prefix`` is one key.
        keys: The number of keys that exist now.
        history_bytes: The part of ``bytes`` in earlier versions and deleted keys.
    """

    prefix: builtins.bytes = b""
    is_key: bool = False
    keys: Int64 = 0
    bytes: Int64 = 0
    history_bytes: Int64 = 0


class TopResponse(Record):
    """A member's usage report. Each list is in descending order.

    Attributes:
        window_ms: The time that ``clients`` and ``busiest`` cover, at most about a minute.
        largest: Empty unless ``sizes`` was requested.
        sampled: Whether ``largest`` is estimated from a sample of the keys.
        space: The total, and then the largest prefixes and keys at any depth.
        measuring: Whether ``space`` is empty because the scan continues with the next call.
        space_age_ms: The age of ``space``, which a member with a large store reuses.
    """

    header: ResponseHeader | None = None
    window_ms: Int64 = 0
    clients: list[ClientUsage] = []
    busiest: list[PrefixUsage] = []
    largest: list[PrefixSize] = []
    sampled: bool = False
    space: list[SpaceUsage] = []
    measuring: bool = False
    space_age_ms: Int64 = 0

"""Messages that let a service follow its own drain, without access to the gateways' keys."""

from kvstore.types.base import Int64, Record, ResponseHeader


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

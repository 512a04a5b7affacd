"""The keys under ``services/``, as valid and invalid instances."""

import math
from hashlib import blake2b
from typing import Final, TypeGuard

import msgspec

from kvstore.types.prefixes import SERVICES
from kvstore.types.service_instance import TCP, parse_instance
from kvstore.types.service_instance import WEIGHT_MAX as WEIGHT_MAX
from kvstore.types.service_instance import ServiceInstance as ServiceInstance
from kvstore.util.text_encoding import decode_stored

_REASON_CHARACTERS_MAX: Final = 300

type InstanceId = tuple[str, str, str]
"""Service, name and address. An instance that moves counts as a new one."""


def instance_id(instance: ServiceInstance) -> InstanceId:
    """Return the identity of an instance."""
    return instance.service, instance.name, instance.address


class InvalidInstance(msgspec.Struct, frozen=True, gc=False):
    """A key under ``services/`` that is not a valid instance.

    Attributes:
        reason: Why it is invalid, and how to fix it.
    """

    key: bytes
    reason: str


def is_available(entry: ServiceInstance | InvalidInstance | None) -> TypeGuard[ServiceInstance]:
    """Return whether an entry is a valid instance that wants new traffic."""
    return isinstance(entry, ServiceInstance) and entry.weight > 0 and not entry.draining


def accepts_requests(entry: ServiceInstance | InvalidInstance | None) -> TypeGuard[ServiceInstance]:
    """Return whether the proxy may send new requests to an entry."""
    return is_available(entry) and entry.protocol != TCP


def sticky_distance(instance: ServiceInstance, affinity: int) -> float:
    """Return an instance's rank for a sticky client; the lowest wins."""
    digest = blake2b(b"%d/%b" % (affinity, instance.name.encode()), digest_size=6).digest()
    # The minimum of exponential variables is won in proportion to their rates.
    return -math.log((int.from_bytes(digest) + 1) / (1 << 48)) / (instance.weight or 1)


def names_of(key: bytes) -> tuple[str, str]:
    """Return the service and instance names in a key.

    Raises:
        ValueError: The key is malformed.
    """
    service, _, name = key.removeprefix(SERVICES).partition(b"/")
    if not key.startswith(SERVICES) or not service or not name:
        raise ValueError("the key must be services/<service>/<instance>")
    try:
        return service.decode(), name.decode()
    except UnicodeDecodeError:
        raise ValueError("service and instance names must be UTF-8") from None


def read_instance(key: bytes, value: bytes) -> ServiceInstance | InvalidInstance:
    """Parse a key under ``services/`` and its value."""
    try:
        return parse_instance(*names_of(key), decode_stored(value, "the value"))
    except (ValueError, RecursionError) as error:
        return InvalidInstance(key, str(error)[:_REASON_CHARACTERS_MAX])

"""The networks to which a route's ``allow.addresses`` limits its clients."""

from bisect import bisect_right
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address
from operator import itemgetter
from typing import Final

import msgspec

_IPV4_START: Final = 1 << 129
"""IPv4 addresses are numbered above all IPv6 ones, so that ``::/0`` does not include them."""
_FIRST: Final = itemgetter(0)


class Addresses(msgspec.Struct, frozen=True, gc=False, cache_hash=True):
    """A set of IP addresses.

    Attributes:
        networks: The networks, for messages.
        ranges: The numbers of the first and last address of each range, sorted and not adjacent.
    """

    networks: tuple[str, ...]
    ranges: tuple[tuple[int, int], ...]

    @classmethod
    def of(cls, networks: Iterable[IPv4Network | IPv6Network]) -> Addresses:
        """Return the addresses in some networks."""
        names = {(_number(it[0]), _number(it[-1])): str(it) for it in networks}
        ranges: list[tuple[int, int]] = []
        for first, last in sorted(names):
            if ranges and first <= ranges[-1][1] + 1:
                ranges[-1] = ranges[-1][0], max(last, ranges[-1][1])
            else:
                ranges.append((first, last))
        return cls(tuple(names[each] for each in sorted(names)), tuple(ranges))

    def admits(self, address: bytes) -> bool:
        """Return whether a client's address is one of them. Text that is no address never is."""
        number = _parsed(address)
        return number is not None and self._has_range(number, number)

    def contains(self, other: Addresses) -> bool:
        """Return whether it includes all addresses of another set."""
        return all(self._has_range(first, last) for first, last in other.ranges)

    def _has_range(self, first: int, last: int) -> bool:
        index = bisect_right(self.ranges, first, key=_FIRST)
        return index > 0 and last <= self.ranges[index - 1][1]


def _number(address: IPv4Address | IPv6Address) -> int:
    return int(address) + (_IPV4_START if isinstance(address, IPv4Address) else 0)


@lru_cache(maxsize=10_000)
def _parsed(text: bytes) -> int | None:
    try:
        address = ip_address(text.decode())
    except ValueError:
        return None
    # A dual-stack socket reports an IPv4 client as ::ffff:10.0.0.1.
    return _number((address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address)

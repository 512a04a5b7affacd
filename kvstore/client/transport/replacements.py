"""Finds the members that replace those in a client's list of endpoints.

A client that lists n1, n2 and n3 sees these member lists over time:

    n1 n2 n3       the first list: the client notes the cluster's ID and its members
    n1 n2 n3 n4    nothing that it lists is gone, so it adds nothing
       n2 n3 n4    n1 is gone: it adds n4, which joined since the first list
       n2 n3 n5    it adds n5, and drops n4

A list counts only if its sender advertises the URL at which the client reached it. That is not so
behind a proxy or a tunnel, where the advertised URLs may be unreachable or lead elsewhere.
"""

import contextlib
import ipaddress
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final
lazy import logging

from kvstore.client.transport.address import Address
from kvstore.client.transport.json_codec import decode, path_of
from kvstore.errors import KvError
from kvstore.types import calls
lazy from kvstore.types import Member, MemberListResponse

CANDIDATES_MAX: Final = 16
"""The number of URLs that one check may verify and add."""

ListMembers = Callable[[str], Awaitable[MemberListResponse | None]]
"""Sends a ``MemberListCall`` to a URL with the client's TLS settings. Returns None on failure."""


class MemberListCall:
    """The request for the member list, for any HTTP client."""

    PATH: Final = path_of(calls.MEMBER_LIST)
    BODY: Final = b'{"linearizable": true}'
    """A partitioned member would otherwise report members that are long gone."""
    SECONDS: Final = 2.0

    @staticmethod
    def parse(body: bytes) -> MemberListResponse | None:
        """Decode a successful response, or return None if it is malformed."""
        try:
            return decode(MemberListResponse, body)
        except KvError:
            return None


class Replacements:
    """A client's knowledge of one cluster's members.

    Attributes:
        urls: The endpoints to use in addition to the configured ones.
    """

    def __init__(self) -> None:
        self.urls: tuple[str, ...] = ()
        self.is_settled = False
        """Whether checking the same member list again would change nothing."""
        self._cluster_id = 0
        self._first_members: frozenset[int] = frozenset()
        self._advertised: set[str] = set()
        """The origins that members advertise now, and the configured ones that they once did."""

    async def check(
        self, configured: Sequence[str], order: Sequence[str], list_members: ListMembers
    ) -> None:
        """Get the member list from the first endpoint in ``order`` that has one, and use it."""
        self.is_settled = False
        for url in order:
            response = await list_members(url)
            if response is None or response.header is None:
                continue
            cluster_id = response.header.cluster_id
            if cluster_id != self._cluster_id and url not in configured:
                if url in self.urls:
                    _warn("no longer using %s, which now belongs to another cluster", url)
                self.urls = tuple(each for each in self.urls if each != url)
                continue
            self.is_settled = True
            if _is_advertised_by_sender(url, response):
                if cluster_id != self._cluster_id:
                    self._cluster_id, self._advertised = cluster_id, set()
                    self._first_members = frozenset(each.ID for each in response.members)
                await self._learn(configured, response.members, list_members)
            return

    async def _learn(
        self, configured: Sequence[str], members: Sequence[Member], list_members: ListMembers
    ) -> None:
        listed = _origins(configured)
        advertised = _origins(*member.clientURLs for member in members)
        removed = (listed & self._advertised) - advertised
        self._advertised = advertised | removed
        candidates = [
            (member.ID, url)
            for member in members
            if removed and member.ID not in self._first_members and not member.isLearner
            if listed.isdisjoint(_origins(member.clientURLs))
            for url in member.clientURLs
            if _is_acceptable(url, configured)
        ]
        learned: dict[int, str] = {}
        for member_id, url in candidates[:CANDIDATES_MAX]:
            if member_id not in learned and (
                url in self.urls or self._is_from(member_id, await list_members(url))
            ):
                learned[member_id] = url
        self.is_settled = all(member_id in learned for member_id, _ in candidates)
        before, self.urls = self.urls, tuple(learned.values())
        if not set(self.urls) <= set(before):
            _warn(
                "the configured endpoints are out of date: the cluster no longer has %s; also "
                "using %s until this process exits; update the endpoints",
                ", ".join(sorted(removed)),
                ", ".join(self.urls),
            )

    def _is_from(self, member_id: int, response: MemberListResponse | None) -> bool:
        if response is None or response.header is None:
            return False
        header = response.header
        return header.cluster_id == self._cluster_id and header.member_id == member_id


def _is_advertised_by_sender(url: str, response: MemberListResponse) -> bool:
    assert response.header is not None, "response has no header"
    sender = response.header.member_id
    own = (*each.clientURLs for each in response.members if sender == each.ID)
    return _origins([url]) <= _origins(own)


def _is_acceptable(url: str, configured: Sequence[str]) -> bool:
    """Return whether an advertised URL is as safe for credentials as the configured ones."""
    if not _origins([url]):
        return False
    if not url.startswith("https://") and any(each.startswith("https://") for each in configured):
        return False
    # A remote member's loopback address would lead to some other program on this machine.
    return not _is_loopback(url) or all(map(_is_loopback, configured))


def _is_loopback(url: str) -> bool:
    host = Address(url).host
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return ip.is_loopback or ip.is_unspecified


def _origins(urls: Iterable[str]) -> set[str]:
    """Return URLs in one spelling, without those that a client cannot use, such as Unix sockets."""
    origins = set()
    for url in urls:
        with contextlib.suppress(ValueError):
            address = Address(url)
            host = f"[{address.host}]" if ":" in address.host else address.host
            origins.add(f"{address.url.partition(':')[0]}://{host}:{address.port}")
    return origins


def _warn(message: str, *arguments: str) -> None:
    logging.getLogger("kvstore.client").warning(message, *arguments)

"""Checks that peers can reach this member at its registered peer URLs.

Links are bidirectional, regardless of which member dialed. A member with the wrong listen address
or TLS setting therefore looks healthy as long as it can dial the others, and a rolling update would
continue until no member can dial any other.

To detect this, the member asks its linked peers to connect back. One success is enough. A peer that
is down reports nothing, and a single failure may be that peer's own fault. If
the result is inconclusive, the member also dials its own URLs. A DNS outage proves nothing
about a URL, but a name that does not exist does, unless the peer's own name is missing too.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.urls import have_common_url
from kvstore.member.node.formatting import AS_ROOT
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.interfaces import (
    PROBE_SECONDS_MAX,
    Network,
    NetworkError,
    UnknownHostError,
    UnresolvedError,
)
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.types import MemberId

log = logging.getLogger("kvstore.peers")

CHECK_SECONDS: Final = 15.0
RETRY_SECONDS: Final = 2.0
"""The interval between checks while the member is unreachable."""
FAILURES_CONCLUSIVE: Final = 2

_PROBE_ME: Final = "peer.probe"
"""The peer call. The request is the caller's member ID; the response is an error, or empty."""

_encode = msgspec.msgpack.Encoder().encode
_decode_member = msgspec.msgpack.Decoder(int).decode


class Reachability:
    """Keeps ``NodeStatus.peer_url_error`` current, and probes peers that ask for it."""

    def __init__(
        self, config: ServerConfig, view: NodeStatus, network: Network, peers: Peers
    ) -> None:
        self._config = config
        self._view = view
        self._network = network
        self._peers = peers
        self._check: asyncio.Task[None] | None = None
        self._probes: dict[int, asyncio.Task[None]] = {}
        self._checked_urls: tuple[str, ...] = ()
        self._is_confirmed = False
        """Whether a peer reached this member in the last check."""
        self._next_check = 0.0
        self._is_running = False
        peers.serve(_PROBE_ME, self._on_request)
        view.on_tick(self._tick)

    def start(self) -> None:
        """Start checking; the peer port is open."""
        self._is_running = True

    async def stop(self) -> None:
        """Cancel the check and the probes in flight."""
        self._is_running = False
        tasks = [*self._probes.values(), *([self._check] if self._check else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def on_link(self, member: int, *, up: bool) -> None:  # noqa: ARG002 - a LinkObserver
        """Check again as soon as another peer is connected."""
        if up and not self._is_confirmed:
            self._next_check = 0.0

    def when_known(self, reply: Callable[[str], None]) -> None:
        """Call ``reply`` with the error, or "". A member that just started checks first."""
        view = self._view
        self._tick(view.now())
        if self._check is None or self._is_confirmed or view.peer_url_error:
            reply(view.peer_url_error)
        else:
            self._check.add_done_callback(lambda _: reply(view.peer_url_error))

    def _urls_of(self, member: int) -> tuple[str, ...]:
        row = self._view.roster.members.get(MemberId(member))
        return () if row is None else tuple(row.peerURLs)

    # --- this member ------------------------------------------------------------------------------

    def _tick(self, now: float) -> None:
        if self._check is not None or not self._is_running:
            return
        urls = self._urls_of(self._view.member_id)
        if urls != self._checked_urls:
            self._checked_urls, self._is_confirmed = urls, False
        elif now < self._next_check:
            return
        self._next_check = now + CHECK_SECONDS
        self._check = self._view.loop.create_task(self._run_check(urls))

    async def _run_check(self, urls: tuple[str, ...]) -> None:
        view = self._view
        try:
            cause = await self._find_cause(urls) if urls and self._witnesses() else ""
        finally:
            self._check = None
        error = cause and (
            f"peers cannot reach this member at its registered peer URL {','.join(urls)} "
            f"({cause}); it listens on {','.join(self._config.listen_peer_urls)}. Correct "
            "--listen-peer-urls, the peer TLS settings or the network, or register the new URL "
            f"with 'kvstore member update {view.member_id:x} --peer-urls=URL' {AS_ROOT}"
        )
        if error:
            self._next_check = min(self._next_check, view.now() + RETRY_SECONDS)
        if error and not view.peer_url_error:
            log.error("not ready: %s", error)
        elif view.peer_url_error and not error:
            log.info("this member is reachable at its registered peer URL again")
        view.peer_url_error = error

    def _witnesses(self) -> list[int]:
        """Return the peers to ask. A replica's network must not make a voter unready."""
        view = self._view
        return [each for each in view.others if not view.roster.is_replica(each)]

    async def _find_cause(self, urls: tuple[str, ...]) -> str:
        view = self._view
        others = self._witnesses()
        failures = await self._ask([each for each in others if view.is_linked(each)])
        self._is_confirmed = failures is None
        if failures is None:
            return ""
        if len(failures) >= min(FAILURES_CONCLUSIVE, len(others)):
            return failures[0]
        # Behind NAT a healthy member may be unable to dial itself, so that alone proves nothing.
        if failures or view.peer_url_error or not have_common_url(urls, self._config.own_peer_urls):
            own_failure = await self._probe(view.member_id, urls)
            if own_failure:
                return failures[0] if failures else own_failure
        return ""

    async def _ask(self, members: list[int]) -> list[str] | None:
        """Return the failures that these members report, or None once one of them succeeds."""
        responses: asyncio.Queue[tuple[int, bytes | KvError]] = asyncio.Queue(len(members))
        body = _encode(self._view.member_id)
        for member in members:

            def collect(response: bytes | KvError, member: int = member) -> None:
                responses.put_nowait((member, response))

            self._peers.call(member, _PROBE_ME, body, 2 * PROBE_SECONDS_MAX, collect)
        failures = []
        for _ in members:
            member, response = await responses.get()
            if response == b"":
                return None
            if not isinstance(response, KvError):
                name = self._view.named(member)
                failures.append(f"{name} reports: {response.decode(errors='replace')}")
        return sorted(failures)

    # --- other members ----------------------------------------------------------------------------

    def _on_request(self, body: bytes, reply: CallReply) -> None:
        member = _decode_member(body)
        urls = self._urls_of(member)
        if not urls:
            reply(ErrorKind.MEMBER_NOT_FOUND.error())
        elif member in self._probes or not self._is_running:
            reply(ErrorKind.TOO_MANY_REQUESTS.error())
        else:
            self._probes[member] = self._view.loop.create_task(self._respond(member, urls, reply))

    async def _respond(self, member: int, urls: tuple[str, ...], reply: CallReply) -> None:
        try:
            failure = await self._probe(member, urls)
            reply(ErrorKind.TIMEOUT.error() if failure is None else failure.encode())
        finally:
            del self._probes[member]

    async def _probe(self, member: int, urls: tuple[str, ...]) -> str | None:
        """Return why a member is unreachable, "" if it is reachable, or None if unknown."""
        try:
            await self._network.probe(member, urls)
        except UnresolvedError:
            return None
        except UnknownHostError as error:
            is_outage = member != self._view.member_id and await self._lacks_own_name()
            return None if is_outage else f"{error}; check its DNS record"
        except NetworkError as error:
            return str(error)
        return ""

    async def _lacks_own_name(self) -> bool:
        """Return whether DNS also fails for this member, as when it has lost a whole zone."""
        own = self._view.member_id
        try:
            await self._network.probe(own, self._urls_of(own))
        except NetworkError as error:
            return isinstance(error, UnknownHostError | UnresolvedError)
        return False

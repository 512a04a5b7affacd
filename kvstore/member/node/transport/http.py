"""The HTTP peer transport: one upgraded connection per pair of members, and one per snapshot.

The member with the smaller ID dials. The other dials only if no link appears for a while, because
it may have been removed and would not otherwise find out. The handshake is::

    GET /raft HTTP/1.1                            HTTP/1.1 101 Switching Protocols
    Connection: Upgrade                           Connection: Upgrade
    Upgrade: kvstore-raft/1                       Upgrade: kvstore-raft/1
    Kvstore-Cluster: <hex>                        Kvstore-Log: <hex>
    Kvstore-From: <hex>   Kvstore-To: <hex>       Kvstore-Blank: 1
    Kvstore-Log: <hex>                            Kvstore-Process: <hex>
    Kvstore-Blank: 1
    Kvstore-Process: <hex>

``Kvstore-Log`` is the member's log ID, and ``Kvstore-Blank: 1`` marks an empty log. A member that
lost its directory has lost its votes and acknowledgments, so it is rejected by peers that know its
former log ID or know that it has participated before.

``Kvstore-Process`` is chosen at each start. A second process of a linked member is either a restart
after a power cut, or a copy, whose acknowledgments the original would lack. The listener pings the
existing link, and rejects the second process only if the first responds.

The listener rejects a mismatched cluster or member with 412 and an explanation. The dialer logs it
and retries slowly, because the configuration may be fixed. A dialer rejects its peer by closing the
connection before the first frame. Two more headers can appear:

- ``Kvstore-Removed: <ID>`` tells the dialer that it was removed from the cluster.
- ``Kvstore-Replace-Me: 1`` requests replacement after data loss, in a 412 or, from a member with an
  empty log, in a 101. Only a dialer honors it, so it must come from the member's registered URLs.

The same port serves GET /members, GET /kvstore/cluster (for joining members) and GET /version,
whose ``Kvstore-From`` header identifies the member to probes. For snapshots, see
``snapshot_stream.py``. Any other request gets an error naming the client port (``misdirected.py``).
"""

import asyncio
import logging
import random
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from kvstore.errors import ConfigError
from kvstore.member.node.transport.framing import FrameLink
from kvstore.member.node.transport.handshake import (
    RAFT_PROTOCOL,
    SNAPSHOT_PROTOCOL,
    Handshake,
    encode_head,
    introduction_headers,
    removed_header,
)
from kvstore.member.node.transport.interfaces import (
    HANDSHAKE_SECONDS_MAX,
    OUTDATED_INTRODUCTION,
    PROBE_SECONDS_MAX,
    NetworkError,
    NetworkReceiver,
    SnapshotOffer,
    UnknownHostError,
    UnresolvedError,
)
from kvstore.member.node.transport.misdirected import error_body, explanation
from kvstore.member.node.transport.peers import PING_FRAME
from kvstore.member.node.transport.snapshot_stream import receive_snapshot, send_snapshot
from kvstore.member.node.transport.tls import PeerConnectionLimit, connect, resolve
from kvstore.resolver import DnsUnavailableError
from kvstore.shared.http.listener import Closable, Listen, open_listeners
from kvstore.shared.http.tls.contexts import reason
from kvstore.shared.http.tls.node_tls import Port

log = logging.getLogger("kvstore.peers")

HEAD_SECONDS_MAX = 5.0
"""The timeout for receiving a connection's HTTP head."""
REDIAL_SECONDS_MIN = 0.05
REDIAL_SECONDS_MAX = 2.0
PASSIVE_SECONDS = 2.0
"""How long the member with the larger ID waits for the other to dial."""
UNKNOWN_PEERS_MAX = 64
"""The limit on links with members that are not in the peer set yet."""
INCOMING_MAX = 1024
"""The limit on incoming connections that have not completed their handshake."""
PINGS = 5
"""The number of pings in ``ping_seconds``. One pause of this process cannot hide all responses."""
REJECTED_SECONDS = 60.0
"""How long a rejected incoming connection is reported."""


class _LinkRejectedError(NetworkError):
    """This member rejected the peer that it dialed."""


class _CutOffError(NetworkError):
    """The peer accepted the connection, and then closed or reset it without a response."""


def _check_complete(_: Handshake, failure: str) -> None:
    if failure:
        raise NetworkError(failure)


class HttpNetwork:
    """The production ``Network``.

    Args:
        rng: The source of redial jitter.
        silence_seconds_max: A link that is silent for this long is closed and redialed.
        tls: The TLS settings for listening at and dialing https URLs.
        incoming_max: The limit on incoming connections that have not completed their handshake.
        listen: Opens the listeners.
        ping_seconds: How long a process has to respond before another may take its place.
    """

    def __init__(
        self,
        cluster_id: int,
        member_id: int,
        listen_urls: tuple[str, ...],
        rng: random.Random,
        silence_seconds_max: float,
        tls: Port | None = None,
        incoming_max: int = INCOMING_MAX,
        listen: Listen = open_listeners,
        *,
        ping_seconds: float = 0.5,
    ) -> None:
        self._cluster_id = cluster_id
        self._member_id = member_id
        self._listen_urls = listen_urls
        self._rng = rng
        self._silence_seconds_max = silence_seconds_max
        self._peers: dict[int, tuple[str, ...]] = {}
        self._links: dict[int, FrameLink] = {}
        self._ping_seconds = ping_seconds
        self._process_id = f"{rng.getrandbits(64):016x}"
        self._process_header = f"Kvstore-Process: {self._process_id}"
        self._linked_processes: dict[int, str] = {}
        self._unchecked: dict[int, Mapping[str, Any] | None] = {}
        """The certificates of the incoming links that the receiver could not judge yet."""
        self._contested: set[int] = set()
        """The members whose link is being pinged on behalf of a second process."""
        self._dialers: dict[int, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._tls = tls
        self._connection_limit = PeerConnectionLimit(incoming_max, self._note_rejected)
        self._rejected: tuple[str, float] | None = None
        self._listen = listen
        self._listeners: Sequence[Closable] = ()
        self._incoming: dict[Handshake, asyncio.TimerHandle] = {}
        self._receiver: NetworkReceiver
        self._loop: asyncio.AbstractEventLoop
        self._started = False
        self._last_errors: dict[int, str] = {}
        self._stopped = False

    # --- lifecycle --------------------------------------------------------------------------------

    async def start(self, receiver: NetworkReceiver) -> None:
        """Start listening, and keep dialing all peers."""
        self._receiver = receiver
        self._loop = asyncio.get_running_loop()
        try:
            self._listeners = await self._listen(
                self._listen_urls, self._accept, self._connection_limit, self._tls
            )
        except (OSError, ValueError) as error:
            cause = getattr(error, "strerror", None) or str(error)
            raise NetworkError(f"cannot listen for peers (--listen-peer-urls): {cause}") from error
        self._spawn(self._keep_alive())
        self._started = True
        self._dial_known()

    async def stop(self) -> None:
        """Close all listeners and connections."""
        self._stopped = True
        for listener in self._listeners:
            listener.close()
        for task in (*self._dialers.values(), *self._tasks):
            task.cancel()
        await asyncio.gather(*self._dialers.values(), *self._tasks, return_exceptions=True)
        for link in list(self._links.values()):
            link.close("this member is stopping")
        for handshake in list(self._incoming):
            handshake.abort("this member is stopping")

    def _spawn(self, work: Any) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def set_peers(self, peers: dict[int, tuple[str, ...]]) -> None:
        """Set the peers to link with."""
        gone = [member for member in self._peers if member not in peers]
        self._peers = dict(peers)
        for member in [member for member in self._dialers if not peers.get(member)]:
            self._dialers.pop(member).cancel()
        for member in gone:
            if member in self._links:
                self._links[member].close("no longer a member")
        if self._started:
            self._dial_known()

    def _dial_known(self) -> None:
        for member in sorted(self._peers):
            if self._peers[member] and member not in self._dialers:
                self._dialers[member] = self._loop.create_task(self._keep_dialing(member))

    # --- frames -----------------------------------------------------------------------------------

    def send(self, member: int, frame: bytes, *, is_batched: bool = False) -> bool:
        """Send a frame, or drop it and return False."""
        link = self._links.get(member)
        return link is not None and link.send(frame, is_batched=is_batched)

    def is_up(self, member: int) -> bool:
        """Return whether a member is linked."""
        return member in self._links

    def link_error(self, member: int) -> str:
        """Return the last connection error for a member, or "" if it is linked."""
        return "" if member in self._links else self._last_errors.get(member, "")

    def rejected_connection(self) -> str:
        """Return why a connection from an unknown peer was recently rejected; "" if none was."""
        if self._rejected is None:
            return ""
        cause, at = self._rejected
        return cause if self._loop.time() - at < REJECTED_SECONDS else ""

    def _note_rejected(self, cause: str) -> None:
        self._rejected = cause, self._loop.time()

    def _link_up(self, handshake: Handshake, member: int) -> None:
        older = self._links.pop(member, None)
        self._unchecked.pop(member, None)
        if older is not None:
            # The peer lost the old connection and dialed again.
            older.close("replaced by a newer connection")
            self._receiver.on_link(member, up=False)
        link = FrameLink(
            lambda frame: self._receiver.on_frame(member, frame),
            lambda link, reason: self._link_down(link, member, reason),
            self._loop.time,
        )
        self._links[member] = link
        self._linked_processes[member] = handshake.process_id
        handshake.take_over(link)
        if self._last_errors.pop(member, None) is not None:
            log.info("reconnected to %s", self._receiver.name_of(member))
        self._receiver.on_link(member, up=True)

    def _link_down(self, link: FrameLink, member: int, reason: str) -> None:
        if self._links.get(member) is link:
            del self._links[member], self._linked_processes[member]
            self._unchecked.pop(member, None)
            if not self._stopped:
                self._log_peer_error(member, f"link broke: {reason}")
                self._receiver.on_link(member, up=False)

    def _log_peer_error(
        self, member: int, text: str, level: int = logging.WARNING, cause: Exception | None = None
    ) -> None:
        """Log a peer error unless it repeats the previous one."""
        if self._last_errors.get(member) != text:
            self._last_errors[member] = text
            log.log(level, "%s: %s", self._receiver.name_of(member), text, exc_info=cause)

    async def _keep_alive(self) -> None:
        """Send keep-alives, and close silent links, since half-open connections never time out."""
        while True:
            await asyncio.sleep(self._silence_seconds_max / 4)
            now = self._loop.time()
            for link in list(self._links.values()):
                if now - link.heard_at > self._silence_seconds_max:
                    link.close(f"silent for {now - link.heard_at:.1f} s")
                else:
                    link.send_alive()
            self._check_certificates()

    def _check_certificates(self) -> None:
        """Close the links that were accepted for the time being, once they can be rejected."""
        for member, certificate in list(self._unchecked.items()):
            rejection = self._receiver.check_certificate(certificate)
            if rejection is not None:
                del self._unchecked[member]
            if rejection:
                self._links[member].close(rejection)

    # --- dialing ----------------------------------------------------------------------------------

    async def _keep_dialing(self, member: int) -> None:
        peer_dials_first = member < self._member_id
        pause = REDIAL_SECONDS_MIN
        attempt = 0
        cut_off: set[str] = set()
        while True:
            if member in self._links:
                cut_off.clear()
                pause = REDIAL_SECONDS_MIN
                await asyncio.sleep(REDIAL_SECONDS_MAX if peer_dials_first else REDIAL_SECONDS_MIN)
                continue
            if peer_dials_first:
                await asyncio.sleep(PASSIVE_SECONDS)
                if member in self._links:
                    continue
            urls = self._peers[member]
            url = urls[attempt % len(urls)]
            attempt += 1
            was_cut_off = url in cut_off
            cut_off.discard(url)
            try:
                handshake = await self._dial(member, url, "/raft", RAFT_PROTOCOL)
                self._link_up(handshake, member)
                continue
            except _LinkRejectedError as error:
                self._log_peer_error(member, f"connection rejected: {error}", logging.ERROR)
            except _CutOffError as error:
                # An exiting process does this once. Only a repeat shows that one rejects us.
                cut_off.add(url)
                failure = "cannot connect to" if was_cut_off else "link broke while connecting to"
                self._log_peer_error(member, f"{failure} {url}: {error}")
            except NetworkError as error:
                self._log_peer_error(member, f"cannot connect to {url}: {error}")
            except Exception as error:  # noqa: BLE001
                # If this task died, the peer would never be dialed again.
                self._log_peer_error(member, f"cannot dial {url}: {error!r}", logging.ERROR, error)
            await asyncio.sleep(pause * self._rng.uniform(0.5, 1.0))
            pause = min(2 * pause, REDIAL_SECONDS_MAX)

    async def _dial(
        self, member: int, url: str, path: str, protocol: str, headers: tuple[str, ...] = ()
    ) -> Handshake:
        """Connect and upgrade.

        Raises:
            NetworkError: The connection failed, timed out or was rejected.
        """
        lines = (
            "Connection: Upgrade",
            f"Upgrade: {protocol}",
            f"Kvstore-Cluster: {self._cluster_id:x}",
            f"Kvstore-From: {self._member_id:x}",
            f"Kvstore-To: {member:x}",
            *introduction_headers(self._receiver.introduction()),
            self._process_header,
            *headers,
        )
        return await self._request(
            url, path, lines, partial(self._check_upgrade, member), HANDSHAKE_SECONDS_MAX
        )

    async def probe(self, member: int, urls: tuple[str, ...]) -> None:
        """Check that a member responds at one of these URLs.

        Raises:
            NetworkError: The member is unreachable at every URL; ``UnresolvedError`` if DNS kept
                one of them from being tried, or else ``UnknownHostError`` if a host is missing.
        """

        def check(handshake: Handshake, failure: str) -> None:
            if failure or handshake.headers.get("kvstore-from") != f"{member:x}":
                raise NetworkError(failure or "a different process is listening at this address")

        failures: list[str] = []
        kind = NetworkError
        for url in urls:
            seconds = PROBE_SECONDS_MAX / len(urls)
            try:
                (await self._request(url, "/version", (), check, seconds)).drop()
            except NetworkError as error:
                failures.append(str(error))
                is_dns = isinstance(error, UnresolvedError | UnknownHostError)
                kind = type(error) if is_dns and kind is not UnresolvedError else kind
            else:
                return
        raise kind("; ".join(dict.fromkeys(failures)))

    async def has_other_process(self, urls: tuple[str, ...]) -> bool:
        """Return whether another process responds as this member at one of these URLs."""
        for url in urls:
            with suppress(NetworkError):
                seconds = self._ping_seconds / len(urls)
                response = await self._request(url, "/version", (), _check_complete, seconds)
                response.drop()
                is_this_member = response.headers.get("kvstore-from") == f"{self._member_id:x}"
                if is_this_member and response.process_id != self._process_id:
                    return True
        return False

    async def _request(
        self,
        url: str,
        path: str,
        headers: tuple[str, ...],
        check: Callable[[Handshake, str], None],
        timeout_seconds: float,
    ) -> Handshake:
        """Connect, send a GET request, and pass the response or failure reason to ``check``.

        Raises:
            NetworkError: The connection failed or timed out, or ``check`` rejected the response.
        """
        responded: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        def settle(_: Handshake, reason: str = "") -> None:
            if not responded.done():
                responded.set_result(reason)

        handshake = Handshake(client=True, on_head=settle, on_lost=settle)
        try:
            host = urlsplit(url).netloc or "localhost"
            head = encode_head(f"GET {path} HTTP/1.1", f"Host: {host}", *headers)
            await resolve(url, timeout_seconds)
            async with asyncio.timeout(timeout_seconds):
                await connect(handshake, url, self._tls)
                handshake.write(head)
                check(handshake, await responded)
        except BaseException as error:
            # Nothing else closes the connection after a failure.
            handshake.drop()
            if isinstance(error, TimeoutError):
                raise NetworkError("no response in time") from error
            if isinstance(error, DnsUnavailableError):
                raise UnresolvedError(reason(error)) from error
            if isinstance(error, socket.gaierror):
                raise UnknownHostError(reason(error)) from error
            if isinstance(error, ConnectionResetError | ConnectionAbortedError) or (
                isinstance(error, NetworkError) and handshake.is_cut_off
            ):
                raise _CutOffError(reason(error)) from error
            if isinstance(error, OSError):
                raise NetworkError(reason(error)) from error
            if isinstance(error, ConfigError):
                raise NetworkError(str(error)) from error
            if isinstance(error, ValueError):
                # The URL is invalid, or the resolver cannot encode the host name.
                raise NetworkError(f"no address: {error}") from error
            raise
        return handshake

    def _check_upgrade(self, member: int, handshake: Handshake, reason: str) -> None:
        """Check that the response establishes a link, and raise ``NetworkError`` otherwise."""
        if not reason and handshake.reports_removal(self._member_id):
            self._receiver.on_removed(member)
        introduction = handshake.introduction
        if not reason and not handshake.upgraded and introduction.replace_me:
            self._receiver.on_lost(member, introduction)
        if reason or not handshake.upgraded:
            raise NetworkError(reason or f"rejected with {handshake.status}: {handshake.body}")
        rejection = self._receiver.check_link(member, introduction)
        if rejection == OUTDATED_INTRODUCTION:
            raise NetworkError(rejection)
        if rejection and introduction.replace_me:
            self._receiver.on_lost(member, introduction)
        if rejection:
            raise _LinkRejectedError(rejection)

    # --- accepting --------------------------------------------------------------------------------

    def _accept(self) -> Handshake:
        handshake = Handshake(
            client=False,
            on_head=self._on_request,
            on_lost=self._on_handshake_lost,
            explain=self._explain,
        )
        self._incoming[handshake] = self._loop.call_later(
            HEAD_SECONDS_MAX, handshake.abort, "handshake timed out"
        )
        return handshake

    def _explain(self) -> str:
        return explanation(self._receiver.members_json(), self._member_id)

    def _no_longer_incoming(self, handshake: Handshake) -> None:
        timer = self._incoming.pop(handshake, None)
        if timer is not None:
            timer.cancel()
            self._connection_limit.release()

    def _on_handshake_lost(self, handshake: Handshake, reason: str) -> None:
        self._no_longer_incoming(handshake)
        log.debug("peer connection closed during the handshake: %s", reason)

    def _on_request(self, handshake: Handshake) -> None:
        self._no_longer_incoming(handshake)
        upgrade = handshake.headers.get("upgrade", "") if handshake.upgraded else ""
        if upgrade in (RAFT_PROTOCOL, SNAPSHOT_PROTOCOL):
            self._on_upgrade(handshake, upgrade)
        elif handshake.upgraded:
            body = error_body(self._explain())
            handshake.respond("426 Upgrade Required", body, (f"Upgrade: {RAFT_PROTOCOL}",))
        elif handshake.method != "GET":
            handshake.respond(
                "405 Method Not Allowed", error_body(self._explain()), ("Allow: GET",)
            )
        elif handshake.path == "/members":
            cluster = f"X-Etcd-Cluster-ID: {self._cluster_id:x}"
            handshake.respond("200 OK", self._receiver.members_json(), (cluster,))
        elif handshake.path == "/kvstore/cluster":
            handshake.respond("200 OK", self._receiver.cluster_json(handshake.certificate))
        elif handshake.path == "/version":
            sender = (f"Kvstore-From: {self._member_id:x}", self._process_header)
            handshake.respond("200 OK", self._receiver.version_json(), sender)
        else:
            handshake.respond("404 Not Found", error_body(self._explain()))

    def _on_upgrade(self, handshake: Handshake, upgrade: str) -> None:
        member, foreign = self._identify(handshake.headers)
        certificate = handshake.certificate
        verdict = self._receiver.check_certificate(certificate)
        # A removed member is rejected anyway, and must learn why.
        if verdict and not foreign and not self._receiver.was_removed(member):
            foreign = verdict
        rejection = foreign or self._receiver.check_link(member, handshake.introduction)
        if not foreign and not rejection:
            rejection = self._misdirected(member, handshake.headers)
        if rejection:
            if foreign:
                self._note_rejected(rejection)
                log.warning("rejected a peer: %s", rejection)
            elif rejection != OUTDATED_INTRODUCTION:
                self._log_peer_error(member, f"connection rejected: {rejection}", logging.ERROR)
            removed = not foreign and self._receiver.was_removed(member)
            headers: tuple[str, ...] = (removed_header(member),) if removed else ()
            own = self._receiver.introduction()
            if own.replace_me and handshake.headers.get("kvstore-to") == f"{self._member_id:x}":
                headers = (*headers, *introduction_headers(own))
            handshake.reject(rejection, headers)
        elif upgrade != RAFT_PROTOCOL:
            self._spawn(receive_snapshot(handshake, member, self._receiver))
        elif self._linked_processes.get(member) in (None, handshake.process_id):
            headers = (*introduction_headers(self._receiver.introduction()), self._process_header)
            handshake.switch(RAFT_PROTOCOL, headers)
            self._link_up(handshake, member)
            if verdict is None and member in self._links:
                self._unchecked[member] = certificate
        elif member in self._contested:
            handshake.reject("another process is already connecting as this member")
        else:
            self._contested.add(member)
            self._spawn(self._admit_second_process(handshake, member, self._links[member]))

    async def _admit_second_process(
        self, handshake: Handshake, member: int, link: FrameLink
    ) -> None:
        """Reject a second process of a member if the first responds, and otherwise replace it."""
        try:
            is_running = await self._responds(member, link)
        except asyncio.CancelledError:
            handshake.drop()
            raise
        finally:
            self._contested.discard(member)
        if is_running:
            rejection = (
                f"{self._receiver.name_of(member)} is already connected from another process: "
                "stop the copy, such as a cloned machine, and delete its data directory"
            )
            self._log_peer_error(member, f"connection rejected: {rejection}", logging.ERROR)
            handshake.reject(rejection)
            return
        cause = "the member has restarted"
        link.close(cause)
        self._link_down(link, member, cause)
        # Repeat every check, because the member list and the links may have changed.
        self._on_upgrade(handshake, RAFT_PROTOCOL)

    async def _responds(self, member: int, link: FrameLink) -> bool:
        """Ping a link. Any data counts as a response, because a ping may wait behind a backlog."""
        started = self._loop.time()
        for _ in range(PINGS):
            link.send(PING_FRAME)
            await asyncio.sleep(self._ping_seconds / PINGS)
            # A restarted machine resets the connection, possibly after data that was in flight.
            if self._links.get(member) is not link:
                return False
        return link.heard_at > started

    def _identify(self, headers: dict[str, str]) -> tuple[int, str]:
        """Return the dialer's ID, and the reason to reject it as foreign, or ""."""
        try:
            cluster = int(headers.get("kvstore-cluster", ""), 16)
            sender = int(headers.get("kvstore-from", ""), 16)
        except ValueError:
            return 0, "the Kvstore-Cluster and -From headers must be hexadecimal IDs"
        if cluster != self._cluster_id:
            return sender, (
                f"member {sender:x} belongs to cluster {cluster:x}, but member {self._member_id:x} "
                f"is in {self._cluster_id:x}: --initial-cluster and --initial-cluster-token must "
                "match on all members at the first start. Both clusters may hold writes: back up "
                "each before you remove a data directory. After 'kvstore recover --from-backup' on "
                "one member, the others need 'kvstore recover --join'"
            )
        if sender not in self._peers and len(self._links) - len(self._peers) >= UNKNOWN_PEERS_MAX:
            return sender, "too many connections from unknown members"
        return sender, ""

    def _misdirected(self, sender: int, headers: dict[str, str]) -> str:
        """Return an error if the dialer meant to reach another member or dialed itself, or ""."""
        if headers.get("kvstore-to") != f"{self._member_id:x}" or sender == self._member_id:
            return (
                f"this is member {self._member_id:x}, not {headers.get('kvstore-to')}: "
                "the peer URLs name the wrong process"
            )
        return ""

    # --- snapshots --------------------------------------------------------------------------------

    async def send_snapshot(
        self, member: int, offer: SnapshotOffer, read: Callable[[int, int], Awaitable[bytes]]
    ) -> None:
        """Stream a snapshot file to a member.

        Raises:
            NetworkError: The transfer failed or was rejected.
        """
        await send_snapshot(lambda headers: self._dial_for_snapshot(member, headers), offer, read)

    async def _dial_for_snapshot(self, member: int, headers: tuple[str, ...]) -> Handshake:
        """Try each of a member's URLs until one connects.

        Raises:
            NetworkError: No URL connects, or the member rejects the snapshot.
        """
        problems: list[str] = []
        for url in self._peers.get(member, ()):
            try:
                return await self._dial(member, url, "/raft/snapshot", SNAPSHOT_PROTOCOL, headers)
            except _LinkRejectedError:
                raise
            except NetworkError as error:
                problems.append(str(error))
        raise NetworkError("; ".join(dict.fromkeys(problems)) or "no longer a member")

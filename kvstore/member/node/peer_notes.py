"""Copies the notes that members keep only in memory, so that a rolling restart loses none.

A *note* is a fact that a warning rests on, such as who reads a document. It would cost too much to
commit, so it is neither in the log nor on disk, and an outage of all members loses it.

Each member pulls from each peer: everything once they are linked, and then only what has changed.
A member passes on its copies too, so one peer is enough to learn from. A member that stops asks its
peers to pull once more. A crash loses only the changes since their last pull.

Both calls are MessagePack::

    notes.pull      [caller's ID, {topic: seconds} or nil]  ->  [[[topic, note], ...], has more]
    notes.stopping  caller's ID                             ->  empty, after a complete pull

A map starts a pull. It asks for each topic's changes of the last ``seconds``, and for all notes of
the other topics. Nil asks for the next page. A caller skips the topics that it does not know.

Notes contain ages, so the clocks need not agree. An age counts from the time of the request, which
makes a copy slightly older than its original. A copy therefore never replaces newer knowledge, and
cannot circulate forever.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from kvstore.errors import Code, KvError
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget, RoundRobin, Sliced
from kvstore.waiting import wait_done

log = logging.getLogger("kvstore.peers")


PULL_SECONDS: Final = 10.0
CALL_SECONDS_MAX: Final = 5.0
WAIT_SECONDS_MAX: Final = 1.0
"""The longest that copying delays a start or a stop."""
PAGE_NOTES_MAX: Final = 1000
PAGE_BYTES: Final = 256 * 1024
"""A page takes no further note once it has this size, because it delays heartbeats."""

_PULL: Final = "notes.pull"
_STOPPING: Final = "notes.stopping"
_STEP: Final = 64

_Page = list[tuple[str, msgspec.Raw]]
_encode: Final = msgspec.msgpack.Encoder().encode
_decode_request: Final = msgspec.msgpack.Decoder(tuple[int, dict[str, float] | None]).decode
_decode_response: Final = msgspec.msgpack.Decoder(tuple[_Page, bool]).decode


class Topic[N](NamedTuple):
    """One kind of note.

    Attributes:
        decode: Decodes a note.
        changed_since: Returns the notes that changed at or after a monotonic time, or all of them
            for ``-math.inf``. They are consumed a page at a time, so the most useful come first.
        merge: Takes a peer's note, and the monotonic time that its ages count from. It returns
            False if the note cannot be judged yet, and the next pull then repeats it.
    """

    decode: Callable[[msgspec.Raw], N]
    changed_since: Callable[[float], Iterable[N]]
    merge: Callable[[N, float], bool]


class _Source:
    """The progress of copying from one peer.

    Attributes:
        pulled_at: When the last complete pull of each topic began.
        first_pull_ends: Until when to wait for the first pull.
    """

    __slots__ = ("first_pull_ends", "pull", "pulled_at")

    def __init__(self, now: float) -> None:
        self.pull: asyncio.Task[None] | None = None
        self.pulled_at: dict[str, float] = {}
        self.first_pull_ends = now + WAIT_SECONDS_MAX


class PeerNotes:
    """Exchanges the notes of all topics with the other members."""

    def __init__(self, view: NodeStatus, peers: Peers, round_robin: RoundRobin) -> None:
        self._view = view
        self._peers = peers
        self._round_robin = round_robin
        self._topics: dict[str, Topic[Any]] = {}
        self._sources: dict[int, _Source] = {}
        self._unsent: dict[int, Iterator[tuple[str, object]]] = {}
        """The remaining notes of each peer's pull."""
        self._next_pull = view.now() + PULL_SECONDS
        self._is_stopped = False
        peers.serve(_PULL, self._on_pull)
        peers.serve(_STOPPING, self._on_stopping)
        view.on_tick(self._tick)

    def share[N](self, name: str, topic: Topic[N]) -> None:
        """Exchange a topic's notes from now on."""
        self._topics[name] = topic

    def on_link(self, member: int, *, up: bool) -> None:
        """Pull from a peer that has connected."""
        self._unsent.pop(member, None)
        if up:
            self._start_pull(member)

    def pull_again(self) -> None:
        """Copy all notes again, as after a snapshot has replaced the state machine's."""
        for member in filter(self._view.is_linked, self._view.others):
            self._start_pull(member, is_complete=True)

    async def wait_copied(self) -> None:
        """Wait for the first pull from each linked peer, if it has just begun."""
        for source in list(self._sources.values()):
            seconds = source.first_pull_ends - self._view.now()
            if seconds > 0 and source.pull is not None and not source.pull.done():
                await wait_done([source.pull], seconds=seconds)

    async def hand_over(self) -> None:
        """Let the peers copy this member's last notes."""
        linked = list(filter(self._view.is_linked, self._view.others))
        copied = asyncio.Event()
        own_id = _encode(self._view.member_id)
        self._peers.call_each(linked, _STOPPING, own_id, WAIT_SECONDS_MAX, lambda _: copied.set())
        await copied.wait()

    async def stop(self) -> None:
        """Cancel the pulls in flight, and start no others."""
        self._is_stopped = True
        pulls = [each.pull for each in self._sources.values() if each.pull is not None]
        for pull in pulls:
            pull.cancel()
        await asyncio.gather(*pulls, return_exceptions=True)

    # --- pulling ----------------------------------------------------------------------------------

    def _tick(self, now: float) -> None:
        if now < self._next_pull:
            return
        self._next_pull = now + PULL_SECONDS
        others = self._view.others
        for member in [each for each in self._sources if each not in others]:
            if pull := self._sources.pop(member).pull:
                pull.cancel()
        for member in filter(self._view.is_linked, others):
            self._start_pull(member)

    def _on_stopping(self, body: bytes, reply: CallReply) -> None:
        # Routine pulls omit minor changes, such as the time of a repeated read.
        pull = self._start_pull(msgspec.msgpack.decode(body, type=int), is_complete=True)
        if pull is None:
            reply(b"")
        else:
            pull.add_done_callback(lambda _: reply(b""))

    def _start_pull(self, member: int, *, is_complete: bool = False) -> asyncio.Task[None] | None:
        """Return the pull in flight from a peer, or None if this member has stopped."""
        if self._is_stopped:
            return None
        source = self._sources.setdefault(member, _Source(self._view.now()))
        if is_complete:
            source.pulled_at.clear()
            if source.pull is not None:
                source.pull.cancel()
        if is_complete or source.pull is None or source.pull.done():
            source.pull = self._view.loop.create_task(self._pull(member, source))
        return source.pull

    async def _pull(self, member: int, source: _Source) -> None:
        try:
            await self._pull_pages(member, source)
        except (KvError, msgspec.DecodeError) as error:
            log.debug("cannot copy the notes of %s: %s", self._view.named(member), error)

    async def _pull_pages(self, member: int, source: _Source) -> None:
        began, topics = self._view.now(), dict(self._topics)
        # The peer counts back from the arrival of the request, which may take until its timeout.
        seconds: dict[str, float] | None = {
            name: began - pulled_at + CALL_SECONDS_MAX
            for name, pulled_at in source.pulled_at.items()
        }
        postponed: set[str] = set()
        has_more = True
        while has_more:
            asked_at = self._view.now()
            response = await self._call(member, _PULL, _encode((self._view.member_id, seconds)))
            page, has_more = _decode_response(response)
            notes = ((name, topics[name].decode(note)) for name, note in page if name in topics)
            postponed.update(await self._merge(notes, asked_at))
            seconds = None
        source.pulled_at.update({name: began for name in topics if name not in postponed})

    async def _call(self, member: int, method: str, body: bytes) -> bytes:
        # Unlike a future, a queue accepts a reply that arrives after a cancellation.
        responses: asyncio.Queue[bytes | KvError] = asyncio.Queue()
        self._peers.call(member, method, body, CALL_SECONDS_MAX, responses.put_nowait)
        response = await responses.get()
        if isinstance(response, KvError):
            raise copy_of(response)
        return response

    async def _merge(self, notes: Iterable[tuple[str, object]], asked_at: float) -> Collection[str]:
        """Merge some notes, and return the topics that could not judge all of theirs."""
        budget = self._round_robin.new_budget()
        work = _merge_each(self._topics, notes, asked_at, budget)
        return await run_sliced(self._round_robin, work, budget)

    # --- serving ----------------------------------------------------------------------------------

    def _on_pull(self, body: bytes, reply: CallReply) -> None:
        member, seconds = _decode_request(body)
        if seconds is not None:
            self._unsent[member] = _changes(self._topics, seconds, self._view.now())
        unsent = self._unsent.pop(member, None)
        if unsent is None:
            reply(KvError(Code.ABORTED, "kvstore: the connection was reset during the pull"))
            return
        page: _Page = []
        size_bytes = 0
        for name, note in unsent:
            encoded = _encode(note)
            page.append((name, msgspec.Raw(encoded)))
            size_bytes += len(encoded)
            if len(page) >= PAGE_NOTES_MAX or size_bytes >= PAGE_BYTES:
                self._unsent[member] = unsent
                break
        reply(_encode((page, member in self._unsent)))


def _changes(
    topics: Mapping[str, Topic[Any]], seconds: Mapping[str, float], now: float
) -> Iterator[tuple[str, object]]:
    for name, topic in list(topics.items()):
        for note in topic.changed_since(now - seconds.get(name, math.inf)):
            yield name, note


def _merge_each(
    topics: Mapping[str, Topic[Any]],
    notes: Iterable[tuple[str, object]],
    asked_at: float,
    budget: Budget,
) -> Sliced[set[str]]:
    postponed = set()
    for count, (name, note) in enumerate(notes, 1):
        if not topics[name].merge(note, asked_at):
            postponed.add(name)
        if not count % _STEP and budget.spent():
            yield
    return postponed

"""Keeps a voter that has just started unready until it is linked with every running voter.

A link with the leader is enough to serve requests, but not to let a rolling restart continue. For
example, n3 and then n2 restart at new addresses. Both reach n1, but DNS caches still give each the
other's old address. If n2 reported ready, n1 would stop, and leave no quorum.

A voter counts as running if a linked voter is linked with it, so a dead one delays nobody. The
check passes for good once it has passed, so a later failure never makes the survivors unready.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, PeerResponses, Peers

CALL_SECONDS_MAX: Final = 1.0
"""Shorter than a readiness probe's timeout, because a witness may be frozen."""

_LINKED: Final = "replacement.linked"
_YES: Final = b"1"
_NO: Final = b"0"

_encode = msgspec.msgpack.Encoder().encode
_decode_member = msgspec.msgpack.Decoder(int).decode


class PeerLinks:
    """The ``peer_links`` readiness check, and the peer call that asks who is linked with whom."""

    def __init__(self, view: NodeStatus, peers: Peers) -> None:
        self._view = view
        self._peers = peers
        self._seen: set[int] = set()
        """The peers that have been linked, until the check passes. It may first run much later."""
        self._has_passed = False
        peers.serve(_LINKED, self._on_request)

    def on_link(self, member: int, *, up: bool) -> None:
        """Record that a peer was linked."""
        if up and not self._has_passed:
            self._seen.add(member)

    def ask(
        self,
        witnesses: list[int],
        member: int,
        timeout_seconds: float,
        reply: Callable[[dict[int, bool]], None],
    ) -> None:
        """Reply with whether each witness that responds is linked with a member."""

        def on_responses(responses: PeerResponses) -> None:
            reply(
                {
                    witness: response == _YES
                    for witness, response in responses.items()
                    if not isinstance(response, KvError)
                }
            )

        self._peers.call_each(witnesses, _LINKED, _encode(member), timeout_seconds, on_responses)

    def check(self, reply: Callable[[str], None]) -> None:
        """Reply with the reason why this member is not ready yet, or ""."""
        view = self._view
        voters = [int(each) for each in view.raft.configuration.voters]
        witnesses = [each for each in voters if view.is_linked(each)]
        # A voter without any link is either the only one, or fails its linearizable read.
        if self._has_passed or view.member_id not in voters or not witnesses:
            reply("")
            return
        missing = [each for each in voters if each != view.member_id and each not in self._seen]
        problems: dict[int, str] = {}

        def conclude() -> None:
            problem = "; ".join(problems[each] for each in missing if problems[each])
            if not problem:
                self._has_passed = True
            reply(problem)

        def on_links(member: int, links: dict[int, bool]) -> None:
            is_down = bool(links) and not any(links.values())
            problems[member] = "" if is_down or view.is_linked(member) else self._describe(member)
            if len(problems) == len(missing):
                conclude()

        for member in missing:
            self.ask(witnesses, member, CALL_SECONDS_MAX, partial(on_links, member))
        if not missing:
            conclude()

    def _describe(self, member: int) -> str:
        return (
            f"not connected to {self._view.named(member)} yet, which appears to be running; "
            "if this persists, check DNS and the network between the two"
        )

    def _on_request(self, body: bytes, reply: CallReply) -> None:
        reply(_YES if self._view.is_linked(_decode_member(body)) else _NO)

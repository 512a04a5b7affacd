"""A noisy client that sends bursts of writes, and a light client that must not wait for them."""

import asyncio
from typing import TYPE_CHECKING

from msgspec.structs import replace

import kvstore.types as t
from tests.checking.history import Operation, Outcome
from tests.checking.violation import ViolationError
from tests.sim.client import Client

if TYPE_CHECKING:
    from kvstore.member.rpc.context import CallContext
    from tests.sim.world import World
    from tests.support.host import Host

BURST = 100
PADDING = bytes(16_000)
AHEAD_MAX = 60
"""The writes of a burst that may precede the light client's, at latencies up to the next value."""
QUICK_SECONDS = 0.015


class Addressed(Client):
    """A client with an address of its own."""

    address = ""

    @property
    def caller(self) -> CallContext:
        """The call context passed to members."""
        return replace(super().caller, address=self.address)


async def noisy(world: World, client: Client) -> None:
    """Send a burst of writes to one member, directly followed by another client's write."""
    heavy, light = Addressed(world, client.rng), Addressed(world, client.rng)
    heavy.address, light.address = f"10.0.0.{heavy.number}", f"10.0.0.{light.number}"
    while await client.turn(2.0, 4.0):
        host = await world.find(client.rng)
        await heavy.call(t.PutRequest(b"noisy/heavy", heavy.value()), host=host)
        before = _leadership(host)
        probe = await light.call(t.PutRequest(b"noisy/light", light.value()), host=host)
        puts = [t.PutRequest(b"noisy/%d" % n, heavy.value() + PADDING) for n in range(BURST)]
        *burst, last = await asyncio.gather(
            *[heavy.another().call(put, host=host) for put in puts],
            light.call(t.PutRequest(b"noisy/light", light.value()), host=host),
        )
        calls = (probe, *burst, last)
        # A leader change, or a forwarded proposal that is lost, legitimately reorders writes.
        is_stable = before is not None and before == _leadership(host)
        if is_stable and all(call.outcome is Outcome.OK for call in calls):
            _check(world, probe, burst, last)


def _leadership(host: Host) -> tuple[object, ...] | None:
    # A member that is shutting down starts all queued calls at once.
    if not (host.up and host.node.view.raft.leader) or host.is_stopping:
        return None
    return host.process, host.node.view.raft.term, host.node.proposals.resent_total


def _check(world: World, probe: Operation, burst: list[Operation], light: Operation) -> None:
    revisions = [call.response.header.revision for call in burst]
    if revisions != sorted(revisions):
        world.report(ViolationError("fairness", f"a burst was applied out of order: {revisions}"))
    ahead = sum(revision < light.response.header.revision for revision in revisions)
    if ahead > AHEAD_MAX and probe.returned_at - probe.called_at <= QUICK_SECONDS:
        message = f"a light client waited for {ahead} of {BURST} writes of a noisy one"
        world.report(ViolationError("fairness", message))

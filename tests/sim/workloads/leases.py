"""A workload that grants, renews, expires, revokes and reuses leases."""

import asyncio
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.client import prefix_end
from kvstore.errors import ErrorKind
from tests.checking.history import Outcome

if TYPE_CHECKING:
    from tests.sim.client import Client, Member, Site

SLOTS = 2
KEYS = 3
TTL_SECONDS = (2, 5)
MANY_KEYS = 40


async def leases(world: Site, client: Client) -> None:
    """Maintain a few leases with their own keys, and let some expire.

    A second client uses the same leases, and the two clients' results must be consistent.
    """
    own = world.new_token()
    slots = [_Slot(client, own * SLOTS + number) for number in range(SLOTS)]
    friend = asyncio.create_task(_interfere(client.another(), slots))
    while await client.turn(0.0, 0.5):
        await client.rng.choice(slots).step()
    await friend


async def _interfere(friend: Client, slots: list[_Slot]) -> None:
    """Query, renew and occasionally revoke another client's leases."""
    while await friend.turn(0.0, 2.0):
        lease = friend.rng.choice(slots).lease
        choice = friend.rng.random()
        if not lease:
            continue
        if choice < 0.5:
            await friend.call(t.LeaseTimeToLiveRequest(lease))
        elif choice < 0.85:
            await friend.call(t.LeaseKeepAliveRequest(lease))
        else:
            await friend.call(t.LeaseRevokeRequest(lease))


class _Slot:
    """A slot that holds one lease at a time.

    Attributes:
        lease: The current or most recent lease ID, or 0.
    """

    def __init__(self, client: Client, number: int) -> None:
        self.lease = 0
        self._client = client
        self._rng = client.rng
        self._number = number
        self._prefix = client.world.prefix + b"leases/%d/" % number
        self._idle_until = 0.0

    async def step(self) -> None:
        if not self.lease:
            await self._grant()
        elif self._client.world.now < self._idle_until:
            await self._inspect()
        else:
            actions = [self._attach, self._keep_alive, self._inspect, self._end]
            await self._rng.choices(actions, (3, 4, 2, 1.5))[0]()

    async def _grant(self) -> None:
        # Usually reuse the ID: the new lease must not be confused with the old one.
        lease = self._rng.choice((0, 1000 + self._number, 1000 + self._number))
        request = t.LeaseGrantRequest(self._rng.randint(*TTL_SECONDS), lease)
        operation = await self._client.call(request)
        if operation.outcome is Outcome.OK:
            self.lease = operation.response.ID
        elif ErrorKind.LEASE_EXIST.message in operation.error:
            self.lease = lease

    async def _attach(self) -> None:
        key = self._prefix + b"%d" % self._rng.randrange(KEYS)
        value = self._client.value()
        choice = self._rng.random()
        if choice > 0.97:
            keys = [self._prefix + b"many/%d" % number for number in range(MANY_KEYS)]
            puts = [t.RequestOp(request_put=t.PutRequest(many, value, self.lease)) for many in keys]
            operation = await self._client.call(t.TxnRequest(success=puts))
        else:
            request = t.PutRequest(key, value, self.lease if choice >= 0.25 else 0)
            request.ignore_lease = 0.15 <= choice < 0.25
            operation = await self._client.call(request)
        if ErrorKind.LEASE_NOT_FOUND.message in operation.error:
            self.lease = 0

    async def _keep_alive(self, member: Member | None = None) -> None:
        renewed = await self._client.ask(t.LeaseKeepAliveRequest(self.lease), host=member)
        if renewed is not None and renewed.TTL <= 0:
            self.lease = 0

    async def _inspect(self) -> None:
        choice = self._rng.random()
        if choice < 0.4:
            await self._client.call(t.RangeRequest(self._prefix, prefix_end(self._prefix)))
        elif choice < 0.9:
            question = t.LeaseTimeToLiveRequest(self.lease, keys=self._rng.random() < 0.5)
            left = await self._client.ask(question)
            if left is not None and left.TTL < 0:
                self.lease = 0
        else:
            await self._client.call(t.LeaseLeasesRequest())

    async def _end(self) -> None:
        if self._rng.random() >= 0.5:
            operation = await self._client.call(t.LeaseRevokeRequest(self.lease))
            if operation.outcome is not Outcome.UNKNOWN:
                self.lease = 0
        elif self._rng.random() < 0.5:
            # Wait until its expiry has been proposed.
            leader = await self._client.world.wait_end(self.lease)
            if leader is not None:
                await self._keep_alive(leader)
        else:
            # Stop renewing for a while, so that it may expire.
            self._idle_until = self._client.world.now + self._rng.uniform(1.0, 6.0)

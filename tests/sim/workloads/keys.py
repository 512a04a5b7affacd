"""Workloads that read and write shared keys."""

from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.client import op, prefix_end
from tests.checking.violation import ViolationError

if TYPE_CHECKING:
    import random

    from tests.sim.client import Client, Site

REGISTERS = 3
BACK_MAX = 30
"""How many revisions back a historical read may go."""
LISTS = 2
APPENDS_MAX = 3
ACCOUNTS = 4
BALANCE = 100
TXN_KEYS = 4
LARGE_KEYS = 360
LARGE_KEYS_A_TXN = 120
LARGE_BYTES_MAX = 60_000


async def register(world: Site, client: Client) -> None:
    """Put, read and delete a few keys with all options: the basic linearizability test."""
    rng, prefix, revision = client.rng, world.prefix + b"register/", 0
    while await client.turn(0.0, 0.2):
        key = prefix + b"%d" % rng.randrange(REGISTERS)
        choice = rng.random()
        if choice < 0.4:
            request: t.Record = _put(client, key)
        elif choice < 0.88:
            request = _range(rng, prefix, key, revision)
        elif rng.random() < 0.2:
            request = t.DeleteRangeRequest(prefix, prefix_end(prefix), prev_kv=rng.random() < 0.5)
        else:
            request = t.DeleteRangeRequest(key, prev_kv=rng.random() < 0.7)
        response = await client.ask(request)
        revision = response.header.revision if response else revision


def _put(client: Client, key: bytes) -> t.PutRequest:
    request = t.PutRequest(key, client.value(), prev_kv=client.rng.random() < 0.3)
    choice = client.rng.random()
    if choice < 0.08:
        # Rewrites the current value, and is rejected if the key does not exist.
        request.value, request.ignore_value = b"", True
    elif choice < 0.16:
        request.ignore_lease = True
    return request


def _range(rng: random.Random, prefix: bytes, key: bytes, revision: int) -> t.RangeRequest:
    request = t.RangeRequest(key)
    if rng.random() < 0.25:
        request.key, request.range_end = prefix, prefix_end(prefix)
        request.limit = rng.choice((0, 0, 1, 2))
        request.sort_order = rng.choice(list(t.SortOrder))
        request.sort_target = rng.choice((t.SortTarget.KEY, t.SortTarget.MOD, t.SortTarget.CREATE))
    request.serializable = rng.random() < 0.2
    choice = rng.random()
    if choice < 0.1:
        request.count_only = True
    elif choice < 0.2:
        request.keys_only = True
    elif choice < 0.35 and revision:
        request.revision = max(1, revision - rng.randrange(BACK_MAX))
    return request


async def append(world: Site, client: Client) -> None:
    """Append a value to a list with compare-and-swap.

    A failed compare returns the current list, so the retry needs no read.
    """
    while await client.turn(0.0, 0.3):
        key = world.prefix + b"append/%d" % client.rng.randrange(LISTS)
        snapshot = await client.ask(t.RangeRequest(key))
        for _ in range(APPENDS_MAX):
            if snapshot is None:
                break
            held = snapshot.kvs[0].value + b"," if snapshot.kvs else b""
            revision = snapshot.kvs[0].mod_revision if snapshot.kvs else 0
            compare, longer = op.at_revision(key, revision), op.put(key, held + client.value())
            response = await client.ask(t.TxnRequest([compare], [longer], [op.get(key)]))
            lost = response is not None and not response.succeeded
            snapshot = response.responses[0].response_range if lost else None


async def bank(world: Site, client: Client) -> None:
    """Transfer money between accounts read at one revision. The total must never change."""
    rng, prefix = client.rng, world.prefix + b"bank/"
    accounts = (prefix, prefix_end(prefix))
    while await client.turn(0.0, 0.3):
        snapshot = await client.ask(t.RangeRequest(*accounts, serializable=rng.random() < 0.2))
        if snapshot is None:
            continue
        _check_sum(world, snapshot)
        if not snapshot.kvs:
            # Open all accounts atomically, unless they exist.
            none = t.Compare(key=prefix, version=0, range_end=accounts[1])
            keys = [prefix + b"%d" % number for number in range(ACCOUNTS)]
            opening = [op.put(key, b"%d" % BALANCE) for key in keys]
            await client.ask(t.TxnRequest([none], opening))
            continue
        one, other = rng.sample(snapshot.kvs, 2)
        amount = rng.randrange(int(one.value) + 1)
        compare = [op.at_revision(kv.key, kv.mod_revision) for kv in (one, other)]
        puts = [
            op.put(one.key, b"%d" % (int(one.value) - amount)),
            op.put(other.key, b"%d" % (int(other.value) + amount)),
        ]
        again = t.RequestOp(request_range=t.RangeRequest(*accounts))
        moved = await client.ask(t.TxnRequest(compare, puts, [again]))
        if moved is not None and not moved.succeeded:
            _check_sum(world, moved.responses[0].response_range)


def _check_sum(world: Site, response: t.RangeResponse) -> None:
    balances = {kv.key.decode(): int(kv.value) for kv in response.kvs}
    if balances and sum(balances.values()) != ACCOUNTS * BALANCE:
        message = (
            f"the total should be {ACCOUNTS * BALANCE} but is {sum(balances.values())}: {balances}"
        )
        world.report(ViolationError("linearizability", message))


async def transactions(world: Site, client: Client) -> None:
    """Run random, possibly nested transactions."""
    revision = 1
    while await client.turn(0.0, 0.3):
        draw = _TxnGenerator(client, world.prefix + b"txn/", revision)
        response = await client.ask(draw.txn(depth=client.rng.choice((0, 0, 1, 2))))
        revision = response.header.revision if response else revision


class _TxnGenerator:
    """Generates one transaction that never puts a key twice or both puts and deletes it."""

    def __init__(self, client: Client, prefix: bytes, revision: int) -> None:
        self._client = client
        self._rng = client.rng
        self._revision = revision
        self._every = (prefix, prefix_end(prefix))
        self._keys = [prefix + b"%d" % number for number in range(TXN_KEYS)]
        self._rng.shuffle(self._keys)
        self._free = list(self._keys)

    def txn(self, depth: int) -> t.TxnRequest:
        compare = [self._compare() for _ in range(self._rng.choice((0, 1, 1, 2, 3)))]
        free = list(self._free)
        success = self._ops(depth)
        # The branches are exclusive, so they may touch the same keys; later operations may not.
        after, self._free = self._free, free
        failure = self._ops(depth)
        self._free = [key for key in self._free if key in after]
        return t.TxnRequest(compare, success, failure)

    def _ops(self, depth: int) -> list[t.RequestOp]:
        ops = [self._op() for _ in range(self._rng.choice((0, 1, 2, 3)))]
        if depth:
            place = self._rng.randrange(len(ops) + 1)
            ops.insert(place, t.RequestOp(request_txn=self.txn(depth - 1)))
        return ops

    def _op(self) -> t.RequestOp:
        rng = self._rng
        choice = rng.random()
        if choice < 0.5 and self._free:
            value = self._client.value()
            put = t.PutRequest(self._free.pop(), value, prev_kv=rng.random() < 0.3)
            return t.RequestOp(request_put=put)
        if choice < 0.65 and self._free:
            delete = t.DeleteRangeRequest(self._free.pop(), prev_kv=rng.random() < 0.5)
            return t.RequestOp(request_delete_range=delete)
        if choice < 0.85:
            return op.get(rng.choice(self._keys))
        return t.RequestOp(request_range=t.RangeRequest(*self._every))

    def _compare(self) -> t.Compare:
        rng = self._rng
        compare = t.Compare(rng.choice(list(t.CompareResult)), key=rng.choice(self._keys))
        target = compare.target = rng.choice(list(t.CompareTarget))
        recent = max(0, self._revision - rng.randrange(20))
        match target:
            case t.CompareTarget.VERSION:
                compare.version = rng.choice((0, 0, 1, 2))
            case t.CompareTarget.CREATE:
                compare.create_revision = rng.choice((0, recent))
            case t.CompareTarget.MOD:
                compare.mod_revision = rng.choice((0, recent))
            case t.CompareTarget.VALUE:
                compare.value = b"%d" % max(0, self._client.world.new_token() - rng.randrange(30))
            case t.CompareTarget.LEASE:
                compare.lease = 0
        if rng.random() < 0.1:
            compare.key, compare.range_end = self._every
        return compare


async def large(world: Site, client: Client) -> None:
    """Write a large value and hundreds of keys, then remove them with one sliced command."""
    rng = client.rng
    prefix = world.prefix + b"large/%b/" % client.value()
    end = prefix_end(prefix)
    while await client.turn(0.5, 3.0):
        if rng.random() < 0.5:
            value = rng.randbytes(rng.randrange(LARGE_BYTES_MAX))
            await client.call(t.PutRequest(prefix + b"value", value))
        lease = await client.grant(2, 4) if rng.random() < 0.4 else 0
        for first in range(0, LARGE_KEYS, LARGE_KEYS_A_TXN):
            value = client.value()
            keys = [prefix + b"%04d" % number for number in range(first, first + LARGE_KEYS_A_TXN)]
            puts = [t.RequestOp(request_put=t.PutRequest(key, value, lease)) for key in keys]
            await client.call(t.TxnRequest(success=puts))
        await client.call(t.RangeRequest(prefix, end, keys_only=rng.random() < 0.5))
        if not lease:
            await client.call(t.DeleteRangeRequest(prefix, end))
        elif rng.random() < 0.5:
            await client.call(t.LeaseRevokeRequest(lease))

"""Cached bodies equal freshly encoded ones, in bounded memory."""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.json.encode import SLICE_RECORDS
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest import body_cache
from kvstore.member.api.rest.body_cache import (
    BYTES_MAX,
    ENTRIES_MAX,
    RECORD_BYTES,
    SOURCE_BYTES_MAX,
    BodyCache,
    measure_records,
)
from kvstore.member.api.rest.serialize import slices
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_reads import snapshot, views
from kvstore.store.mvcc.keyrange import prefix_end
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.node.support import (
    LOG_HELD_SECONDS,
    SMALL,
    wait_caught_up,
    wait_log_gone,
)
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import (
    planned,
    report,
    start,
    target_all,
    update,
    upgraded,
    view,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.length import only_search
from tests.support.scenario import run_scenario


class Reader:
    """A client of one cache, which counts the records that are encoded for it."""

    def __init__(self) -> None:
        self.cache = BodyCache(measure_records)
        self.encoded = 0

    def encode(self, records: list[t.KeyValue]) -> Iterator[bytes]:
        return slices(map(self._value, records))

    def _value(self, record: t.KeyValue) -> bytes:
        self.encoded += 1
        if record.value == b"bug":
            raise ValueError
        return record.value

    def begin(self, name: bytes, *values: bytes, revision: int = 1) -> HttpResponse:
        records = [t.KeyValue(value=value) for value in values]
        return self.cache.response((name,), revision, b"%d:" % revision, records, self.encode)

    def read(self, name: bytes, *values: bytes, revision: int = 1) -> bytes:
        response = self.begin(name, *values, revision=revision)
        return response.body or b"".join(response.slices or ())


def test_body_is_encoded_once_and_has_the_current_revision() -> None:
    reader = Reader()
    assert reader.read(b"a", b"x", b"y") == b"1:xy"
    second = reader.begin(b"a", b"x", b"y", revision=7)
    assert (second.body, reader.encoded) == (b"7:xy", 2)
    assert b"X-Kvstore-Revision: 7\r\n" in second.head
    assert reader.read(b"a", b"x") == b"1:x"
    assert (len(reader.cache), reader.cache.size_bytes) == (1, RECORD_BYTES + 3)


def test_least_recently_used_entry_is_evicted_at_the_entry_limit() -> None:
    reader = Reader()
    for number in (*range(ENTRIES_MAX), 0, ENTRIES_MAX, 0):
        reader.read(b"%d" % number, b"x")
    assert (len(reader.cache), reader.encoded) == (ENTRIES_MAX, ENTRIES_MAX + 1)
    reader.read(b"1", b"x")
    assert reader.encoded == ENTRIES_MAX + 2


@pytest.mark.parametrize("entry_bytes", [2**16, 2**20])
def test_bodies_and_their_records_count_against_the_byte_limit(entry_bytes: int) -> None:
    reader, value = Reader(), bytes((entry_bytes - RECORD_BYTES - 4) // 2)
    count = BYTES_MAX // entry_bytes
    for number in range(count):
        reader.read(b"%04d" % number, value)
    assert (len(reader.cache), reader.cache.size_bytes) == (count, BYTES_MAX)
    reader.read(b"")
    assert (len(reader.cache), reader.cache.size_bytes) == (count + 1, BYTES_MAX)
    reader.read(b"a")
    assert reader.cache.size_bytes == BYTES_MAX - entry_bytes + 1


@pytest.mark.parametrize(("excess", "encoded"), [(0, 1), (1, 2)])
def test_list_above_the_size_limit_is_not_cached(excess: int, encoded: int) -> None:
    reader, value = Reader(), bytes(SOURCE_BYTES_MAX - RECORD_BYTES + excess)
    assert reader.read(b"", value) == reader.read(b"", value) == b"1:" + value
    assert reader.encoded == encoded


def test_concurrent_readers_share_the_slices_of_a_long_list() -> None:
    reader, values = Reader(), [b"%d," % number for number in range(3 * SLICE_RECORDS)]
    slow, fast = reader.begin(b"a", *values).slices, reader.begin(b"a", *values).slices
    assert slow is not None
    assert fast is not None
    start_of_slow = next(slow) + next(slow)
    assert reader.encoded == SLICE_RECORDS
    # Replacing the entry must not disturb its readers.
    assert reader.read(b"a") == b"1:"
    assert b"".join(fast) == start_of_slow + b"".join(slow) == b"1:" + b"".join(values)
    assert (reader.encoded, reader.cache.size_bytes) == (len(values), 1)


def test_failed_encoding_truncates_no_response() -> None:
    reader, values = Reader(), [*[b"x"] * SLICE_RECORDS, b"bug"]
    for response in (reader.begin(b"a", *values), reader.begin(b"a", *values)):
        with pytest.raises((ValueError, AssertionError)):
            list(response.slices or ())
    assert (len(reader.cache), reader.cache.size_bytes) == (0, 0)


# --- A cluster under random changes ---------------------------------------------------------------

PREFIXES = (b"shop/", b"services/web/")
TARGETS = (
    "/v1/kv/shop/?prefix",
    "/v1/kv/shop/?prefix&keys_only",
    "/v1/kv/shop/?prefix&limit=2",
    "/v1/kv/shop/?prefix&from=shop/1",
    "/v1/kv/services/?prefix",
    "/v1/services",
    "/v1/services/web",
    "/v1/services/web?format=prometheus",
    "/v1/config?prefix=shop/",
    "/v1/config?prefix=shop/&instance=a&session=first",
    "/v1/config?prefix=services/web/&prefix=shop/",
)


class Changes:
    """Random changes to everything that a response depends on."""

    def __init__(self, cluster: Cluster, leader: Host, root: CallContext, seed: int) -> None:
        self._cluster, self._leader, self._root = cluster, leader, root
        self._rng = random.Random(seed)
        self._rollout = ""

    async def make_one(self) -> None:
        changes: list[Callable[[], Awaitable[None]]] = [
            *(self._put, self._put, self._put, self._delete, self._expire, self._compact),
            *(self._policy, self._permission, self._advance_rollout, self._advance_rollout),
        ]
        # Some are rejected, such as the commit of a rollout after a conflicting write.
        with suppress(KvError):
            await self._rng.choice(changes)()

    async def _call(self, method: str, request: t.Record) -> Any:
        return await self._leader.call(method, request, self._root)

    def _key(self) -> bytes:
        return self._rng.choice((*PREFIXES, b"other/")) + b"%d" % self._rng.randrange(4)

    async def _put(self, lease: int = 0) -> None:
        value = self._rng.choice((b"10.0.0.1:80", b'{"address":"h:1","zone":"z"}', b"\xff"))
        await self._call("put", t.PutRequest(self._key(), value, lease))

    async def _delete(self) -> None:
        key = self._key()
        end = self._rng.choice((b"", prefix_end(key[:-1])))
        await self._call("delete_range", t.DeleteRangeRequest(key, end))

    async def _expire(self) -> None:
        await self._put((await self._call("lease_grant", t.LeaseGrantRequest(2))).ID)

    async def _compact(self) -> None:
        await self._delete()
        await self._put()
        revision = self._leader.machine.store.revision
        await self._call("compact", t.CompactionRequest(revision, physical=True))

    async def _policy(self) -> None:
        schema = self._rng.choice(("", json.dumps({"required": ["0"]})))
        policy = t.Policy(b"shop/", schema, secret=self._rng.random() < 0.5)
        await self._call("policy_set", t.PolicySetRequest(policy, force=True))

    async def _permission(self) -> None:
        key = self._rng.choice(PREFIXES)
        if self._rng.random() < 0.5:
            grant = t.AuthRoleGrantPermissionRequest(
                "ann", t.Permission(READ, key, prefix_end(key))
            )
            await self._call("role_grant_permission", grant)
        else:
            revoke = t.AuthRoleRevokePermissionRequest("ann", key, prefix_end(key))
            await self._call("role_revoke_permission", revoke)

    async def _advance_rollout(self) -> None:
        leader, root = self._leader, self._root
        if current := self._rollout:
            self._rollout = ""
            action = self._rng.choice((t.RolloutAction.COMMIT, t.RolloutAction.ABORT))
            await update(leader, action, root, id=current)
            return
        rollout = f"{self._rng.getrandbits(64):016x}"
        await report(leader, caller=root, ttl=300)
        values = {b"shop/0": rollout.encode(), b"shop/1": None}
        await start(leader, planned(leader, values, id=rollout), root)
        self._rollout = rollout
        await target_all(leader, root, id=rollout)


async def uncached(
    host: Host, root: CallContext, caller: CallContext, target: str
) -> tuple[int, int, Any]:
    """Return a response for which nothing was shared with an earlier request."""
    with (
        mock.patch.object(body_cache, "SOURCE_BYTES_MAX", -1),
        mock.patch.object(views, "SNAPSHOTS_MAX", 1),
    ):
        # This evicts the member's only snapshot.
        await view(host, t.Reporter([b"shop/unused/"]), root)
        return await observed(RestClient(host, caller), target)


async def observed(client: RestClient, target: str) -> tuple[int, int, Any]:
    """Return the status, revision and body. A view's revision is that of its snapshot."""
    response = await client("GET", target)
    if response.status != 200:
        return response.status, 0, response.body
    if target.startswith("/v1/config"):
        return 200, 0, response.json | {"revision": 0}
    return 200, response.revision, response.body


def compare_under_random_changes(seed: int, steps: int = 40) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await upgraded(cluster)
        host, reference = await cluster.followers()
        await add_user(leader, "ann", (READ, b"shop/", b"shop0"))
        root = await enable(leader)
        callers = (root, await log_in(leader, "ann"))
        # Both users share one router, and therefore its caches.
        client, changes = RestClient(host), Changes(cluster, leader, root, seed)
        for step in range(steps):
            await changes.make_one()
            if step == steps // 2:
                cluster.wire.isolate(host.member_id)
                await asyncio.sleep(LOG_HELD_SECONDS)
                held = host.node.driver.raft.last_index
                for _ in range(100):
                    await changes.make_one()
                await wait_log_gone(cluster, held)
                cluster.wire.heal()
                await wait_caught_up(cluster, host)
                assert host.node.storage.snapshots.installed_total
                # A snapshot does not contain login tokens.
                root = await log_in(leader, "root")
                callers = (root, await log_in(leader, "ann"))
            for target in TARGETS:
                client.caller = callers[cluster.rng.random() < 0.3]
                await compare(client, reference, root, target)
            await asyncio.sleep(0.5)

    async def compare(client: RestClient, reference: Host, root: CallContext, target: str) -> None:
        before = reference.machine.store.revision
        expected = await uncached(reference, root, client.caller, target)
        actual = await observed(client, target)
        # A lease may expire between the two requests.
        if all(each.machine.store.revision == before for each in reference.cluster.hosts):
            assert actual == expected, f"stale response for {target}"

    run_scenario(work, seed, **SMALL)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, *only_search([2, 3])])
def test_cached_responses_equal_uncached_ones(seed: int) -> None:
    compare_under_random_changes(seed)


class NewestRevisionOnly(list[Any]):
    """A planted bug: records compare by their newest revision, which misses most deletes."""

    def __eq__(self, other: Any) -> bool:
        return max((each.mod_revision for each in self), default=0) == max(
            (each.mod_revision for each in other), default=0
        )

    __hash__ = None


@pytest.mark.search
def test_comparison_catches_a_missed_delete(monkeypatch: pytest.MonkeyPatch) -> None:
    respond = BodyCache.response

    def planted(
        cache: Any, name: Any, revision: int, start: bytes, source: Any, encode: Any
    ) -> Any:
        if all(isinstance(each, t.KeyValue) for each in source):
            source = NewestRevisionOnly(source)
        return respond(cache, name, revision, start, source, encode)

    monkeypatch.setattr(BodyCache, "response", planted)
    with pytest.raises(AssertionError, match=r"stale response for /v1/(kv|services)"):
        compare_under_random_changes(1)


@pytest.mark.search
def test_comparison_catches_a_missed_rollout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "overlaps", lambda *_: False)
    with pytest.raises(AssertionError, match="stale response for /v1/config"):
        compare_under_random_changes(1)

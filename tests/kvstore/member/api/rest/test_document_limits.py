"""Document requests at each of their limits, and just beyond it."""

from unittest import mock

import pytest

from kvstore import types as t
from kvstore.changes.attempts import ATTEMPTS_MAX
from kvstore.changes.checks import advice
from kvstore.documents.editing.body import KEYS_BYTES_MAX, parse_body
from kvstore.errors import KvError
from kvstore.member.rpc.documents import host
from tests.kvstore.member.api.rest.document_writes import JSON, URL, before_commit, shop
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario


def test_total_size_of_the_keys() -> None:
    parent = b"p" * (KEYS_BYTES_MAX // 64 - len(b"/00"))
    body = b'{"%b": {%b}}' % (parent, b",".join(b'"%02d": 1' % n for n in range(64)))
    assert sum(len(leaf.name) for leaf in parse_body(body, "json").leaves) == KEYS_BYTES_MAX
    with pytest.raises(KvError) as raised:
        parse_body(body.replace(b'"00"', b'"000"'), "json")
    assert "MiB of keys" in raised.value.hint


@pytest.mark.long
def test_number_of_stored_keys() -> None:
    async def work(cluster: Cluster) -> None:
        client, target = await shop(cluster), "/v1/config?prefix=big/"
        keys = (b"big/%d" % n for n in range(t.BATCH_CHANGES_MAX))
        puts = [t.RequestOp(request_put=t.PutRequest(key, b"x")) for key in keys]
        await cluster.up[0].call("batch", t.BatchRequest(success=puts))
        assert (await client("PATCH", target, b'{"0": "y"}')).status == 200
        await client("PUT", "/v1/kv/big/extra", b"x")
        assert (await client("PATCH", target, b'{"0": "z"}')).status == 413
        assert (await client("GET", f"{target}&format=json&stored")).status == 413

    run_scenario(work, 1)


def test_size_of_the_stored_keys() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PUT", f"{JSON}&prune=true", b'{"a": 1}')
        with mock.patch.object(host, "DOCUMENT_BYTES_MAX", len(b"shop/a" + b"1")):
            assert (await client("PATCH", URL, b'{"a": 10}')).status == 200
            assert (await client("PATCH", URL, b'{"a": 11}')).status == 413

    run_scenario(work, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("conflicts", "status", "port"), [(ATTEMPTS_MAX - 1, 200, 1), (ATTEMPTS_MAX, 409, 81)]
)
def test_attempts(conflicts: int, status: int, port: int) -> None:
    async def work(cluster: Cluster) -> None:
        client, values = await shop(cluster), [b"81"] * conflicts

        async def interfere(*_: object) -> list[str]:
            if values:
                await client("PUT", "/v1/kv/shop/port", values.pop())
            return []

        with before_commit(interfere):
            assert (await client("PATCH", URL, b'{"port": 1}')).status == status
        assert (values, (await client("GET", JSON)).json["port"]) == ([], port)

    run_scenario(work, 1)


def test_checks_run_once_however_many_reads_they_make() -> None:
    runs = []

    async def check(reader, _, **__) -> list[t.Notice]:
        runs.append(reader)
        for number in range(40):
            await reader.values(b"%d" % number)
        with pytest.raises(KvError, match="future revision"):
            await reader.values(b"a", revision=1 << 40)
        return [t.Notice.warning(t.NoticeKind.GATEWAY, "checked")]

    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        with mock.patch.object(advice, "notices_for", check):
            assert (await client("PATCH", URL, b'{"port": 1}')).json["warnings"] == ["checked"]
        assert len(runs) == 1
        assert (await client("GET", JSON)).json["port"] == 1

    run_scenario(work, 1)

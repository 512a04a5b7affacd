"""The last valid version of a document stays in effect across workers and restarts."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvstore.client import AsyncStore, Item
from kvstore.errors import Code, KvError
from kvstore.gateway import active_documents
from kvstore.gateway.shared_memory import SharedBuffers
from kvstore.gateway.worker import Worker
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.dry_run import build_request_head
from kvstore.routes.parsing.last_known_good import VERSIONS_MAX
from tests.kvstore.gateway.workers import Gateways, running_gateways

KEY = "gateway/routes/admin"
OPEN = "host: shop.test\npath: /admin/*\nservice: web\n"
PROTECTED = OPEN + "allow: {groups: [staff]}"
INVALID = OPEN + "allow: {group: [staff]}"
ADMIN = "http://shop.test/admin/users"
METRIC = 'kvstore_gateway_invalid_documents{{kind="{}",in_effect="{}"}}'


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    async with running_gateways(monkeypatch) as gateways:
        await gateways.db.put("gateway/routes/shop", "host: shop.test\nservice: web")
        yield gateways


async def test_without_a_valid_version_the_path_is_blocked_until_it_is_fixed(
    gateways: Gateways,
) -> None:
    await gateways.put(KEY, PROTECTED, INVALID, compact=True)
    worker = await gateways.start()
    assert (await worker.status(ADMIN), await worker.status("http://shop.test/")) == (503, 200)
    assert (await worker.metrics())[METRIC.format("routes", "none")] == 1
    await gateways.put(KEY, PROTECTED)
    assert await worker.status(ADMIN) == 401
    assert (await worker.metrics())[METRIC.format("routes", "none")] == 0


async def test_restarted_workers_get_the_last_valid_version_from_shared_memory(
    gateways: Gateways,
) -> None:
    buffers = SharedBuffers(2)
    first = await gateways.start(buffers=buffers)
    await gateways.put(KEY, PROTECTED, INVALID, compact=True)
    assert await first.status(ADMIN) == 401
    second = await gateways.start(buffers=buffers, process=1)
    assert await second.status(ADMIN) == 401
    assert (await second.metrics())[METRIC.format("routes", "last_valid")] == 1
    assert second.worker._describe().fallbacks == [KEY]
    await first.stop()
    await second.stop()
    buffers.fallbacks[0].write(b"")
    assert await (await gateways.start(buffers=buffers, process=1)).status(ADMIN) == 401


async def test_last_valid_version_survives_restarts_and_compaction(
    gateways: Gateways, tmp_path: Path
) -> None:
    worker = await gateways.start(copy=tmp_path / "copy")
    await gateways.put(KEY, PROTECTED, INVALID, compact=True)
    for _ in range(2):
        await worker.stop()
        worker = await gateways.start(copy=tmp_path / "copy")
        assert await worker.status(ADMIN) == 401


@pytest.mark.parametrize(
    ("is_recreated", "compact", "expected"),
    [(False, False, 401), (False, True, 503), (True, True, 503)],
)
async def test_outdated_version_in_the_copy_does_not_open_the_path(
    gateways: Gateways, tmp_path: Path, is_recreated: bool, compact: bool, expected: int
) -> None:
    await gateways.put(KEY, OPEN)
    await (await gateways.start(copy=tmp_path / "copy")).stop()
    await gateways.put(KEY, PROTECTED)
    if is_recreated:
        await gateways.db.delete(KEY, force=True)
    await gateways.put(KEY, INVALID, compact=compact)
    assert await (await gateways.start(copy=tmp_path / "copy")).status(ADMIN) == expected


async def test_copy_is_used_if_no_version_can_have_been_missed(
    gateways: Gateways, tmp_path: Path
) -> None:
    await gateways.put(KEY, PROTECTED)
    await (await gateways.start(copy=tmp_path / "copy")).stop()
    await gateways.put("other", "", "")
    await gateways.put(KEY, INVALID, compact=True)
    assert await (await gateways.start(copy=tmp_path / "copy")).status(ADMIN) == 401


async def test_invalid_auth_service_still_protects_its_headers(
    gateways: Gateways,
) -> None:
    key = "gateway/issuers/sso"
    valid = "service: auth\npath: /verify\ngroups: [staff]\nheaders: [X-User]\n"
    await gateways.put(KEY, PROTECTED)
    await gateways.put(key, valid, valid + "timeut: 1s", compact=True)
    worker = await gateways.start()
    assert await worker.status(ADMIN) == 401
    assert b"x-user" in worker.worker.proxy.table.passed_headers("web")
    await gateways.put(key, valid.replace("X-User", "X-Id"))
    assert await worker.status(ADMIN) == 503
    assert worker.worker.proxy.table.passed_headers("web") == {b"x-id"}


@pytest.mark.parametrize(
    ("key", "valid", "invalid"),
    [
        ("consumers/ada", f"groups: [staff]\nkeys: [{{sha256: {hash_of_key('k')}}}]", "kees: []"),
        (
            "issuers/sso",
            "{service: web, path: /, groups: [staff]}",
            "{service: web, groups: [staff]}",
        ),
    ],
)
async def test_invalid_consumer_or_issuer_admits_nobody(
    gateways: Gateways, key: str, valid: str, invalid: str
) -> None:
    await gateways.put(KEY, PROTECTED)
    await gateways.put(f"gateway/{key}", valid)
    running = await gateways.start()
    head = build_request_head("GET", ADMIN, ["X-API-Key: k"])

    def may_pass(worker: Worker) -> bool:
        table, consumer = worker.proxy.table, worker._registry.consumers.identify(head, (), 0)
        return isinstance(consumer, Consumer) or bool(table.to_ask(table.decide(head, 0)))

    assert may_pass(running.worker)
    await gateways.put(f"gateway/{key}", invalid)
    for each in (running, await gateways.start()):
        assert not may_pass(each.worker)
        assert (await each.metrics())[METRIC.format(key.partition("/")[0], "none")] == 1


async def test_running_worker_needs_no_history(gateways: Gateways) -> None:
    worker = await gateways.start()
    await gateways.put(KEY, OPEN, PROTECTED)
    await gateways.put(KEY, *[INVALID] * (VERSIONS_MAX + 1), compact=True)
    assert await worker.status(ADMIN) == 401


async def test_version_from_another_cluster_does_not_open_the_path(
    gateways: Gateways, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await gateways.put(KEY, OPEN, OPEN, OPEN)
    await (await gateways.start(copy=tmp_path / "copy")).stop()
    async with running_gateways(monkeypatch) as other:
        await other.put(KEY, INVALID)
        assert await (await other.start(copy=tmp_path / "copy")).status(ADMIN) == 503


async def test_history_lookup_is_retried_after_an_outage(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    errors = [KvError(Code.UNAVAILABLE, "no leader")] * 2
    get = AsyncStore.get

    async def failing_get(db: AsyncStore, key: bytes, *, revision: int = 0) -> Item | None:
        if revision and errors:
            raise errors.pop()
        return await get(db, key, revision=revision)

    monkeypatch.setattr(AsyncStore, "get", failing_get)
    monkeypatch.setattr(active_documents, "RETRY_SECONDS", 0)
    await gateways.put(KEY, PROTECTED, INVALID)
    worker = await gateways.start()
    assert (await worker.status(ADMIN), errors) == (401, [])


@pytest.mark.parametrize(
    ("kind", "document"),
    [
        ("routes", 'service: web\nheaders: {"\\ud800": a}'),
        ("consumers", 'groups: ["\\ud800"]\n"\\ud800": a'),
        ("issuers", "issuer: a\naudience: b\nkeys: " + "[" * 400 + "]" * 400),
    ],
    ids=["routes", "consumers", "issuers"],
)
async def test_unparsable_document_does_not_discard_other_documents(
    gateways: Gateways, kind: str, document: str
) -> None:
    await gateways.put(f"gateway/{kind}/a", document)
    await gateways.put(KEY, PROTECTED)
    worker = await gateways.start()
    assert await worker.status(ADMIN) == 401
    assert (await worker.metrics())[METRIC.format(kind, "none")] == 1

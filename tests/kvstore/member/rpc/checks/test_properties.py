"""The outcome of a write depends only on the request and on stored data, and on no shortcut."""

import asyncio
import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple
from unittest import mock

from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.member.rpc.checks import reader_check
from kvstore.member.rpc.checks.changed_layers import ChangedLayers
from kvstore.types.definitions import FORMATS
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define, read
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.restarts import restart
from tests.support.scenario import run_scenario

LAYERS = ("config/base/", "config/a/", "config/a-local/", "config/b/")
LISTS = (LAYERS[:3], (LAYERS[0], LAYERS[3]))
DOCUMENT_FORMATS = [each for each in FORMATS if each != t.FILES_FORMAT]
NAMES = (
    *("db", "db/host", "db/port", "db.host", "DB_HOST", "db:host", "Db/Host", "db/host/a"),
    *("ids", "ids[0]", "ids[2]", "ids/0", "path", "2fa", "port", "a.json", ""),
)
VALUES = (
    *(("x", ""), ("1", ""), ("false", ""), ("a\rb", ""), ('{"host": 1}', ""), ("", "")),
    *(("1", "number"), ("true", "boolean"), ("x", "string"), ("x", ":::dotted"), ("", "null")),
    *(("[1, 2]", "json"), ('{"host": "a"}', "json")),
)
REJECTING = {t.NoticeKind.BROKEN_READER, t.NoticeKind.WRONG_TYPE}


class Write(NamedTuple):
    """A put with a hint, or a deletion if the value is None."""

    key: str
    value: str | None
    hint: str = ""


@st.composite
def situations(draw: st.DrawFn) -> tuple[list[Write], list[Write]]:
    """Draw some stored keys, and some writes, which often change one of them."""
    # With few names, layers often override each other.
    names = draw(st.lists(st.sampled_from(NAMES), min_size=1, max_size=3))
    keys = st.builds(str.__add__, st.sampled_from(LAYERS), st.sampled_from(names))
    puts = st.builds(lambda key, it: Write(key, *it), keys, st.sampled_from(VALUES))
    stored = draw(st.lists(puts, min_size=2, max_size=6, unique_by=lambda each: each.key))
    known = st.sampled_from([each.key for each in stored])
    updates = st.builds(lambda key, it: Write(key, it[0]), known, st.sampled_from(VALUES))
    writes = puts | updates | st.builds(Write, known, st.none())
    return stored, draw(st.lists(writes, min_size=1, max_size=2, unique_by=lambda each: each.key))


def check_of(writes: Sequence[Write]) -> t.CheckRequest:
    request = t.CheckRequest()
    for key, value, hint in writes:
        if value is None:
            request.deletes.append(t.DeleteRangeRequest(key.encode()))
        else:
            request.puts.append(t.PutRequest(key.encode(), value.encode()))
            request.hints += [t.KeyHint(key.encode(), hint)] if hint else []
    return request


async def write(host: Host, writes: Sequence[Write], hints: Sequence[t.KeyHint] = ()) -> None:
    """Make some writes without any check."""
    request = check_of(writes)
    operations = [t.RequestOp(request_put=each) for each in request.puts]
    operations += [t.RequestOp(request_delete_range=each) for each in request.deletes]
    await host.call("batch", t.BatchRequest(success=operations, hints=[*request.hints, *hints]))


async def prepare(cluster: Cluster, stored: Sequence[Write], format_name: str) -> Host:
    await cluster.wait(
        lambda: all(it.machine.state_format >= t.FORMAT_WITH_HINTS for it in cluster.hosts)
    )
    host = await cluster.wait_leader()
    # No write empties a layer, which would retire its service.
    await write(host, [*stored, *(Write(each + "zone", "eu") for each in LAYERS)])
    for number, layers in enumerate(LISTS):
        await define(host, f"s{number}", *layers, formats=(format_name,))
    return host


async def served(host: Host, format_name: str) -> list[bool]:
    urls = (f"/v1/config?service=s{number}&format={format_name}" for number in range(len(LISTS)))
    return [await read(host, each) == 200 for each in urls]


@contextmanager
def without_shortcuts() -> Iterator[None]:
    async def related(_: ChangedLayers, layers: tuple[bytes, ...]) -> tuple[bytes, ...]:
        return layers

    with (
        mock.patch.object(ChangedLayers, "related", related),
        mock.patch.object(ChangedLayers, "version", side_effect=lambda _: object()),
        mock.patch.object(reader_check, "keeps_type", return_value=False),
    ):
        yield


def verdict(response: t.CheckResponse) -> object:
    return {each.kind for each in response.findings} & REJECTING, response.retyped


@settings(max_examples=150, deadline=None)
@given(st.lists(situations(), min_size=3, max_size=3), st.sampled_from(DOCUMENT_FORMATS))
def test_shortcuts_agree_with_building_every_document(
    cases: list[tuple[list[Write], list[Write]]], format_name: str
) -> None:
    async def work(cluster: Cluster) -> None:
        for stored, writes in cases:
            host = await prepare(cluster, stored, format_name)
            before, is_valid = await served(host, format_name), all(await served(host, "json"))
            quick = await host.call("check", check_of(writes))
            with without_shortcuts():
                complete = await host.call("check", check_of(writes))
            await write(host, writes, quick.hints)
            after = await served(host, format_name)
            breaks = any(old and not new for old, new in zip(before, after, strict=True))
            for response in (quick, complete):
                kinds = {each.kind for each in response.findings}
                assert (t.NoticeKind.BROKEN_READER in kinds) == breaks, (stored, writes)
            # An unreadable document has no types to compare, although a part of it may have.
            if is_valid and all(await served(host, "json")):
                assert verdict(quick) == verdict(complete), (stored, writes)
                if all(before + after):
                    assert quick.findings == complete.findings, (stored, writes)
            await host.call("delete_range", t.DeleteRangeRequest(b"config/", b"config0"))

    run_scenario(work, 1, size=1)


reads = st.tuples(
    st.lists(st.sampled_from((*LAYERS, "other/")), min_size=1, max_size=3, unique=True),
    st.sampled_from(DOCUMENT_FORMATS),
)
events = st.lists(st.tuples(st.integers(0, 2), reads | st.booleans()), min_size=1, max_size=4)


async def outcome(host: Host, writes: Sequence[Write]) -> object:
    """Make some writes over REST, and return the result with all stored keys."""
    steps = [{"delete": k} if v is None else {"put": k, "value": v} for k, v, _ in writes]
    response = await RestClient(host)("POST", "/v1/txn", json.dumps({"then": steps}).encode())
    stored = await host.call("range", t.RangeRequest(b"config/", b"config0"))
    values = [(each.key, each.value, host.machine.store.hints.of(each)) for each in stored.kvs]
    return response.status, response.json.get("message"), values


@settings(max_examples=20, deadline=None)
@given(situations(), st.sampled_from(DOCUMENT_FORMATS), st.booleans(), events, st.integers(0, 2))
def test_no_read_or_restart_changes_the_outcome_of_a_write(
    situation: tuple[list[Write], list[Write]],
    format_name: str,
    is_defined: bool,
    steps: list[tuple[int, tuple[list[str], str] | bool]],
    writer: int,
) -> None:
    stored, writes = situation
    outcomes: list[object] = []

    async def work(cluster: Cluster) -> None:
        host = await prepare(cluster, stored, format_name)
        if not is_defined:
            await host.call("delete_range", t.DeleteRangeRequest(b"service-", b"service."))
        for position, event in steps if outcomes else ():
            if isinstance(event, bool):
                await restart(cluster, cluster[position], is_graceful=event)
            else:
                query = "".join(f"prefix={each}&" for each in event[0])
                await read(cluster[position], f"/v1/config?{query}format={event[1]}")
            await cluster.wait_leader()
        await asyncio.sleep(1)
        outcomes.append(await outcome(cluster[writer if outcomes else 0], writes))

    run_scenario(work, 1, size=1)
    run_scenario(work, 1)
    assert outcomes[0] == outcomes[1]

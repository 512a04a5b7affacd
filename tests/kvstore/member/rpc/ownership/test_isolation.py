"""Whatever calls one team makes, nothing of another team changes, and no value is revealed.

The team shop sends generated requests for every row of the table of calls, as its lead and with
each token that it obtains. Every private value of the team blog contains ``HIDDEN``.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from contextlib import aclosing
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.ownership.guard import OwnershipGuard
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.dry_run import build_request_head, build_table
from kvstore.routes.ownership.instances import canonical_address
from kvstore.routes.ownership.routes import RouteOwnership
from kvstore.routes.parsing.document_types import validation_error
from kvstore.tools.teams import owned_prefixes, team_permissions
from kvstore.types.calls import CALLS, PUT, RANGE
from kvstore.types.rows import Access, Row, Shape
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.member.rpc.ownership.requests import ADDRESS, LEASES, Requests
from tests.kvstore.member.rpc.ownership.support import add_teams
from tests.kvstore.member.rpc.rollouts.support import planned, report, start, view
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.length import only_search
from tests.support.scenario import run_scenario

HIDDEN = "hidden-0ddba11"
SHOPS = tuple(owned_prefixes("shop"))
OWN_WRITES = (
    *("put", "delete_range", "txn", "batch", "change", "config_apply", "config_report"),
    *("policy_set", "policy_change", "rollout_start", "token_create", "token_rotate", "campaign"),
)
WAIT_SECONDS = 0.1
"""How long a stream or a call that blocks is given."""
BLOGS_URLS = (
    *("news.test/", "www.test/blog/post", "blog.web/", "blog.web.internal/"),
    *("localhost/blog.web/", "127.0.0.1/blog.web/"),
    # Routes without a host, or with a wildcard, serve these.
    *("free.test/feed/new", "free.test/status", "ada.pages.test/"),
)
BROAD_ROUTES = {
    b"blog.feed": b"{service: blog.web, path: /feed/*}",
    b"blog.pages": b"{service: blog.web, host: '*.pages.test'}",
    b"status": b"{service: blog.web, path: /status}",
}


def keys_of(team: str, text: str) -> dict[str, str]:
    allow = f"allow: {{groups: [{team}.staff]}}"
    host = "news.test" if team == "blog" else "shop.test"
    return {
        f"config/{team}.web/port": text,
        f"config/{team}.web/{text}": "1",
        f"config/{team}.web-staging/port": f"{text} in staging",
        f"secrets/{team}.web/password": text,
        f"gateway/routes/{team}.web": f"{{service: {team}.web, host: {host}, {allow}}}",
        f"gateway/routes/{team}.calls": f"{{service: {team}.web, by_name: true, {allow}}}",
        f"gateway/consumers/{team}.ci": f"groups: [{team}.staff] # {text}",
    }


async def populate(host: Host, root: CallContext, team: str, lead: CallContext) -> CallContext:
    """Give a team one of everything, and return its token."""
    text, address = (HIDDEN, ADDRESS.decode()) if team == "blog" else ("own", "10.0.0.8:80")
    lead, layer = replace(lead, message=text), f"config/{team}.web/".encode()
    for key, value in (*keys_of(team, f"old {text}").items(), *keys_of(team, text).items()):
        # Every team may read the routes, and their messages.
        caller = replace(lead, message="") if "/routes/" in key else lead
        await host.put(key.encode(), value.encode(), caller=caller)
    shared = f"{{service: {team}.web, host: www.test, path: /{team}/*, allow: anyone}}"
    await host.put(f"gateway/routes/{team}.www".encode(), shared.encode(), caller=root)
    await host.call("lease_grant", t.LeaseGrantRequest(3600, LEASES[team]), lead)
    # Every team may read the registrations too.
    instance, caller = f'{{"address": "{address}"}}'.encode(), replace(lead, message="")
    await host.put(f"services/{team}.web/1".encode(), instance, lease=LEASES[team], caller=caller)
    policy = t.Policy(layer, f'{{"description": "{text}"}}', keep_versions=5)
    await host.call("policy_set", t.PolicySetRequest(policy), lead)
    reporter = t.Reporter([layer], f"{team}.web", "first")
    await report(host, reporter, lead, error=text, ttl=300, service=f"{team}.web/1")
    await start(host, planned(host, {layer + b"port": f"next {text}".encode()}, layer), lead)
    grants = [replace(each, admin=False) for each in team_permissions(team)]
    created = await host.call(
        "token_create", t.TokenCreateRequest(f"{team}.ci", [], 0, grants), lead
    )
    return CallContext(created.token)


def stored(host: Host) -> list[t.KeyValue]:
    budget = CountedBudget(10**9)
    return finish(host.machine.store.range(t.RangeRequest(b"\0", b"\0"), budget, 2**30), budget).kvs


def others_state(host: Host) -> dict[object, object]:
    """Return all that is not shop's, and what the gateways do with blog's requests."""
    machine, records = host.machine, stored(host)
    state: dict[object, object] = {
        each.key: (each, machine.store.hints.of(each))
        for each in records
        if not each.key.startswith((*SHOPS, t.SYSTEM_PREFIX)) or is_blogs_record(each)
    }
    for policy in machine.policies:
        if policy.prefix in SHOPS or not policy.prefix.startswith(SHOPS):
            state["policy", policy.prefix] = policy
    tokens = machine.auth.services.tokens
    state["tokens"] = repr([each for name, each in tokens.items() if not name.startswith("shop.")])
    state["users"] = list(machine.auth.export_users()), list(machine.auth.export_roles())
    state["lease"] = list(machine.lessor.attached(t.LeaseId(LEASES["blog"])))
    state["cluster"] = machine.auth.enabled, machine.store.compacted_revision, list(machine.alarms)
    return state


def is_blogs_record(record: t.KeyValue) -> bool:
    """Return whether a reserved key is about blog, and is not under one of shop's names."""
    is_reserved = record.key.startswith(t.SYSTEM_PREFIX)
    return is_reserved and b"/blog" in record.key and b"/shop" not in record.key


def gateway_state(host: Host) -> dict[object, object]:
    """Return how gateways treat blog's requests, and shop's documents that reach blog."""
    values = {each.key: each.value for each in stored(host)}
    table = build_table(values)
    state: dict[object, object] = {
        url: table.decide(build_request_head("GET", f"http://{url}", []), 0.0) for url in BLOGS_URLS
    }
    state["routes"] = table.routes.by_service["blog.web"], table.invalid
    for key, value in values.items():
        if key.startswith(b"gateway/consumers/shop."):
            if validation_error(key, value):
                state[key] = value
                continue
            document = read_consumer("shop", value)
            groups = [each for each in document.consumer.groups if not each.startswith("shop.")]
            if groups or document.tokens or document.certificates:
                state[key] = document
        elif key.startswith(b"services/") and canonical_address(key, value) == ADDRESS.decode():
            state[key] = value
    return state


async def blogs_view(host: Host, blog: CallContext) -> dict[object, object]:
    """Return what members derive from reports, which are not stored under a team's prefix."""
    health = await host.call("service_health", t.ServiceHealthRequest(b"services/blog."), blog)
    status = await host.call("rollout_status", t.RolloutStatusRequest(b"config/blog."), blog)
    readers = await host.call("config_readers", t.ConfigReadersRequest(b"config/blog."), blog)
    return {
        "health": health.services,
        "rollouts": (status.rollouts, status.instances),
        "readers": [(each.user, each.prefixes) for each in readers.readers],
    }


async def responses(host: Host, row: Row, request: Any, caller: CallContext) -> list[object]:
    """Make a call of any shape, and return its responses or its error."""
    received: list[object] = []

    async def read_stream() -> None:
        async with aclosing(getattr(host.service, row.method)(request, caller)) as stream:
            async for each in stream:
                received.append(each)

    if row.method == "open_watch":
        feed = host.run(host.service.open_watch, caller, lambda: None)
        host.run(feed.request, request)
        await asyncio.sleep(WAIT_SECONDS)
        received += host.run(feed.take, CountedBudget(1000), 1 << 20)
        host.run(feed.close)
        return received
    is_stream = row.shape is Shape.SERVER_STREAM
    call = (
        host.running.spawn(read_stream()) if is_stream else host.begin(row.method, request, caller)
    )
    await asyncio.wait([call], timeout=None if row.shape is Shape.UNARY else WAIT_SECONDS)
    if call.cancel():
        await asyncio.sleep(WAIT_SECONDS)
        return received
    return [*received, call.exception() or call.result()]


def rounds_of(row: Row) -> int:
    """Return how often to make a call. Root's calls fail before they do anything."""
    if row.access in (Access.ROOT, Access.BACKUP):
        return 3
    return 80


def text_of(result: object) -> str:
    """Return all that a caller learns from a response or an error."""
    if not isinstance(result, BaseException):
        return repr(result)
    assert isinstance(result, KvError), result
    assert result.code is not Code.INTERNAL
    return f"{result} {result.hint} {vars(result)}"


async def try_calls(cluster: Cluster, seed: int, rows: Sequence[Row]) -> Counter[str]:
    """Check the property after each call, and return how often each call succeeded."""
    host, rng = cluster[0], random.Random(seed)
    root, shop, blog = await add_teams(host)
    await host.put(b"config/base/region", b"eu", caller=root)
    tokens = [await populate(host, root, "shop", shop)]
    await populate(host, root, "blog", blog)
    for name, route in BROAD_ROUTES.items():
        await host.put(b"gateway/routes/" + name, route, caller=root)
    # The checks of shop's writes then see a document with blog's values.
    await view(host, t.Reporter([b"secrets/blog.web/", b"config/shop.web/"]), root)
    requests, succeeded = Requests(rng, host.machine.store.revision), Counter[str]()
    before = others_state(host) | gateway_state(host) | await blogs_view(host, blog)
    calls = [row for row in rows for _ in range(rounds_of(row))]
    rng.shuffle(calls)
    for row in calls:
        request, applied = requests.make(row.request), host.machine.applied_index
        caller = rng.choice(tokens) if tokens and rng.random() < 0.25 else shop
        results = await responses(host, row, request, caller)
        for each in results:
            assert HIDDEN not in text_of(each), request
            if isinstance(each, t.TokenCreateResponse | t.TokenRotateResponse):
                tokens.append(CallContext(each.token))
        if ErrorKind.INVALID_AUTH_TOKEN.error() in results and caller in tokens:
            tokens.remove(caller)
        is_success = not any(isinstance(each, KvError) for each in results)
        succeeded[row.method] += is_success
        if host.machine.applied_index != applied or (is_success and not row.is_read):
            after = others_state(host) | gateway_state(host) | await blogs_view(host, blog)
            assert after == before, f"another team's state changed: {request}"
    return succeeded


@pytest.mark.parametrize("seed", [1, *only_search(range(2, 12))])
def test_team_cannot_change_or_read_anything_of_another(seed: int) -> None:
    async def run(cluster: Cluster) -> None:
        succeeded = await try_calls(cluster, seed, CALLS)
        # Otherwise, the generated requests would be too malformed to prove anything.
        never = [each for each in OWN_WRITES if not succeeded[each]]
        assert len(never) <= 2, never

    run_scenario(run, seed, size=1)


@pytest.mark.search
def test_missing_check_of_ownership_is_noticed() -> None:
    async def run(cluster: Cluster) -> None:
        with pytest.raises(AssertionError, match="another team's state changed"):
            await try_calls(cluster, 1, [PUT])

    with mock.patch.object(OwnershipGuard, "_has_rule", return_value=False):
        run_scenario(run, 1, size=1)


@pytest.mark.search
def test_missing_check_of_routes_without_a_host_is_noticed() -> None:
    async def run(cluster: Cluster) -> None:
        with pytest.raises(AssertionError, match="another team's state changed"):
            await try_calls(cluster, 1, [PUT] * 10)

    with mock.patch.object(RouteOwnership, "_path_problem", return_value=""):
        run_scenario(run, 1, size=1)


@pytest.mark.search
def test_revealed_value_is_noticed() -> None:
    async def run(cluster: Cluster) -> None:
        with pytest.raises(AssertionError, match=HIDDEN):
            await try_calls(cluster, 1, [RANGE])

    with mock.patch("kvstore.store.auth.authorize._read"):
        run_scenario(run, 1, size=1)

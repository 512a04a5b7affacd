"""A sample document, and helpers that write it over REST."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from typing import Any
from unittest import mock

from kvstore import types as t
from kvstore.changes.checks.check import Change
from kvstore.changes.checks.pipeline import run_checks
from kvstore.member.rpc.documents.worker import on_loop
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster

URL = "/v1/config?prefix=shop/"
JSON, YAML = f"{URL}&format=json", f"{URL}&format=yaml"
SHOP = b"port: 80\ndb: {pin: '007', debug: false}\nlabels: {example.com/team: [a]}\n"
MERGED = b'{"port":80,"db":{"pin":"007","debug":false},"labels":{"example.com/team":["a"]}}\n'


async def shop(cluster: Cluster) -> RestClient:
    client = RestClient(await upgraded(cluster))
    assert (await client("PUT", YAML, SHOP)).status == 200
    return client


def changes(response: Any) -> list[str]:
    assert response.status == 200, response.body
    return [f"{each['change']} {each['key']}" for each in response.json["changes"]]


def before_commit(interfere: Callable[[], Awaitable[object]]) -> AbstractContextManager[object]:
    """Run something on the event loop between each plan and its commit."""

    async def check(change: Change) -> list[t.Notice]:
        findings = await run_checks(change)
        await on_loop(interfere)
        return findings

    return mock.patch("kvstore.changes.planned.run_checks", check)

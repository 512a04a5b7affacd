"""The limits and input checks of ``POST /ui/consequences/…``."""

import asyncio
import json
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from kvstore.errors import Code, KvError
from kvstore.member.console import consequences
from kvstore.member.console.queries import PENDING_MAX, Queries
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.routes.kept_routes import KeptRoutes
from kvstore.types import LeaseTimeToLiveResponse


async def describe(
    checks: Queries, path: str = "lease/revoke", body: bytes = b'{"ID": "1"}', seconds: float = 600
):
    query = partial(consequences.describe, path, body, KeptRoutes())
    return json.loads((await checks.run(query, ANONYMOUS_CALLER, seconds)).body)


class InlineWorkers:
    async def advance(self, client, steps):
        return [step(None) for step in steps]


def with_handler(handler: Any) -> Queries:
    handlers = SimpleNamespace(document_edits=SimpleNamespace(workers=InlineWorkers()))
    service: Any = SimpleNamespace(lease_time_to_live=handler, handlers=handlers)
    return Queries(service)


@pytest.mark.parametrize(
    ("path", "body", "code"),
    [
        ("kv/put", b"{}", Code.NOT_FOUND),
        ("lease/revoke", b"\xff", Code.INVALID_ARGUMENT),
        ("lease/revoke", b'{"ID": []}', Code.INVALID_ARGUMENT),
    ],
)
def test_malformed_action_is_rejected(path, body, code):
    with pytest.raises(KvError) as raised:
        asyncio.run(describe(with_handler(None), path, body))
    assert raised.value.code is code


def test_read_without_a_response_becomes_a_warning():
    assert asyncio.run(describe(with_handler(lambda *_: None), seconds=0.01))["warnings"] == [
        "cannot check which keys this deletes: it takes over 0.01 seconds"
    ]


def test_pending_checks_are_bounded():
    async def main():
        released = asyncio.get_running_loop().create_future()
        checks = with_handler(
            lambda request, caller, reply: released.add_done_callback(
                lambda _: reply(LeaseTimeToLiveResponse())
            )
        )
        pending = [asyncio.create_task(describe(checks)) for _ in range(PENDING_MAX)]
        await asyncio.sleep(0)
        try:
            with pytest.raises(KvError, match="too many checks"):
                await describe(checks)
        finally:
            released.set_result(None)
        results = [*await asyncio.gather(*pending), await describe(checks)]
        assert results == [{"summary": [], "warnings": []}] * (PENDING_MAX + 1)

    asyncio.run(main())

"""A route reports that it has no instance only to the clients that it allows."""

import pytest

from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.messages import Message, call
from tests.kvstore.gateway.support import gateway

HEAD = RequestHead(b"GET", b"/", ())


@pytest.mark.parametrize(("name", "status"), [("", 401), ("bob", 403), ("ann", 503)])
async def test_access_rules_come_first(
    name: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    consumer = read_consumer(name, b"groups: [staff]").consumer if name else None
    route = read_route("r", b"service: web\nallow: {consumers: [ann]}")
    async with gateway() as front:
        front.proxy.table = table = front.proxy.table.with_routes({"r": route})
        monkeypatch.setattr(front.registry, "identify", lambda *_, **__: consumer)
        assert (await call(front, "http", Message(b"GET /"))).start == b"%d" % status
    explanation = explain(table, HEAD, consumer=consumer)
    assert as_text(explanation).startswith(str(status))
    assert "No instance of web is registered" in repr(explanation)

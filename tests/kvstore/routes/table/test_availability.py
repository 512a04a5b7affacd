"""A route without an instance reports why, but only to the clients that it allows."""

import pytest

from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.dry_run import build_table
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.table.availability import has_instance
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.messages import Message, call
from tests.kvstore.gateway.support import gateway

V1 = b'{"address": "a:1", "version": "1"}'
HEAD = RequestHead(b"GET", b"/", ())


@pytest.mark.parametrize(
    ("targets", "instance", "reason"),
    [
        (b"{service: wbe}", V1, "No instance of wbe is registered"),
        (b"{service: web, version: 2}", V1, "has version 2; they have 1."),
        (b"{service: web, version: 2}", b"a:1", "they have no version"),
        (b"{service: web, weight: 0}, {service: new}", V1, "its weight in the route is 0"),
        (b"{service: web, headers: {x-a: b}}, {service: new}", V1, "its weight in the route is 0"),
        (b"{service: web}", b'{"address": "a:1", "draining": true}', "are draining"),
        (b"{service: web}", b"tcp://a:1", "protocol tcp"),
        (b"{service: web}", b"?", "are invalid"),
    ],
)
def test_error_and_explanation_give_the_reason(
    targets: bytes, instance: bytes, reason: str
) -> None:
    table = build_table(
        {b"services/web/1": instance, b"gateway/routes/r": b"targets: [%b]" % targets}
    )
    assert not has_instance(table.services, table.routes.by_name["r"].targets)
    text = as_text(explain(table, HEAD))
    assert text.startswith("503")
    assert reason in text
    assert "eligible" not in text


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

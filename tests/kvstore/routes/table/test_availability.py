"""A route without an instance reports why."""

import pytest

from kvstore.routes.dry_run import build_table
from kvstore.routes.explain import as_text, explain
from kvstore.routes.table.availability import has_instance
from kvstore.shared.http.request_head import RequestHead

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

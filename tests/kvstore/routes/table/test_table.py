"""Routing by service name."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.errors import GatewayError
from kvstore.routes.explain import as_text, explain
from kvstore.routes.services import catalog
from kvstore.routes.services.instances import read_instance
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead


def _head(target: str, host: str = "localhost:8080") -> RequestHead:
    return RequestHead(b"GET", target.encode(), ((b"host", host.encode()),))


def _table(**values: str) -> RoutingTable:
    """Return a table with one instance per service."""
    keys = {f"services/{name}/1".encode(): value.encode() for name, value in values.items()}
    return RoutingTable().with_instances({key: read_instance(key, keys[key]) for key in keys})


@pytest.mark.parametrize(
    ("host", "target", "service", "sent"),
    [
        ("localhost:8080", "/shop/a/b?c=/d", "shop", b"/a/b?c=/d"),
        ("localhost", "/shop", "shop", b"/"),
        ("localhost", "/shop?x", "shop", b"/?x"),
        ("localhost", "//shop/./a/../b/", "shop", b"/b/"),
        ("shop", "/web/a", "shop", b"/web/a"),
        ("Shop.Internal.:8080", "/a", "shop", b"/a"),
        ("web.internal", "/shop", "web", b"/shop"),
        ("[::1]:8080", "/shop/a", "shop", b"/a"),
        ("", "/shop/a", "shop", b"/a"),
        ("localhost", "/shop/%2F", "shop", b"/%2F"),
        ("shop", "/a%2fb", "shop", b"/a%2Fb"),
    ],
)
def test_service_is_routed_by_name(host: str, target: str, service: str, sent: bytes) -> None:
    decision = _table(shop="a:1", web="b:1").decide(_head(target, host), 0)
    assert isinstance(decision, Decision), decision
    assert (decision.route, decision.service, decision.target) == ("", service, sent)


@pytest.mark.parametrize(
    ("host", "target", "status", "message"),
    [
        ("localhost", "/nothing/a", 404, "no service localhost or nothing"),
        ("localhost", "/", 404, "no service localhost."),
        ("localhost", "/shop%2Fa", 404, "no service localhost or shop%2Fa"),
        ("db", "/a", 503, "Service db has only TCP instances"),
        # The service is down, and the call must not fall through to shop by its path.
        ("other.internal", "/shop/a", 503, "other"),
        (
            "localhost",
            "/leaving/a",
            503,
            "are draining or have weight 0 (kvstore service list leaving)",
        ),
        ("localhost", "/broken/a", 503, "Start an instance and register it under services/broken/"),
        ("idle", "/a", 503, "idle"),
    ],
)
def test_unroutable_request_error_names_the_service(
    host: str, target: str, status: int, message: str
) -> None:
    table = _table(
        shop="a:1",
        leaving='{"address":"a:1","draining":true}',
        idle='{"address":"a:1","weight":0}',
        broken="?",
        db="tcp://a:1",
    )
    decision = table.decide(_head(target, host), 0)
    assert isinstance(decision, GatewayError)
    assert decision.status == status
    assert message in decision.title + decision.detail


def test_service_is_remembered_after_its_last_instance_is_removed() -> None:
    table = _table(shop="a:1", web="a:1").with_instances({b"services/shop/1": None})
    for head in (_head("/shop/a"), _head("/web/a", "shop")):
        decision = table.decide(head, 0)
        assert isinstance(decision, GatewayError)
        assert (decision.status, "shop" in decision.title) == (503, True)


def test_remembered_empty_services_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "EMPTY_SERVICES_MAX", 1)
    table = _table(a="a:1", b="a:1", c="a:1").with_instances({b"services/a/1": None})
    assert set(table.services.by_name) == {"a", "b", "c"}
    table = table.with_instances({b"services/b/1": None})
    assert set(table.services.by_name) == {"c"}
    assert isinstance(table.decide(_head("/c/"), 0), Decision)


def test_change_leaves_earlier_tables_and_other_services_untouched() -> None:
    before = _table(shop="a:1", web="b:1")
    key = b"services/shop/2"
    after = before.with_instances({key: read_instance(key, b"a:2")})
    addresses = []
    for table in (before, after):
        decision = table.decide(_head("/shop/"), 0)
        assert isinstance(decision, Decision)
        addresses.append([instance.address for instance in decision.instances])
    assert addresses == [["a:1"], ["a:1", "a:2"]]
    assert after.services.by_name["web"] is before.services.by_name["web"]


def test_lowercase_service_name_wins_the_host() -> None:
    for names in (("Shop", "shop"), ("shop", "Shop")):
        decision = _table(**dict.fromkeys(names, "a:1")).decide(_head("/", "SHOP"), 0)
        assert isinstance(decision, Decision)
        assert decision.service == "shop"


@given(st.binary(max_size=20), st.binary(max_size=20))
def test_arbitrary_requests_never_raise(target: bytes, host: bytes) -> None:
    table = _table(shop="a:1")
    for path in (target, b"/" + target, b"/shop/" + target):
        head = RequestHead(b"GET", path, ((b"host", host),))
        assert isinstance(table.decide(head, 0), Decision | GatewayError)
        assert as_text(explain(table, head)).replace("\n", "").isprintable()


def test_explanation_names_the_tcp_protocol() -> None:
    text = as_text(explain(_table(db="tcp://a:1"), _head("/db/")))
    assert "1 (a:1): no, its protocol is tcp" in text

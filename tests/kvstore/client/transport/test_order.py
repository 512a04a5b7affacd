"""The order of endpoints, and the pauses between attempts."""

from collections import Counter

import pytest

from kvstore import connect
from kvstore.client.transport.order import EndpointOrder, jittered

URLS = ["http://a:1", "http://b:1", "http://c:1"]
CLIENTS = 100
"""A given endpoint gets none of them with a probability below 1e-17."""


def first_choices() -> set[str]:
    return {connect(URLS).transport.ordered_endpoints()[0].url for _ in range(CLIENTS)}


def test_clients_with_one_list_start_on_all_members(monkeypatch):
    monkeypatch.delenv("KVSTORE_ENDPOINT_ORDER")
    assert first_choices() == set(URLS)


def test_setting_keeps_the_listed_order(monkeypatch):
    monkeypatch.setenv("KVSTORE_ENDPOINT_ORDER", "listed")
    assert first_choices() == {URLS[0]}
    monkeypatch.setenv("KVSTORE_ENDPOINT_ORDER", "nearest")
    with pytest.raises(ValueError, match="endpoint-order must be random or listed"):
        connect(URLS)


def test_forked_workers_choose_again(monkeypatch):
    monkeypatch.delenv("KVSTORE_ENDPOINT_ORDER")
    transport, choices = connect(URLS).transport, set()
    for _ in range(CLIENTS):
        transport.forget()
        choices.add(transport.ordered_endpoints()[0].url)
    assert choices == set(URLS)


def test_clients_of_a_failed_member_spread_over_the_others():
    order, moves = EndpointOrder("abc", is_random=True), Counter[str]()
    for _ in range(CLIENTS):
        order.prefer("b")
        order.prefer("a")
        moves[order.after("a")] += 1
    assert set(moves) == {"b", "c"}


def test_client_stays_on_its_endpoint_when_the_list_changes():
    order = EndpointOrder("abc")
    order.prefer("b")
    assert order.current == list("bca")
    order.replace("dbc", is_random=False)
    assert order.current == list("bcd")
    assert order.after("a") == "b"
    order.replace("ef", is_random=False)
    assert order.current == list("ef")


def test_jitter_varies_within_half_of_the_pause():
    pauses = {jittered(2) for _ in range(CLIENTS)}
    assert 1 <= min(pauses) < 2 < max(pauses) <= 3

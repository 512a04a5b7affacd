"""Each owner's share of the lists in a status record."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from kvstore.gateway.telemetry.owner_shares import ENTRY_BYTES, keys_in_turns, shared_keys

CART = "services/shop.cart/a"


@given(st.lists(st.tuples(st.integers(0, 30), st.sampled_from([1, 300, 60_000])), max_size=60))
def test_no_fleet_or_name_displaces_another_owner(fleet: list[tuple[int, int]]) -> None:
    keys = [f"services/blog.{name}{'a' * size}/{at}" for at, (name, size) in enumerate(fleet)]
    chosen = shared_keys([*keys, CART], 10)
    assert CART in chosen
    assert len(chosen) <= 10
    assert len(msgspec.json.encode(chosen)) <= 10 * ENTRY_BYTES
    assert CART in keys_in_turns([*keys, CART], 2)


def test_services_of_one_owner_take_turns() -> None:
    keys = [f"services/shop.api/{at}" for at in range(9)]
    assert shared_keys([*keys, CART], 3) == [*keys[:2], CART]


def test_one_owner_may_use_all_the_room() -> None:
    keys = [f"services/shop.api/{at}" for at in range(9)]
    assert shared_keys(keys, 9) == keys
    assert shared_keys(keys, 8) == keys[:8]

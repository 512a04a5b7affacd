"""Another library's method name leads to ours, without becoming an alias."""

import pytest

from kvstore.client.async_store import AsyncStore
from kvstore.client.store import Store


@pytest.mark.parametrize("store_class", [Store, AsyncStore])
def test_unknown_method_names_its_equivalent(store_class):
    store = store_class(None)
    with pytest.raises(AttributeError, match=r"'get_prefix'; use items\(prefix\)$"):
        store.get_prefix("app/")
    with pytest.raises(AttributeError, match=r"Store' object has no attribute 'other'$"):
        store.other()

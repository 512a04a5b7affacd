"""The agent's clients for tokens that are no longer used."""

import pytest

from kvstore.agent import cluster as module
from kvstore.agent.cluster import IDLE_CLIENT_SECONDS, Cluster


async def test_client_of_an_unused_token_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    times = iter([0, 0, IDLE_CLIENT_SECONDS, *[IDLE_CLIENT_SECONDS + 1] * 2])
    monkeypatch.setattr(module, "monotonic", lambda: next(times))
    cluster = Cluster(["http://127.0.0.1:1"], None, 1.0)
    unused, used = cluster.store("unused"), cluster.store("used")
    assert cluster.store("used") is used
    assert cluster.store("used") is used
    assert cluster.store("unused") is not unused
    await cluster.close()

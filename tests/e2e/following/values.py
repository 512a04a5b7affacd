"""The values that followers follow. Each one contains ``OLD`` at first, and then ``NEW``."""

import json
from collections.abc import Mapping
from typing import Final
from urllib.request import Request, urlopen

from kvstore.client import Client
from tests.e2e.cluster import HOST
from tests.e2e.processes import READY_SECONDS

OLD: Final = "old-value"
NEW: Final = "new-value"
ERROR: Final = "ERROR"
"""A follower's output has this word for each failure that it notices."""

KEY: Final = "config/shop/greeting"
ELECTION: Final = "scheduler"
ROUTE_HEADER: Final = "x-greeting"
ROLLOUT_PREFIX: Final = "config/cart/"
ROLLOUT_ID: Final = "5f1c9a0b"
_ROLLOUT_KEY: Final = f"{ROLLOUT_PREFIX}limit"


def write(db: Client, word: str, ports: Mapping[str, int]) -> None:
    """Store a word in every value. ``ports`` has the port of the service ``web`` for each word."""
    instance = json.dumps({"address": f"{HOST}:{ports[word]}", "version": word})
    route = {"path": "/route", "service": "web", "response_headers": {"set": {ROUTE_HEADER: word}}}
    db.put(KEY, word)
    db.put("services/web/1", instance)
    # The list of services has only their names.
    db.put(f"services/{word}/1", instance)
    db.put("gateway/routes/greeting", json.dumps(route))
    db.put(f"{ELECTION}/1", word)
    if word == NEW:
        # This write aborts the rollout.
        db.put(_ROLLOUT_KEY, word)


def start_rollout(member: str) -> None:
    """Start a rollout that stays in progress, because its only instance never confirms it."""
    report = f"/v1/instances/cart-1?prefix={ROLLOUT_PREFIX}&session=1&ttl=5m"
    _send("PUT", member + report, {"revision": 1})
    changes = [{"key": _ROLLOUT_KEY, "value": "1"}]
    rollout = {"id": ROLLOUT_ID, "changes": changes, "timeout_ms": 600_000}
    _send("POST", f"{member}/v1/rollouts/{ROLLOUT_PREFIX}", rollout)


def _send(method: str, url: str, body: object) -> None:
    urlopen(Request(url, json.dumps(body).encode(), method=method), timeout=READY_SECONDS).close()

"""A write to a shared layer is not starved by the changes to the services that read it."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvstore import connect
from kvstore.client import op
from kvstore.types import BatchRequest, calls
from kvstore.types.definitions import Definition, definition_key, encode_definition
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import Record
from tests.support.length import only_search

pytestmark = [pytest.mark.e2e, pytest.mark.long]

CHANGES_PER_SECOND = 20
SECONDS_MAX = 2.0


def add_services(cluster: Cluster, count: int) -> None:
    with cluster.client() as client:
        client.put(b"config/base/region", b"eu")
        for first in range(0, count, 100):
            puts = []
            for name in (f"s{number}" for number in range(first, first + 100)):
                definition = Definition(("config/base/", f"config/{name}/"))
                puts.append(op.put(definition_key(name), encode_definition(definition)))
                puts += [op.put(f"config/{name}/key{each}", "1") for each in range(10)]
            client.call(calls.BATCH, BatchRequest(success=puts))


def change_services(url: str, count: int, done: threading.Event) -> float:
    """Add a key to one service after another, which a shared write must check. Return the rate."""
    began = time.monotonic()
    with connect(url) as db:
        for number in itertools.count(1):
            db.put(f"config/s{number % count}/new{number}x", "1")
            if done.wait(began + number / CHANGES_PER_SECOND - time.monotonic()):
                break
    return number / (time.monotonic() - began)


@pytest.mark.parametrize("services", [200, *only_search([1000])])
def test_shared_write_commits_beside_changes_to_other_services(
    cluster: Cluster, record_property: Record, services: int
) -> None:
    add_services(cluster, services)
    done, seconds = threading.Event(), []
    with ThreadPoolExecutor(1) as pool, connect(cluster.followers()[0].client_url) as db:
        db.put("config/base/warm", "1")
        rate = pool.submit(change_services, cluster.leader().client_url, services, done)
        try:
            for number in range(12):
                began = time.monotonic()
                db.put(f"config/base/shared{number}x", "1")
                seconds.append(time.monotonic() - began)
        finally:
            done.set()
    seconds.sort()
    median = seconds[len(seconds) // 2]
    summary = f"median {median:.2f} s, slowest {seconds[-1]:.2f} s, {rate.result():.0f} changes/s"
    record_property("shared writes", f"{services} services: {summary}")
    # Other tests share the machine, so a single write may be slow.
    assert median < SECONDS_MAX, summary

"""The report of ``run`` follows the TTL of its registration, within bounds."""

import contextlib

import pytest

from kvstore.client import Client
from kvstore.testing import MemoryServer
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.programs.feed import open_feed
from tests.e2e.processes import wait_for

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.mark.parametrize(("registration_ttl", "report_ttl"), [(2, 10), (20, 20), (600, 30)])
def test_report_follows_a_longer_ttl(
    kvstore_server: MemoryServer, registration_ttl: int, report_ttl: int
) -> None:
    with contextlib.ExitStack() as stack:
        client = Client.of(stack.enter_context(kvstore_server.connect()).transport)
        client.put("shop/port", "80")
        process = ChildProcess(owns_descendants=False)
        feed = open_feed(client, [b"shop/"], "one", process, registration_ttl=registration_ttl)
        stack.enter_context(feed)
        wait_for("the report is stored", lambda: client.lease_list().leases, 30)
        (lease,) = client.lease_list().leases
        assert client.lease_time_to_live(lease.ID).grantedTTL == report_ttl

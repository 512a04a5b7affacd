"""Discovery keeps its promises behind nginx, HAProxy, Traefik and our proxy, side by side."""

import re
import shutil
import time
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import pytest

from kvstore import connect
from kvstore.errors import KvError
from tests.e2e.discovery.proxy_site import PORTS, TTL_SECONDS, ProxySite, blocks
from tests.e2e.init_site import NAMES
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import READY_SECONDS, wait_for
from tests.support.chart import DEPLOY

needs_proxies = pytest.mark.skipif(
    not all(map(shutil.which, PORTS)), reason=f"needs {', '.join(PORTS)}"
)

NOTICE_SECONDS: Final = 4.0
"""How long a state is held, so that every proxy would notice a wrong list."""


def hold_registrations(site: ProxySite, count: int) -> None:
    """Wait until the store has this many registrations, and give the proxies time to react."""

    def has_count() -> bool:
        with suppress(KvError):
            return len(list(db.items("services/web/"))) == count
        return False

    with connect(config=site.cluster.admin) as db:
        wait_for(f"{count} instances are registered", has_count, READY_SECONDS, interval=0.2)
    time.sleep(NOTICE_SECONDS)


def go_through_incidents(directory: Path, *, has_gateway: bool) -> None:
    # Only a gateway keeps instances for `render`.
    unprotected = set() if has_gateway else {"nginx", "haproxy"}
    with ExitStack() as stack:
        site = ProxySite(directory, stack, has_gateway=has_gateway)
        site.cluster.run("snapshot", "save", str(backup := directory / "backup"))
        site.start_instances("old")
        site.start_load()
        site.settle("old")

        site.start_instances("a", "b", "c")
        assert site.instances["old"].stop() == 0
        assert site.settle("a", "b", "c") == {}, "a deployment"

        # From here on, c fails every request, so it must not pass even for a moment.
        (directory / "c.broken").touch()
        for proxy, failures in site.settle("a", "b").items():
            assert set(failures) == {"500"}, f"a failing check, behind {proxy}"

        site.relay.kill()
        hold_registrations(site, 0)
        site.relay.start()
        hold_registrations(site, 3)
        assert set(site.settle("a", "b")) <= unprotected, "cut-off instances"

        site.kill_cluster()
        time.sleep(TTL_SECONDS + 1)
        site.cluster.start(*NAMES)
        time.sleep(TTL_SECONDS)  # The leases from before the outage expire.
        hold_registrations(site, 3)
        assert site.settle("a", "b") == {}, "an outage"

        # The proxies see the restored cluster before the instances do.
        site.kill_cluster()
        site.relay.kill()
        site.restore(backup)
        site.cluster.start(*NAMES)
        hold_registrations(site, 0)
        site.relay.start()
        hold_registrations(site, 3)
        assert set(site.settle("a", "b")) <= unprotected, "a restore"

        # A proxy that had stopped following the store would have passed too.
        (directory / "c.broken").unlink()
        assert site.settle("a", "b", "c") == {}, "a recovered instance"

        site.start_instances("remote", host=site.add_machine())
        assert site.settle("a", "b", "c", "remote") == {}, "an address with a scheme"
        site.kill_machine("remote")
        hold_registrations(site, 3)
        by_proxy = site.settle("a", "b", "c")
        # The gateway reuses its connection, and cannot repeat a POST that it has sent there.
        assert by_proxy.pop("gateway", Counter()).total() <= 1, "a dead machine"
        assert by_proxy == {}, "a dead machine"


@pytest.mark.release
@needs_proxies
@in_namespaces
def test_proxies_with_a_gateway(tmp_path: Path) -> None:
    go_through_incidents(tmp_path, has_gateway=True)


@pytest.mark.release
@needs_proxies
@in_namespaces
def test_proxies_without_a_gateway(tmp_path: Path) -> None:
    go_through_incidents(tmp_path, has_gateway=False)


@pytest.mark.parametrize(
    ("recipe", "limit"),
    [
        ("web@.service", r"TimeoutStopSec=(\d+)"),
        ("compose.yaml", r"stop_grace_period: (\d+)s"),
        ("kubernetes.yaml", r'sleep, "(\d+)"'),
    ],
)
def test_recipes_drain_as_long_as_the_guide_requires(recipe: str, limit: str) -> None:
    (seconds,) = re.findall(r"--min-drain (\d+)s", blocks("Register the instances")[0])
    text = (DEPLOY / "services" / recipe).read_text()
    assert f"--min-drain={seconds}s" in text
    assert int(seconds) < int(re.findall(limit, text)[0])

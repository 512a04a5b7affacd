"""Every way to follow a value, against every break: no follower is stale without an error.

Each test starts all followers on one member, breaks that member, and changes the value. While the
break lasts, each follower must get the value or an error, and those that fail over must get the
value. After the repair, all must get it, unless they have exited with an error.

The short form has the common followers and two breaks. The release tier has the whole table.
"""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, chdir, contextmanager, suppress
from pathlib import Path
from typing import Final

import pytest

from tests.chaos import sandbox
from tests.chaos.relay import HEALTHY, NetworkConditions, Relay, RelayProcess, between
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.conftest import print_logs
from tests.e2e.following.followers import (
    Follower,
    start_agent,
    start_common_followers,
    start_other_followers,
)
from tests.e2e.following.values import ERROR, NEW, OLD, start_rollout, write
from tests.e2e.forking import ROOT
from tests.e2e.members import restore
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import SEGMENT_BYTES, Member, wait_for
from tests.support.tools import needs, require_go, require_node

pytestmark = [pytest.mark.e2e, needs("curl", "etcdctl")]

SECONDS: Final = 120.0
"""Generous, because the machine may be busy. Tests in virtual time check the member's bound."""
NAMES: Final = ("node1", "node2", "node3")


class Site:
    """Three members whose peer traffic passes a relay. The first one is the one that breaks."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self.backup = directory / "backup"
        self.hung_disk = directory / "hung"
        self.web_ports = dict(zip((OLD, NEW), free_ports(2), strict=True))
        hook = f"PYTHONPATH={Path(__file__).with_name('hung_disk')}:{ROOT}"
        ports = dict(zip(NAMES, free_ports(3), strict=True))
        self.cluster = Cluster(
            directory,
            flags=[f"--wal-segment-bytes={SEGMENT_BYTES}"],
            own_flags=lambda name: [f"--listen-peer-urls=http://{HOST}:{ports[name]}"],
            trace=lambda name: (
                ("env", hook, f"HUNG_DISK_FILE={self.hung_disk}") if name == NAMES[0] else ()
            ),
        )
        stack.callback(self.cluster.close)
        stack.callback(print_logs, self.cluster)
        self.member, *self.others = self.cluster.members
        self.relay = RelayProcess(1, directory / "relay.log")
        stack.callback(self.relay.process.communicate)
        stack.callback(self.relay.process.kill)
        for each in self.cluster.members:
            listen, target = (HOST, each.node.peer_port), (HOST, ports[each.name])
            self.relay.order(Relay.open, each.name, listen, target)
        self.cluster.start()
        for each in self.cluster.members:
            self.relay.order(Relay.name, each.member_id(), each.name)

    def prepare(self) -> None:
        """Store the first value, in a backup too, and then raise the revision well above that."""
        self._write(OLD)
        saved = kvstore(
            f"--endpoints={self.others[0].client_url}", "snapshot", "save", str(self.backup)
        )
        assert saved.returncode == 0, saved.stderr
        with self.others[0].client(SECONDS) as db:
            for _ in range(100):
                db.put(b"other", b"")
        self._write(OLD)

    def change(self, reachable: list[Member]) -> None:
        """Store the second value, once some members agree on a leader."""
        self.cluster.leader(reachable)
        self._write(NEW)

    def _write(self, word: str) -> None:
        with self.others[0].client(SECONDS) as db:
            write(db, word, self.web_ports)


Break = Callable[[Site], AbstractContextManager[None]]


@contextmanager
def killed_member(site: Site) -> Iterator[None]:
    site.member.kill()
    site.change(site.others)
    yield
    site.cluster.start()


@contextmanager
def frozen_member(site: Site) -> Iterator[None]:
    """The member's kernel still accepts connections, and acknowledges TCP keepalive probes."""
    site.member.pause()
    site.change(site.others)
    yield
    site.member.resume()


@contextmanager
def _cut_off_from_peers(site: Site) -> Iterator[None]:
    paths = between(NAMES[:1], NAMES) + between(NAMES, NAMES[:1])
    site.relay.order(Relay.set, paths, NetworkConditions(blocked=True))
    yield
    site.relay.order(Relay.set, paths, HEALTHY)


@contextmanager
def partition(site: Site) -> Iterator[None]:
    with _cut_off_from_peers(site):
        site.change(site.others)
        yield


@contextmanager
def vanished_machine(site: Site) -> Iterator[None]:
    """The machine loses power: its packets are dropped, and it restarts without its connections."""
    assert sandbox.is_inside(), "the firewall rules need a private network"
    port = site.member.node.client_port
    rules = f"type filter hook input priority 0; tcp sport {port} drop; tcp dport {port} drop;"
    sockets = ["ss", "--no-header", "--tcp", "--numeric", f"sport = :{port}"]
    # Otherwise, the kernel would still close the dead member's connections after the repair.
    Path("/proc/sys/net/ipv4/tcp_orphan_retries").write_text("1")
    with _cut_off_from_peers(site):
        subprocess.run(["nft", f"table ip power {{ chain off {{ {rules} }}; }}"], check=True)
        site.member.kill()
        site.change(site.others)
        yield
        wait_for("no sockets are left", lambda: not subprocess.check_output(sockets), SECONDS)
        subprocess.run(["nft", "delete table ip power"], check=True)
    site.cluster.start()


@contextmanager
def hung_disk(site: Site) -> Iterator[None]:
    site.hung_disk.touch()
    site.change(site.cluster.members)
    yield
    site.hung_disk.unlink()


@contextmanager
def compaction(site: Site) -> Iterator[None]:
    """The member is down during it, so that its followers resume from compacted revisions."""
    site.member.kill()
    site.change(site.others)
    with site.others[0].client(SECONDS) as db:
        header = db.put(b"other", b"").header
        assert header is not None
        db.compact(header.revision)
    yield
    site.cluster.start()


@contextmanager
def _restored(site: Site, *options: str) -> Iterator[None]:
    site.cluster.close()
    for number, member in enumerate(site.cluster.members):
        shutil.rmtree(member.data_dir)
        code, output = restore(site.backup, site.cluster, number, *options)
        assert code == 0, output
    site.cluster.start()
    site.change(site.cluster.members)
    yield


def restore_with_bump(site: Site) -> AbstractContextManager[None]:
    return _restored(site, "--bump-revision=1000000000", "--mark-compacted")


def restore_without_bump(site: Site) -> AbstractContextManager[None]:
    return _restored(site)


def expect(what: str, followers: list[Follower], holds: Callable[[Follower], bool]) -> None:
    """Wait until a condition has held for each follower, or fail with the others' output."""
    remaining = list(followers)

    def is_done() -> bool:
        remaining[:] = [each for each in remaining if not holds(each)]
        return not remaining

    with suppress(AssertionError):
        wait_for(what, is_done, SECONDS, interval=0.5)
    assert not {each.name: each.output()[-400:] for each in remaining}, what


def check_followers(broken: Break, directory: Path, *, is_short: bool = False) -> None:
    require_node("eventsource")
    require_go(ROOT / "examples/go")
    with ExitStack() as stack:
        site = Site(stack, directory)
        members = site.cluster.urls
        if not is_short:
            start_rollout(members[0])
        site.prepare()
        agent = start_agent(stack, directory, members)
        followers = start_common_followers(stack, directory, members, agent)
        if not is_short:
            followers += start_other_followers(stack, directory, members, agent, site.web_ports)
        expect("has started", followers, lambda each: each.is_ready in each.output())
        errors = {each.name: each.output().count(ERROR) for each in followers}
        if broken is restore_without_bump:
            followers = [each for each in followers if not each.is_etcd]

        def is_current(follower: Follower) -> bool:
            return NEW in follower.output()

        def is_informed(follower: Follower) -> bool:
            has_failed = follower.output().count(ERROR) > errors[follower.name]
            return is_current(follower) or (has_failed and not follower.fails_over)

        with broken(site):
            # A plain EventSource cannot notice silence, which is why the guide has a function.
            is_silent = broken in (frozen_member, vanished_machine)
            able = [each for each in followers if each.has_timeout or not is_silent]
            expect("gets the value or an error", able, is_informed)
        expect(
            "gets the value after the repair",
            followers,
            lambda each: is_informed(each) if each.may_exit else is_current(each),
        )


@pytest.mark.parametrize("broken", [hung_disk, compaction])
def test_no_common_follower_is_silently_stale(broken: Break, tmp_path: Path) -> None:
    check_followers(broken, tmp_path, is_short=True)


@pytest.mark.release
@pytest.mark.timeout(600)
@needs("dig")
@pytest.mark.parametrize(
    "broken",
    [
        killed_member,
        frozen_member,
        partition,
        hung_disk,
        compaction,
        restore_with_bump,
        restore_without_bump,
    ],
)
def test_no_follower_is_silently_stale(broken: Break, tmp_path: Path) -> None:
    check_followers(broken, tmp_path)


@pytest.mark.release
@pytest.mark.timeout(600)
@needs("dig", "nft", "ss")
@in_namespaces
def test_no_follower_is_silently_stale_after_a_power_loss(tmp_path: Path) -> None:
    # The relay is a module of the checkout.
    with chdir(ROOT):
        check_followers(vanished_machine, tmp_path)

"""A forked command behaves like a child process that was started with a command."""

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.e2e import forking
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import KVSTORE, Foreground
from tests.e2e.conftest import ClusterMaker
from tests.e2e.launcher import launch, parse
from tests.e2e.processes import FORMAT_LINE, READY_SECONDS, Program, environment
from tests.e2e.versions import PREVIOUS_RELEASE, source_of

pytestmark = pytest.mark.skipif(not forking.IS_SUPPORTED, reason="only Linux adopts orphans")


def test_member_is_forked_and_reports_how_it_ended(new_cluster: ClusterMaker) -> None:
    (member,) = new_cluster(size=1).members
    assert isinstance(member.process, forking.ForkedProcess)
    assert os.getsid(member.pid) == member.pid
    with pytest.raises(subprocess.TimeoutExpired):
        member.process.wait(0)
    assert member.end(signal.SIGKILL) == -signal.SIGKILL
    member.start()
    assert isinstance(member.process, forking.ForkedProcess)
    member.wait_ready()
    assert member.stop() == 0


def test_started_cluster_has_settled(shared_cluster: Cluster) -> None:
    assert all(FORMAT_LINE in member.output() for member in shared_cluster.members)
    for member in shared_cluster.members:
        metrics = member.metrics()
        assert metrics["etcd_server_has_leader"] == 1
        assert [value for name, value in metrics.items() if "active_peers" in name] == [1, 1]


def test_fork_has_the_current_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forking, "HASH_SEEDS", {})
    for value in ("first", "second"):
        variables = environment() | {"KVSTORE_LOG_LEVEL": value}
        process = launch([*KVSTORE, "serve"], tmp_path / value, variables, is_immediate=True)
        assert process.wait(READY_SECONDS) == 2
        assert value in (tmp_path / value).read_text()


@pytest.mark.long
def test_fork_passes_on_what_a_cold_start_does(shared_cluster: Cluster, tmp_path: Path) -> None:
    script = "pwd; umask; ulimit -n; env | grep -v _LOCK_ | sort | cksum; ls /proc/self/fd"
    script += "; grep -E 'Sig(Blk|Ign)' /proc/self/status"

    def surroundings(*, is_cold: bool) -> str:
        arguments = ["lock", "surroundings", "--", "sh", "-c", script]
        environ = {"KVSTORE_ENDPOINTS": shared_cluster.urls[0]}
        log = tmp_path / "log"
        command = Foreground(arguments, log, cwd=tmp_path, environ=environ, is_cold=is_cold)
        assert isinstance(command.process, subprocess.Popen) == is_cold
        assert command.wait_end() == 0, command.output()
        return command.output()

    before = surroundings(is_cold=False)
    umask, limits = os.umask(0o037), resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[0] - 1, limits[1]))
    try:
        assert before != surroundings(is_cold=False) == surroundings(is_cold=True)
    finally:
        os.umask(umask)
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.parametrize(
    "command",
    [
        ("nohup", *KVSTORE, "serve"),
        ("env", "-i", *KVSTORE, "serve"),
        ("env", "--unset=HOME", *KVSTORE, "serve"),
        ("env", f"PYTHONPATH={forking.ROOT}/tests/e2e/monitoring/faulty_member", *KVSTORE, "serve"),
        (sys.executable, "-O", "-m", "kvstore", "serve"),
        (sys.executable, "-m", "http.server"),
    ],
)
def test_wrappers_and_hooks_are_not_forked(command: Sequence[str]) -> None:
    assert parse(command, {}) is None


@pytest.mark.long
def test_restart_runs_the_release_that_the_path_now_selects(tmp_path: Path) -> None:
    link = source_of(PREVIOUS_RELEASE, tmp_path / "former")
    command = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={link}", *KVSTORE, "version"]

    def version(*, is_cold: bool) -> str:
        program = Program("version", command, tmp_path / "log", is_cold=is_cold)
        program.start()
        assert isinstance(program.process, subprocess.Popen) == is_cold
        assert program.wait_end() == 0, program.output()
        return program.output()

    former = version(is_cold=False)
    assert former == version(is_cold=True)
    link.unlink()
    assert former != version(is_cold=False) == version(is_cold=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("gateway --listen={address} --workers=1 --shutdown-delay=0", "serving on"),
        ("agent --listen={address} --data-dir=agent", "listening on"),
        ("run --prefix=cold/ -- printenv GREETING", "hello"),
        ("render --prefix=cold/ --format=json out", "rendered out"),
        ("service register --name=cold --address={address} -- echo hello", "hello"),
    ],
    ids=["gateway", "agent", "run", "render", "register"],
)
def test_program_starts_cold(
    shared_cluster: Cluster, tmp_path: Path, line: str, expected: str
) -> None:
    """``test_single_node.py`` starts and restarts a member cold."""
    with shared_cluster.client() as client:
        client.put("cold/greeting", "hello")
    arguments = line.format(address=f"127.0.0.1:{free_ports(1)[0]}").split()
    environ = {"KVSTORE_ENDPOINTS": shared_cluster.urls[0]}
    command = Foreground(arguments, tmp_path / "log", cwd=tmp_path, environ=environ, is_cold=True)
    try:
        command.wait_output(expected)
    finally:
        command.discard()
    assert "Traceback" not in command.output()

"""A forked member behaves like a child process that was started with a command."""

import os
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e import forking
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import STOP_SECONDS, environment

pytestmark = pytest.mark.skipif(not forking.IS_SUPPORTED, reason="only Linux adopts orphans")


def test_member_is_forked_once_and_reports_how_it_ended(new_cluster: ClusterMaker) -> None:
    (member,) = new_cluster(size=1).members
    assert isinstance(member.process, forking.ForkedProcess)
    assert os.getsid(member.pid) == member.pid
    with pytest.raises(subprocess.TimeoutExpired):
        member.process.wait(0)
    assert member.end(signal.SIGKILL) == -signal.SIGKILL
    member.start()
    assert isinstance(member.process, subprocess.Popen)


def test_fork_has_the_current_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forking, "SERVERS", 1)
    with closing(forking.ForkServers()) as servers:
        for value in ("first", "second"):
            variables = environment() | {"KVSTORE_LOG_LEVEL": value}
            assert servers.fork(["serve"], tmp_path / value, variables).wait(STOP_SECONDS) == 2
            assert value in (tmp_path / value).read_text()

"""The users of a command's workers."""

import os
import subprocess
import sys

import pytest

from kvstore.tools.processes.credentials import worker_credentials_of

# The children and the grandchild print a line once they have their users.
PROGRAM = """
import os, sys
def start(uid, prepare=lambda: None):
    if not os.fork():
        prepare()
        os.setgroups([]); os.setgid(uid); os.setuid(uid)
        os.write(1, b"ready\\n"); sys.stdin.read(); os._exit(0)
start(54321)
start(54321, lambda: start(54322))
start(54323, os.setsid)
for _ in range(3):
    os.wait()
"""


@pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs root on Linux")
def test_workers_include_descendants_but_not_logins_with_their_own_session() -> None:
    command = [sys.executable, "-c", PROGRAM]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as main:
        assert main.stdout is not None
        assert [main.stdout.readline() for _ in range(4)] == [b"ready\n"] * 4
        assert [each.uid for each in worker_credentials_of(main.pid)] == [54321, 54322]
    assert worker_credentials_of(main.pid) == []

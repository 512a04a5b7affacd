"""A tied command does not outlive a parent that is killed."""

import os
import subprocess
import sys

import pytest

PARENT = """
import sys
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.processes.watchdog import watchdog
with watchdog(float(sys.argv[1])) as tie, ChildProcess() as child:
    child.start(["sh", "-c", sys.argv[2]], {})
    tie(child.pid)
    print("ready", flush=True)
    child.finish()
"""
WAIT_SECONDS = 60


@pytest.mark.parametrize(
    ("options", "seconds", "script", "output"),
    [
        ([], "60", "trap 'echo stopping; exit' TERM; sleep 100 & echo ready; wait", b"stopping\n"),
        (["-I"], "0.1", "trap '' TERM; sleep 100 & echo ready; wait", b""),
    ],
    ids=["stops", "ignores"],
)
def test_command_and_its_children_end_with_a_killed_parent(options, seconds, script, output):
    command = [sys.executable, *options, "-c", PARENT, seconds, script]
    # The self-contained build runs with -I, in images that set the variables of their own Python.
    variables = os.environ | ({"PYTHONHOME": "/nonexistent"} if options else {})
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=variables
    ) as parent:
        assert parent.stdout is not None
        assert [parent.stdout.readline() for _ in range(2)] == [b"ready\n"] * 2
        parent.kill()
        # The pipes stay open for as long as any of the processes runs.
        rest, error = parent.communicate(timeout=WAIT_SECONDS)
    assert rest == output
    assert error == b"kvstore was killed, so its command was stopped\n"


def test_planned_exit_leaves_no_watchdog():
    command = [sys.executable, "-c", PARENT, "60", "true"]
    result = subprocess.run(command, capture_output=True, timeout=WAIT_SECONDS, check=True)
    assert result.stderr == b""

"""The client in a worker that is forked without Python's fork handlers, as uWSGI does."""

import os
import sys
from pathlib import Path

import pytest

from kvstore.client import connect
from tests.e2e.cluster import Cluster
from tests.e2e.processes import Program

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
    pytest.mark.skipif(not hasattr(os, "fork"), reason="requires fork"),
]

MASTER = """
import ctypes, os, sys, threading, time, types
uwsgi = sys.modules["uwsgi"] = types.ModuleType("uwsgi")
import kvstore
from kvstore.client.settings import live

live.CATCH_UP_SECONDS = 60
changed = threading.Event()
db = kvstore.connect(sys.argv[1])
settings = db.settings(dict[str, int], "forked/", on_change=lambda _: changed.set())
mirror = db.mirror("forked/")
# The child inherits any lock that a thread holds, so let the threads reach their waits.
time.sleep(2)
if child := ctypes.PyDLL(None).fork():
    os.waitpid(child, 0)
    sys.exit()
print("forked", flush=True)
while not os.path.exists(sys.argv[2]):
    time.sleep(0.05)
{worker}
print("current", flush=True)
os._exit(0)
"""
WORKERS = {
    "first read of settings": "assert settings.value == {'rps': 2}",
    "mirror": "while mirror['forked/rps'].text != '2': time.sleep(0.05)",
    "request": "assert db.get('forked/rps').text == '2' and db.transport.forks == 1",
    "uwsgi hook": "uwsgi.post_fork_hook(); assert changed.wait(60)",
}


@pytest.mark.parametrize("worker", WORKERS)
def test_worker_sees_a_change_made_after_the_fork(
    shared_cluster: Cluster, tmp_path: Path, worker: str
) -> None:
    source, changed = MASTER.format(worker=WORKERS[worker]), tmp_path / "changed"
    command = [sys.executable, "-c", source, shared_cluster.urls[0], str(changed)]
    program = Program("master", command, tmp_path / "log")
    with connect(shared_cluster.urls) as db:
        db.put("forked/rps", "1")
        program.start()
        try:
            program.wait_output("forked")
            db.put("forked/rps", "2")
            changed.touch()
            program.wait_output("current")
        finally:
            changed.touch()
            program.discard()

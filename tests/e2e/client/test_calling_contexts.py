"""The blocking client works where a program must not start a thread, or wait for itself."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.processes import environment

# Each endpoint's share of the timeout is below the limit of a dial, as with a short timeout.
CONNECT = """
import sys, kvstore
db = kvstore.connect(sys.argv[1:], timeout=5.9)
"""
FINALIZER = """
class Reader:
    def __init__(self, db):
        self.db = db

    def __del__(self):
        self.db.close()
        print(self.db.get("contexts/key").text)

db.get("contexts/key")
reader = Reader(db)
"""
CYCLIC_FINALIZER = """
import gc

class Reader:
    def __init__(self, db):
        self.db = db
        self.cycle = self

    def __del__(self):
        print(self.db.get("contexts/key").text)

# Python finalizes garbage in the order of its age, so the pooled socket goes first.
db.get("contexts/key")
gc.collect()
reader = Reader(db)
"""
SIGNAL_HANDLER = """
import signal

def on_signal(*_):
    print(db.get("contexts/key").text)

def interrupt_first_dial(event, arguments, pending=[signal.SIGUSR1]):
    if event == "socket.connect" and pending:
        signal.raise_signal(pending.pop())

signal.signal(signal.SIGUSR1, on_signal)
sys.addaudithook(interrupt_first_dial)
db.put("contexts/other", "")
assert db.transport.preferred == 0, "neither call has failed over"
assert db.transport.endpoints[0].successes == 2
"""
SIGNAL_STORM = """
import signal

def on_signal(*_):
    results.append(db.get("contexts/key").text)
    signal.setitimer(signal.ITIMER_REAL, 0.0001 * (len(results) % 20 + 1) * (len(results) < 300))

results = []
signal.signal(signal.SIGALRM, on_signal)
db.get("contexts/key")
on_signal()
while len(results) < 300:
    db.get("contexts/key")
print(*set(results))
"""
GREENLETS = """
import gevent

readers = [gevent.spawn(db.get, "contexts/key") for _ in range(20)]
print(*{reader.get().text for reader in readers})
"""


def run_program(cluster: Cluster, source: str, host: str = "127.0.0.1") -> str:
    with cluster.client() as client:
        client.put(b"contexts/key", b"value")
    urls = [url.replace("127.0.0.1", host) for url in cluster.urls]
    done = subprocess.run(
        [sys.executable, "-c", source, *urls],
        env=environment() | {"KVSTORE_ENDPOINT_ORDER": "listed"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.stderr == ""
    assert done.returncode == 0
    return done.stdout


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_finalizer_reads_at_exit(shared_cluster: Cluster, host: str) -> None:
    assert run_program(shared_cluster, CONNECT + FINALIZER, host) == "value\n"


def test_finalizer_reads_after_the_pooled_socket_was_finalized(shared_cluster: Cluster) -> None:
    assert run_program(shared_cluster, CONNECT + CYCLIC_FINALIZER) == "value\n"


def test_finalizer_uses_a_lazy_module_at_exit() -> None:
    """A TLS connection needs ``ssl`` to decide whether it can be reused."""
    source = """
from kvstore.client.transport.tls import context_of, is_encrypted, is_waiting_for_data

class Reader:
    def __del__(self):
        print(is_encrypted(self), is_waiting_for_data(OSError()))

context_of(None)
reader = Reader()
"""
    done = subprocess.run(
        [sys.executable, "-c", source], capture_output=True, text=True, timeout=60, check=True
    )
    assert done.stderr == ""
    assert done.stdout == "False False\n"


def test_signal_handler_does_not_wait_for_the_dial_that_it_interrupted(
    shared_cluster: Cluster,
) -> None:
    assert run_program(shared_cluster, CONNECT + SIGNAL_HANDLER) == "value\n"


def test_signal_handler_may_interrupt_a_call_anywhere(shared_cluster: Cluster) -> None:
    assert run_program(shared_cluster, CONNECT + SIGNAL_STORM) == "value\n"


@pytest.mark.skipif(find_spec("gevent") is None, reason="needs gevent; run make setup")
@pytest.mark.parametrize("patches_threads", [False, True])
def test_greenlets_share_a_client(shared_cluster: Cluster, patches_threads: bool) -> None:
    patch = f"from gevent import monkey\nmonkey.patch_all(thread={patches_threads})"
    assert run_program(shared_cluster, patch + CONNECT + GREENLETS) == "value\n"

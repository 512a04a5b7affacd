"""Roll out a good and a bad change to three instances under load. Run it with ``make demo``."""

# ruff: noqa: S603  # every command is fixed

import contextlib
import http.client
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

KVSTORE = (sys.executable, "-m", "kvstore")
PREFIX = "config/shop/"
WAIT_SECONDS = 90


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
        return [stack.enter_context(each).getsockname()[1] for each in servers]


class Demo:
    """The processes and the load, which end with an exit stack."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvstore-")))
        self.log = stack.enter_context((self.folder / "log").open("a"))
        self.ports = free_ports(10)
        self.client = (*KVSTORE, "--endpoints", ",".join(f"127.0.0.1:{p}" for p in self.ports[:3]))
        self.statuses: list[int] = []

    def start(self, *command: str) -> None:
        variables = os.environ | {"XDG_STATE_HOME": str(self.folder)}
        process = subprocess.Popen(command, stdout=self.log, stderr=self.log, env=variables)
        self.stack.enter_context(process)
        self.stack.callback(process.terminate)

    def output(self, *arguments: str) -> str:
        command = (*self.client, *arguments)
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def wait_for(self, subject: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                sys.exit(f"{Path(self.log.name).read_text()}\ntimed out waiting for {subject}")
            time.sleep(0.3)

    def set_up(self) -> None:
        clients, peers = (",".join(map(str, self.ports[at : at + 3])) for at in (0, 3))
        options = ("--base-dir", str(self.folder), "--client-ports", clients, "--peer-ports", peers)
        self.start(*KVSTORE, "cluster", *options)
        self.wait_for("the cluster", lambda: self.output("put", f"{PREFIX}database", "db-1"))
        listen = f"127.0.0.1:{self.ports[6]}"
        self.start(*self.client, "gateway", "--listen", listen, "--workers", "1")
        for number, port in enumerate(self.ports[7:], 1):
            run = f"run --prefix {PREFIX} --instance shop-{number} --min-uptime 0s --service shop"
            shop = (sys.executable, str(Path(__file__).with_name("shop.py")), str(port))
            self.start(*self.client, *run.split(), "--address", f"127.0.0.1:{port}", "--", *shop)
        self.wait_for(
            "the instances", lambda: self.output("rollout", "status").count("applied") == 3
        )
        done = threading.Event()
        (load := threading.Thread(target=self.send_requests, args=(done,))).start()
        self.stack.callback(load.join)
        self.stack.callback(done.set)
        self.wait_for("the gateway", self.is_serving)

    def send_requests(self, done: threading.Event) -> None:
        while not done.wait(1 / 60):
            gateway = http.client.HTTPConnection("127.0.0.1", self.ports[6], timeout=5)
            with contextlib.closing(gateway), contextlib.suppress(OSError):
                gateway.request("GET", "/shop/")
                self.statuses.append(gateway.getresponse().status)

    def is_serving(self) -> bool:
        return self.statuses[-90:] == [200] * 90

    def roll_out(self, database: str, bake: str) -> bool:
        """Roll out a value, print the responses in that time, and return whether it is stored."""
        (source := self.folder / "config").mkdir(exist_ok=True)
        (source / "database").write_text(database)
        options = ("--prefix", PREFIX, "--steps", "1,100%", "--bake", bake)
        print("$ kvstore rollout ./config", *options, flush=True)
        self.statuses.clear()
        result = subprocess.run((*self.client, "rollout", str(source), *options), check=False)
        self.wait_for("successful responses", self.is_serving)
        counts = sorted(Counter(self.statuses[:]).items())
        print("Responses:", ", ".join(f"{count} with status {code}" for code, count in counts))
        return result.returncode == 0


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The user's credentials and endpoints belong to another cluster.
    for name in [name for name in os.environ if name.startswith(("KVSTORE_", "ETCD"))]:
        del os.environ[name]
    with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as stack:
        demo = Demo(stack)
        print("1. Starting three nodes, a gateway, and three instances under load.", flush=True)
        demo.set_up()
        print("\n2. A good change: the shop moves to another database.")
        if not demo.roll_out("db-2", "4s"):
            sys.exit("the good change was not committed")
        print("\n3. A bad change: with this typo, the shop starts but fails every request.")
        if demo.roll_out("bd-3", "30s"):
            sys.exit("the bad change was committed")
        stored = demo.output("get", f"{PREFIX}database", "--print-value-only")
        print(f"\nThe bad change reached one instance. The stored value is still {stored}.")


if __name__ == "__main__":
    main()

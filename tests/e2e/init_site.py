"""A cluster that runs from the files of ``kvstore init``."""

import contextlib
import re
import ssl
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

from tests.e2e.busy_host import check_healthy
from tests.e2e.cluster import free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.processes import READY_SECONDS, wait_for, wait_settled

NAMES = ("n1", "n2", "n3")


class Site:
    """A directory from ``kvstore init``, and the processes that run from it."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack, *options: str) -> None:
        self.directory, self.admin, self._stack = directory, directory / "admin.yaml", stack
        self.ports: dict[str, int] = {}
        self.members: dict[str, Foreground] = {}
        self.run("init", str(directory), *self.addresses(NAMES), *options)
        self.context = ssl.create_default_context(cafile=directory / "ca.pem")

    def addresses(self, names: Sequence[str]) -> list[str]:
        ports = iter(free_ports(2 * len(names)))
        self.ports |= {name: next(ports) for name in names}
        return [f"{name}=127.0.0.1:{self.ports[name]}:{next(ports)}" for name in names]

    def run(self, *arguments: str, stdin: bytes = b"") -> str:
        done = kvstore(*arguments, environ={"KVSTORE_CONFIG": str(self.admin)}, stdin=stdin)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.decode()

    def doctor(self, *options: str) -> str:
        """Run ``doctor``, which must find no problem, and return its output."""
        done = kvstore("doctor", *options, environ={"KVSTORE_CONFIG": str(self.admin)})
        return check_healthy(done.returncode, (done.stdout + done.stderr).decode())

    def spawn(self, name: str, config: Path, *arguments: str) -> Foreground:
        log = self.directory / f"{name}.log"
        process = Foreground(arguments, log, environ={"KVSTORE_CONFIG": str(config)})
        self._stack.callback(process.discard)
        return process

    def start(self, *names: str) -> None:
        """Start members, checking that each rejects anonymous reads once its port is open."""
        for name in names:
            option = f"--config-file={self.directory / name / 'kvstore.yaml'}"
            self.members[name] = self.spawn(name, self.admin, "serve", option)
            response = wait_for("an open port", partial(self._read, name), READY_SECONDS)
            assert re.search(b"user name is empty|has not caught up", response)
        wait_settled([self.members[name] for name in names])
        for name in names:
            assert b"user name is empty" in self._read(name)

    def _read(self, name: str) -> bytes:
        assert self.members[name].is_running, self.members[name].log()
        connection = HTTPSConnection("127.0.0.1", self.ports[name], context=self.context)
        with contextlib.closing(connection), contextlib.suppress(ConnectionRefusedError):
            connection.request("POST", "/v3/kv/range", b'{"key": "YQ==", "serializable": true}')
            return connection.getresponse().read()
        return b""

    def certificates(self) -> set[str]:
        return {ssl.get_server_certificate(("127.0.0.1", port)) for port in self.ports.values()}


@contextlib.contextmanager
def repeating(work: Callable[[], None], pause_seconds: float = 0.01) -> Iterator[None]:
    """Repeat work in a thread during the block, and raise its first error."""
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(pause_seconds):
            work()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        future.result()

"""Every long-running process, side by side, in surroundings that a test can break.

Each has a pipe for its output, a small open file limit, faulty DNS and, on request, its own small
volume. Two healthy members keep the cluster available, so that no failure causes another.
"""

import itertools
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final

from kvstore.client import Client
from kvstore.errors import KvError
from tests.e2e.cluster import free_ports
from tests.e2e.processes import READY_SECONDS, Program, environment, wait_for

KVSTORE: Final = (sys.executable, "-m", "kvstore.cli")
FILES_MAX: Final = 256
_MOUNT: Final = 'mount -t tmpfs -o size="$1" tmpfs "$0" && shift && exec "$@"'

Check = Callable[[], bool]


def on_volume(path: Path, size: str) -> list[str]:
    """Return a command prefix that mounts a volume for this process only."""
    return ["unshare", "--map-root-user", "--mount", "sh", "-c", _MOUNT, str(path), size]


class Subject:
    """A process under test.

    Attributes:
        ports: Its listening ports. Requests go to the first.
        is_stalled: Whether its output is left unread.
        text: Its output, and its error responses.
    """

    def __init__(self, command: list[str], directory: Path, ports: list[int]) -> None:
        hook = Path(__file__).with_name("faulty_dns")
        paths = os.pathsep.join(filter(None, (str(hook), os.environ.get("PYTHONPATH"))))
        variables = {"PYTHONPATH": paths, "FAULTY_DNS": str(directory.parent)}
        self.process = subprocess.Popen(
            ["prlimit", f"--nofile={FILES_MAX}", *command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=environment() | variables,
            start_new_session=True,
        )
        assert self.process.stdout is not None
        self.pipe = self.process.stdout
        os.set_blocking(self.pipe.fileno(), False)
        self.volume = Path(f"/proc/{self.process.pid}/root{directory}")
        self.ports, self.is_stalled, self.text = ports, False, ""
        self._connection = HTTPConnection("127.0.0.1", ports[0] if ports else 0, timeout=2)

    def children(self) -> list[int]:
        """Return the process IDs of its children."""
        pid = self.process.pid
        return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))

    def output(self) -> str:
        """Read its new output unless that is stalled, and return ``text``."""
        if not self.is_stalled:
            self.text += (self.pipe.read() or b"").decode(errors="replace").replace("\0", "")
        return self.text

    def request(self, method: str, path: str, body: str | None = None) -> bool:
        """Return whether a request succeeds."""
        try:
            self._connection.request(method, path, body)
            response = self._connection.getresponse()
            content = response.read()
        except OSError, HTTPException:
            self._connection.close()
            return False
        if response.status >= 400:
            self.text += f"{response.status} {content!r}\n"
        return response.status < 400

    def close(self) -> None:
        """Kill it and its children."""
        self._connection.close()
        with suppress(OSError):
            for pid in (*self.children(), self.process.pid):
                os.kill(pid, signal.SIGKILL)
        self.process.wait()
        self.pipe.close()


class Site:
    """The subjects by name, and the work that shows that each one serves."""

    def __init__(self, directory: Path, stack: ExitStack, *, has_volumes: bool) -> None:
        self.directory = directory
        self._numbers = itertools.count()
        members = {name: free_ports(2) for name in ("store", "other", "member")}
        cluster = ",".join(f"{name}=http://localhost:{peer}" for name, (_, peer) in members.items())

        def serve(name: str) -> list[str]:
            port, peer = members[name]
            return [
                *(*KVSTORE, "serve", f"--name={name}", f"--data-dir={directory / name}/data"),
                f"--listen-client-urls=http://127.0.0.1:{port}",
                f"--advertise-client-urls=http://localhost:{port}",
                f"--listen-peer-urls=http://127.0.0.1:{peer}",
                f"--initial-advertise-peer-urls=http://localhost:{peer}",
                f"--initial-cluster={cluster}",
            ]

        def start(name: str, command: list[str], *ports: int) -> None:
            (directory / name).mkdir()
            if has_volumes:
                command = on_volume(directory / name, "64m" if name == "member" else "4m") + command
            subject = Subject(command, directory / name, list(ports))
            self.subjects[name] = stack.enter_context(closing(subject))

        self.subjects: dict[str, Subject] = {}
        healthy = [Program(it, serve(it), directory / f"{it}.log") for it in ("store", "other")]
        for each in healthy:
            stack.callback(each.discard)
            each.start()
        start("member", [*serve("member"), "--audit-log=-"], members["member"][0])
        self.store, self._healthy = healthy[0], healthy
        for each in healthy:
            each.wait_output("ready to serve")
        self._backend = f"127.0.0.1:{members['other'][0]}"
        self.client = stack.enter_context(Client([self._backend], 10.0))
        self.client.put(b"config/run/VALUE", b"initial")
        self.client.put(b"config/render/value", b"initial")
        for name, (arguments, ports) in self._commands().items():
            endpoints = f"--endpoints=localhost:{members['store'][0]}"
            start(name, [*KVSTORE, endpoints, *arguments], *ports)

    def _commands(self) -> dict[str, tuple[list[str], list[int]]]:
        proxy, admin, dns, agent, metrics = free_ports(5)
        here = self.directory
        program = f'echo "$VALUE" > {here}/value; exec sleep 600'
        commands = {
            "gateway": f"gateway run --workers=2 --listen=127.0.0.1:{proxy} --access-log=- "
            f"--listen-metrics=127.0.0.1:{admin} --listen-dns=127.0.0.1:{dns} "
            f"--data-dir={here}/gateway",
            "agent": f"agent --listen=127.0.0.1:{agent} --advertise=127.0.0.1 --node=n "
            f"--data-dir={here}/agent",
            "run": f"run --prefix=config/run/ --cache={here}/run/cache --splay=0s --min-uptime=0s "
            "-- sh -c",
            "render": f"render --prefix=config/render/ --splay=0s --format=env {here}/render/file",
            "register": f"service register --name=own --instance=a --address={self._backend} "
            "--ttl=3s",
            "backup": f"backup --to={here}/backup --every=1s --keep=2 "
            f"--listen-metrics-urls=http://127.0.0.1:{metrics}",
        }
        ports = {"gateway": [proxy, admin, dns], "agent": [agent], "backup": [metrics]}
        return {
            name: (text.split() + [program] * (name == "run"), ports.get(name, []))
            for name, text in commands.items()
        }

    def pids(self, name: str) -> list[int]:
        """Return the IDs of a subject's own processes, which include a gateway's workers."""
        subject = self.subjects[name]
        return [subject.process.pid, *(subject.children() if name == "gateway" else ())]

    def give_work(self, name: str) -> Check:
        """Give a subject new work, and return a check of whether it has been done."""
        subject, token = self.subjects[name], f"work{next(self._numbers)}x"
        match name:
            case "member":
                return lambda: subject.request("PUT", f"/v1/kv/{token}", "1")
            case "gateway":
                self._put(f"services/{token}/a", json.dumps({"address": self._backend}))
                return lambda: subject.request("GET", f"/{token}/version")
            case "agent":
                body = json.dumps({"Name": token, "Port": 1})
                return lambda: (
                    subject.request("PUT", "/v1/agent/service/register", body)
                    and subject.request("PUT", f"/v1/kv/{token}", "1")
                )
            case "run":
                self._put("config/run/VALUE", token)
                return lambda: token in (self.directory / "value").read_text()
            case "render":
                self._put("config/render/value", token)
                return lambda: token in (subject.volume / "file").read_text()
            case "register":
                old = self._lease()
                with suppress(KvError):
                    self.client.lease_revoke(old)
                return lambda: self._lease() not in (0, old)
            case _:
                revision = self._put(token, "1")
                return lambda: any(
                    int(number) >= revision
                    for number in re.findall(
                        r"-r(\d+)\.backup$", "\n".join(os.listdir(subject.volume)), re.MULTILINE
                    )
                )

    def _put(self, key: str, value: str) -> int:
        errors: set[str] = set()

        def attempt() -> int:
            try:
                header = self.client.put(key.encode(), value.encode()).header
            except KvError as error:
                errors.add(str(error))
                return 0
            return header.revision if header else 0

        try:
            return wait_for(f"{key} is written", attempt, READY_SECONDS)
        except AssertionError as error:
            error.add_note(f"errors: {sorted(errors)}")
            for each in self._healthy:
                error.add_note(f"--- {each.name}:\n{each.log(20)}")
            member = self.subjects["member"]
            error.add_note(f"--- member, exit code {member.process.poll()}:")
            error.add_note(member.output()[-3000:])
            raise

    def _lease(self) -> int:
        return next((item.lease for item in self.client.get(b"services/own/a").kvs), 0)

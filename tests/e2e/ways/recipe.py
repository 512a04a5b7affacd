"""A real program that runs with the files and the commands of its recipe."""

import os
import re
import signal
import subprocess
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore import connect
from kvstore.client import Client
from kvstore.types import RolloutStatusRequest, calls
from tests.e2e.cluster import free_ports
from tests.e2e.init_site import Site
from tests.e2e.processes import Program, environment, wait_for
from tests.e2e.ways import page
from tests.e2e.ways.instance import PATH, SECONDS

_WSGI_APP: Final = """
import os

def app(environ, start_response):
    start_response("200 OK", [])
    return [os.environ["GREETING"].encode()]
"""


class Changes(NamedTuple):
    """A good and a bad edit of a recipe.

    Attributes:
        file: The file to edit.
        text: The text in it that both edits replace.
        good: A valid replacement.
        bad: A replacement that the program cannot load.
        reason: A part of the message of the bad edit's rollback.
        probe: A command that succeeds only while the program runs with the good edit.
    """

    file: str
    text: str
    good: str
    bad: str
    reason: str
    probe: str


class Recipe:
    """One instance with its service's token. Only its port and its waits differ from the page."""

    def __init__(self, site: Site, name: str, changes: Changes) -> None:
        self.name, self.changes, self._site = name, changes, site
        self._directory = site.directory.with_name(name)
        (self._port,) = free_ports(1)
        for path, text in page.files(name).items():
            (self._directory / path).parent.mkdir(parents=True, exist_ok=True)
            (self._directory / path).write_text(self._localize(text))
        (self._directory / "app.py").write_text(_WSGI_APP)
        *store, run = self._localize(page.code(name, "sh")).replace("\\\n", "").splitlines()
        applied = self._shell(" && ".join(store))
        assert applied.returncode == 0, applied.stdout
        site.run("init", "client", str(site.directory), name, f"--service={name}")
        variables = [
            f"KVSTORE_CONFIG={site.directory}/clients/{name}/client.yaml",
            f"PATH={PATH}",
            "GUNICORN_CMD_ARGS=--no-control-socket",
        ]
        run = run.replace("kvstore run", "exec kvstore run --splay 0s --min-uptime 1s")
        command = ["env", f"--chdir={self._directory}", *variables, "bash", "-c", run]
        self.run = Program(name, command, self._directory / "log")

    def _localize(self, text: str) -> str:
        return re.sub(r"\b(8080|9090|6380)\b", str(self._port), text)

    def _shell(self, command: str) -> subprocess.CompletedProcess[str]:
        variables = {"KVSTORE_CONFIG": str(self._site.admin), "PATH": PATH, "no_proxy": "*"}
        return subprocess.run(
            ["bash", "-c", command],
            cwd=self._directory,
            env=environment() | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * SECONDS,
            check=False,
        )

    def roll_out(self, replacement: str) -> str:
        """Edit the file, run the page's rollout, and return its output."""
        path = f"{self.name}/{self.changes.file}"
        text = page.files(self.name)[path].replace(self.changes.text, replacement)
        (self._directory / path).write_text(self._localize(text))
        command = page.code("recipes-for-real-programs", "sh").strip()
        return self._shell(f"{command.replace('nginx', self.name)} --bake 0s").stdout

    def has_good_edit(self) -> bool:
        """Return whether the program responds, and uses the good edit."""
        assert self.run.is_running
        return self._shell(self._localize(self.changes.probe)).returncode == 0

    def wait_good_edit(self) -> None:
        """Wait until the program uses the good edit."""
        wait_for("the good edit", self.has_good_edit, SECONDS, interval=0.5)

    def wait_applied(self) -> None:
        """Wait until the instance reports that it has applied the stored files."""
        prefix = f"config/{self.name}/"
        with connect(config=self._site.admin, timeout=30) as db:
            client, request = Client.of(db.transport), RolloutStatusRequest(prefix.encode())
            revision = max(item.revision for item in db.items(prefix))

            def is_applied() -> bool:
                assert self.run.is_running
                return any(
                    it.revision >= revision and not (it.error or it.rollout or it.turn)
                    for it in client.call(calls.ROLLOUT_STATUS, request).instances
                )

            wait_for("a report of the stored files", is_applied, SECONDS, interval=0.5)

    def program_pids(self) -> set[str]:
        """Return the children of ``run``."""
        return set(self._shell(f"ps -o pid= --ppid {self.run.pid}").stdout.split())

    def stop(self) -> None:
        """Stop the instance as a service manager does, and remove all files but its cache."""
        self.run.send_signal(signal.SIGTERM)
        self.run.process.wait(SECONDS)
        remove = "find conf -mindepth 1 -not -name '.kvstore-cache-*' -delete"
        assert self._shell(remove).returncode == 0

    def close(self) -> None:
        """End all processes, in any state."""
        if self.run.is_running:
            # Some programs leave the process group, so only ``run`` can stop them.
            with suppress(subprocess.TimeoutExpired):
                self.run.stop()
            with suppress(ProcessLookupError):
                os.killpg(self.run.pid, signal.SIGKILL)
            self.run.wait_end()

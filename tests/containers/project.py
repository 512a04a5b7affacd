"""A copy of the repository, in which the documentation's Compose commands are typed."""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Literal

import yaml

from tests.containers.base_image import BUILD_SECONDS, ROOT
from tests.e2e.processes import wait_for

WAIT_SECONDS: Final = 180.0
_COMMAND: Final = re.compile(r"^\$ (.*(?:\n> .*)*)", re.MULTILINE)


def documented(page: str, heading: str) -> list[str]:
    """Return the commands in a section of a page."""
    text = (ROOT / "docs" / "operations" / page).read_text("utf-8")
    section = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [command.replace("\n> ", "\n") for command in _COMMAND.findall(section)]


def mentioned(page: str, ending: str) -> str:
    """Return the first Compose command in a page's prose that has this ending."""
    text = (ROOT / page).read_text("utf-8")
    return str(re.findall(rf"`(docker compose [^`]*{re.escape(ending)})`", text)[0])


class Project:
    """A Compose project with its own name, volumes and network.

    Args:
        directory: Where to copy the files that Compose needs.
        variables: The environment in which ``docker`` works.
        on_host: The prefix that runs a command where the published ports are.
        source: The repository, or the source of an earlier version.
    """

    def __init__(
        self,
        directory: Path,
        variables: Mapping[str, str],
        on_host: Sequence[str],
        source: Path = ROOT,
    ) -> None:
        self.name = "kvstore-test"
        self._directory = directory
        self._variables = {**variables, "COMPOSE_PROJECT_NAME": self.name}
        self._on_host = on_host
        shutil.copytree(source, directory, ignore=_ignore)

    def image_tags(self) -> list[str]:
        """Return the tags that Podman's Compose gives the images that it builds."""
        return [
            service.get("image", f"{self.name}_{name}")
            for name, service in self._built_services().items()
        ]

    def build_on_host_network(self) -> None:
        """Add an override file that changes only the network of the builds."""
        services = {name: {"build": {"network": "host"}} for name in self._built_services()}
        override = self._directory / "docker-compose.override.yml"
        override.write_text(json.dumps({"services": services}), encoding="utf-8")

    def _built_services(self) -> dict[str, Any]:
        compose = yaml.safe_load((self._directory / "docker-compose.yml").read_text("utf-8"))
        return {name: it for name, it in compose["services"].items() if "build" in it}

    @contextmanager
    def start(self, command: str) -> Iterator[subprocess.Popen[str]]:
        """Run a shell command on the host, in a process group that is killed after the block."""
        print(f"$ {command}", flush=True)
        with subprocess.Popen(
            [*self._on_host, "bash", "-euo", "pipefail", "-c", command],
            cwd=self._directory,
            env=self._variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        ) as process:
            try:
                yield process
            finally:
                if process.returncode is None:
                    os.killpg(process.pid, signal.SIGKILL)

    def attempt(self, command: str) -> tuple[int, str]:
        """Run a shell command, and return its exit code and output."""
        with self.start(command) as process:
            output, _ = process.communicate(timeout=BUILD_SECONDS)
        print(output[-2000:], flush=True)
        return process.returncode, output

    def run(self, *commands: str) -> str:
        """Run commands in one shell, and return their output. All must succeed."""
        code, output = self.attempt("\n".join(commands))
        assert code == 0, f"{commands}:\n{output[-4000:]}"
        return output

    def wait(self, command: str, expected: str = "") -> None:
        """Repeat a command until it succeeds and prints a string."""

        def succeeds() -> bool:
            code, output = self.attempt(command)
            return code == 0 and expected in output

        wait_for(f"{command} prints {expected!r}", succeeds, WAIT_SECONDS, interval=1.0)

    def container(self, service: str) -> str:
        """Return the ID of a service's container."""
        labels = {"project": self.name, "service": service}
        filters = (
            f"--filter=label=com.docker.compose.{key}={value}" for key, value in labels.items()
        )
        (container,) = self.run(f"docker ps --all --quiet {' '.join(filters)}").split()
        return container

    def wait_healthy(self, *services: str) -> None:
        """Wait until the services pass their health checks."""
        for container in map(self.container, services):
            # Without systemd, Podman runs a check only on request. Docker lacks that command.
            request = f"docker healthcheck run {container} >/dev/null 2>&1 || true"
            status = f"docker inspect --format '={{{{.State.Health.Status}}}}' {container}"
            self.wait(f"{request}; {status}", "=healthy")

    def names(self, kind: Literal["container", "volume", "network"]) -> set[str]:
        """Return the project's objects of a kind, by their names in the Compose file."""
        key = "service" if kind == "container" else kind
        name = f"--format='{{{{.Label \"com.docker.compose.{key}\"}}}}'"
        return set(self.run(f"{self._listing(kind)} {name}").split())

    def remove(self) -> None:
        """Remove the project's containers, volumes and network."""
        containers = f"{self._listing('container')} --quiet | xargs -r docker"
        self.attempt(f"set +e; {containers} kill; {containers} rm --force --volumes")
        for kind in ("volume", "network"):
            self.attempt(f"{self._listing(kind)} --quiet | xargs -r docker {kind} rm --force")

    def _listing(self, kind: str) -> str:
        options = "--all" if kind == "container" else ""
        return f"docker {kind} ls {options} --filter=label=com.docker.compose.project={self.name}"


def _ignore(directory: str, names: list[str]) -> list[str]:
    """Omit what a fresh clone lacks, and the large folders that Compose does not use."""
    if Path(directory) != ROOT:
        return [name for name in names if name == "__pycache__"]
    unused = {"tests", "bench", "data", "dist", "site"}
    return [
        name for name in names if name in unused or (name[0] == "." and name != ".dockerignore")
    ]

"""One instance of a service, which runs the page's commands in its own folder."""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.e2e.cluster import free_ports
from tests.e2e.init_site import Site
from tests.e2e.processes import Program, wait_for
from tests.e2e.ways import page
from tests.e2e.week.traffic import get

SECONDS: Final = 150
PATH: Final = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
PROGRAMS: Final = Path(__file__).with_name("programs")

_FAULTS: Final = {
    "examples/go/main.go": {
        '} else if next.Greeting == ""': (
            '} else if log.Printf("loaded <%s>", next.Greeting); next.Greeting == "crash" {\n'
            "os.Exit(3)\n"
        ),
        "fmt.Fprint(w, current.Greeting)": 'if current.Greeting == "fail" { w.WriteHeader(500) }\n',
    },
    "examples/typescript/service.ts": {
        "if (typeof next.greeting": (
            "console.log(`loaded <${next.greeting}>`);\n"
            'if (next.greeting === "crash") process.exit(3);\n'
        ),
        "config ? 200": 'config?.greeting === "fail" ? 500 : ',
    },
}
"""The code to insert before some text of each example, to give it the faults of ``server.js``."""


def _sources() -> dict[str, str]:
    sources = {path.name: path.read_text() for path in PROGRAMS.glob("server.*")}
    sources["server.py"] += page.code("python", "python")
    for name, faults in _FAULTS.items():
        sources[name] = (page.ROOT / name).read_text()
        for text, fault in faults.items():
            assert sources[name].count(text) == 1, f"{name} has changed; update _FAULTS"
            sources[name] = sources[name].replace(text, fault + text)
    return sources


class Instance:
    """The processes of one machine. Only names and addresses differ from the page.

    Attributes:
        commands: The page's commands, which ``start`` runs.
        variables: Their environment.
    """

    def __init__(self, site: Site, way: str, service: str, number: int) -> None:
        self.name = f"{service}-{number}"
        self.directory = site.directory / self.name
        self.port, agent_port = free_ports(2)
        agent = f"127.0.0.1:{agent_port}"
        self._replacements = {
            "shop-1": self.name,
            "shop": service,
            "10.0.0.7:8080": f"127.0.0.1:{self.port}",
            "127.0.0.1:8080": f"127.0.0.1:{self.port}",
            "127.0.0.1:8500": agent,
            "kv1:2379": f"127.0.0.1:{site.ports['n1']}",
            "kvstore agent": f"kvstore agent --listen {agent} --node {self.name}",
        }
        self.commands = [self._localize(command) for command in page.commands(way)]
        self.variables = {
            "KVSTORE_CONFIG": "client/client.yaml",
            "KVSTORE_ENDPOINT_ORDER": "listed",  # The lost member is the first.
            "PATH": PATH,
            "PORT": str(self.port),
            "WATCH": "1" if way == "watch-the-file" else "",
            "no_proxy": "*",
        }
        self._programs: list[Program] = []
        for name, source in _sources().items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(self._localize(source))
        (self.directory / "client").symlink_to(site.directory / "clients" / service)

    def _localize(self, text: str) -> str:
        for printed, actual in self._replacements.items():
            text = text.replace(printed, actual)
        return text

    def start(self) -> None:
        """Run the commands as a shell does, which continues after a failure."""
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        shell = ["env", f"--chdir={self.directory}", *variables, "bash", "-c"]
        for command in self.commands:
            program = Program(self.name, [*shell, command.rstrip("&")], self.directory / "log")
            program.start()
            self._programs.append(program)
            if command.startswith("kvstore agent"):
                program.wait_output("is listening on", SECONDS)
            elif not command.endswith("&") and command != self.commands[-1]:
                program.process.wait(SECONDS)
                self._programs.pop()

    def kill(self) -> None:
        """End all processes immediately, as a power failure does."""
        while self._programs:
            program = self._programs.pop()
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
            program.wait_end()
        wait_for(f"{self.name} closes its port", lambda: not get(self.port, "/")[0], SECONDS)

    def restart(self) -> None:
        """Kill the instance, and start it again."""
        self.kill()
        self.start()

    def exited(self) -> list[Program]:
        """Return the commands that a service manager would restart."""
        return [program for program in self._programs if not program.is_running]

    def serves(self, greeting: str) -> bool:
        """Return whether the program is healthy, and responds with a greeting."""
        return all(get(self.port, path) == (200, greeting.encode()) for path in ("/", "/healthz"))

    @property
    def pid(self) -> int:
        """The process of ``server.js``, or else the last command, which ends with its program."""
        file = self.directory / "server.pid"
        return int(file.read_text()) if file.exists() else self._programs[-1].pid

    def log(self) -> str:
        """Return the output of all commands so far."""
        return (self.directory / "log").read_text()

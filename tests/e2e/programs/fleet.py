"""A fleet of real programs that read their release from the store, and the traffic to it.

Every instance responds with its release, and appends each release that it is given to the file
``seen``. It fails on one that starts with ``bad``, and waits while ``../hold-RELEASE`` exists.
"""

import contextlib
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import ClassVar, Final

from bench.proxies import NGINX
from kvstore.client.settings.config_cache import ConfigCache
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.processes import Program, wait_for

WAIT_SECONDS: Final = 120.0
REQUEST_PAUSE_SECONDS: Final = 0.1

WSGI_APP: Final = """
import dataclasses, os, sys, time
import kvstore

def append(name, line):
    with open(name, "a") as file:
        print(line, file=file)

@dataclasses.dataclass
class Shop:
    release: str

    def __post_init__(self):
        append("seen", self.release)
        while os.path.exists(f"../hold-{self.release}"):
            time.sleep(0.05)

db = kvstore.connect(os.environ["KVSTORE_ENDPOINTS"])
settings = db.settings(Shop, "config/shop/", instance=os.environ["NAME"], cache="cache")

def application(environ, start_response):
    release = settings.value.release
    if release.startswith("bad"):
        sys.exit(1)
    start_response("200 OK", [("Release", release)])
    return []
"""

SLOW_SERVER: Final = """
import http.server, os, sys, time

release = os.environ["RELEASE"]
with open("seen", "a") as file:
    print(release, file=file)
time.sleep(1)
while os.path.exists(f"../hold-{release}"):
    time.sleep(0.05)
if release.startswith("bad"):
    sys.exit(1)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.send_header("Release", release)
        self.end_headers()

http.server.HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""

NGINX_SERVERS: Final = """
{% for name in ("shop", "api") %}
upstream {{ name }} {
  server 127.0.0.1:9 down;
  {% for each in service(name) %}server {{ each.address }} max_fails=0;{% endfor %}
}
{% endfor %}
server {
  listen ADDRESS;
  location /checksum { return 200 "{{ checksum }}"; }
  location /api { proxy_pass http://api; }
  location / {
    proxy_pass http://shop;
    proxy_hide_header Release;
    add_header Release {{ key("release") }};
  }
}
"""

NGINX_CHECK: Final = r"""
release=$(sed -n 's/.*add_header Release \(.*\);/\1/p' "$1")
echo "$release" >> seen
while test -e "../hold-$release"; do sleep 0.05; done
nginx -e stderr -t -c "$1"
"""


class Instance:
    """One instance of a service, with its own directory and port."""

    service: ClassVar[str]

    def __init__(self, number: int, root: Path, endpoints: str) -> None:
        self.name = f"{self.service}-{number}"
        self.number = number
        self.prefix = f"config/{self.service}/"
        self.port = free_ports(1)[0]
        self.address = f"{HOST}:{self.port}"
        self.directory = root / self.name
        self.directory.mkdir()
        (self.directory / "seen").touch()
        self.endpoints = endpoints
        self.programs: list[Program] = []

    def start(self) -> None:
        """Start the instance's programs."""
        raise NotImplementedError

    def stop(self) -> None:
        """Send SIGTERM to each program, in reverse order of starting, and wait for its exit."""
        for program in reversed(self.programs):
            if program.is_running:
                program.send_signal(signal.SIGTERM)
                try:
                    program.process.wait(WAIT_SECONDS)
                except subprocess.TimeoutExpired:
                    os.killpg(program.pid, signal.SIGKILL)
                    raise

    def request(self, path: str = "/") -> str | None:
        """Return the release that served a request, or None if the request failed."""
        connection = HTTPConnection(self.address, timeout=WAIT_SECONDS)
        with contextlib.suppress(OSError, HTTPException), contextlib.closing(connection):
            connection.request("GET", path)
            with connection.getresponse() as response:
                return response.getheader("Release") if response.status == 200 else None
        return None

    def has_seen(self, release: str) -> bool:
        """Return whether the program was ever given a release."""
        return release in (self.directory / "seen").read_text()

    def has_saved(self, release: str) -> bool:
        """Return whether the program would start with a release if the store were down."""
        cached = ConfigCache(self.directory / "cache", [self.prefix.encode()]).load()
        return cached is not None and cached.view.layers == ({b"release": release.encode()},)

    def _spawn(self, name: str, *command: str) -> None:
        variables = f"KVSTORE_ENDPOINTS={self.endpoints}", f"NAME={self.name}"
        arguments = ["env", f"--chdir={self.directory}", *variables, *command]
        program = Program(f"{name} of {self.name}", arguments, self.directory / f"{name}.log")
        program.start()
        self.programs.append(program)


class Gunicorn(Instance):
    """A WSGI server that recycles its workers. The first instance loads before it forks."""

    service = "shop"

    def start(self) -> None:
        (self.directory / "app.py").write_text(WSGI_APP)
        # Otherwise, every new worker would import the library again.
        (self.directory / "gunicorn.conf.py").write_text("from kvstore import connect")
        self._spawn(
            "gunicorn",
            *(sys.executable, "-m", "gunicorn", "--no-control-socket", f"--bind={self.address}"),
            *("--workers=2", "--max-requests=30", "--max-requests-jitter=20", "--timeout=120"),
            *(["--preload"] if self.number == 1 else []),
            "app",
        )

    def stop(self) -> None:
        """Signal all processes until they exit: a worker misses a signal just after its fork."""
        for program in self.programs:
            for _ in range(int(WAIT_SECONDS)):
                if not program.is_running:
                    break
                os.killpg(program.pid, signal.SIGTERM)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    program.process.wait(1)
        super().stop()

    def workers_started(self) -> int:
        """Return how many workers the running server has started."""
        return self.programs[-1].output().count("Booting worker")


class SlowProgram(Instance):
    """A registered server under ``kvstore run`` that takes a second to start."""

    service = "api"

    def start(self) -> None:
        # A turn is per command, so every instance has the same one.
        (self.directory / "server.py").write_text(SLOW_SERVER)
        (self.directory / "start").write_text(f"exec {sys.executable} server.py {HOST} {self.port}")
        self._spawn(
            "run",
            *(*KVSTORE, "run", f"--prefix={self.prefix}", f"--instance={self.name}"),
            *("--cache=cache", f"--ready=http://{self.address}/", "--min-uptime=0.2s"),
            *("--service=api", f"--address={self.address}", "--drain-timeout=0.2s"),
            *("--", "sh", "start"),
        )


class Nginx(Instance):
    """A proxy for the other services under ``kvstore render``, started as in the guide.

    Attributes:
        first_render: The exit code of ``render --once`` at the last start.
    """

    service = "edge"
    first_render: int | None = None

    def start(self) -> None:
        template, file = self.directory / "nginx.conf.j2", self.directory / "nginx.conf"
        servers = NGINX_SERVERS.replace("ADDRESS", self.address)
        template.write_text(NGINX.format(directory=self.directory, servers=servers))
        render = "render", str(template), str(file), f"--prefix={self.prefix}"
        # Only the first start needs the store, so only that one waits long for it.
        timeout = f"--command-timeout={0.5 if file.exists() else WAIT_SECONDS}s"
        once = kvstore(*render, "--once", timeout, f"--endpoints={self.endpoints}")
        self.first_render = once.returncode
        self._spawn("nginx", "nginx", "-e", "stderr", "-c", str(file))
        wait_for(f"{self.name} has started", (self.directory / "nginx.pid").exists, WAIT_SECONDS)
        (self.directory / "check").write_text(NGINX_CHECK)
        checksum = f'"$(curl -s --noproxy "*" {self.address}/checksum)"'
        self._spawn(
            "render",
            *(*KVSTORE, *render, f"--instance={self.name}", f"--exec-timeout={WAIT_SECONDS}s"),
            "--check=sh check {}",
            f"--reload=nginx -e stderr -c {file} -s reload",
            f'--verify=until test {checksum} = "$KVSTORE_CHECKSUM"; do sleep 0.05; done',
        )

    def has_saved(self, release: str) -> bool:
        return f"Release {release};" in (self.directory / "nginx.conf").read_text()


class Traffic:
    """Constant requests to all instances of some services.

    Attributes:
        phase: Describes the present step of the test.
        outages: The services that had no serving instance, with the phase at that time.
    """

    def __init__(self, services: Sequence[Sequence[Instance]]) -> None:
        self._services = [list(instances) for instances in services]
        self.phase = ""
        self.outages: set[tuple[str, str]] = set()
        self.served = {instances[0].service: 0 for instances in services}

    @contextlib.contextmanager
    def flowing(self) -> Iterator[None]:
        """Send requests until the block ends."""
        done = threading.Event()
        threads = [
            threading.Thread(target=self._send, args=(instances, done), daemon=True)
            for instances in self._services
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            done.set()
        for thread in threads:
            thread.join()

    def _send(self, instances: Sequence[Instance], done: threading.Event) -> None:
        service = instances[0].service
        while not done.wait(REQUEST_PAUSE_SECONDS):
            served = sum(instance.request() is not None for instance in instances)
            self.served[service] += served
            # A round is not instantaneous: it may follow a turn from one instance to the next.
            if not served and not any(instance.request() for instance in instances):
                self.outages.add((service, self.phase))

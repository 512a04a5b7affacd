"""The setting of an incident: a cluster, its Prometheus, an application and an operator."""

import ssl
import subprocess
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final

import pytest

from kvstore.client import Client
from kvstore.health.models import Problem
from kvstore.tools.doctor.diagnose import diagnose
from tests.e2e.cluster import HOST, Cluster
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.conftest import print_logs
from tests.e2e.processes import Member, wait_for
from tests.e2e.prometheus import Prometheus

ROOT: Final = Path(__file__).resolve().parents[3]
HOOKS: Final = Path(__file__).parent
SECONDS: Final = 90.0
POLL_SECONDS: Final = 0.25


def hooked(directory: Path, *variables: str) -> list[str]:
    """Return a command prefix that loads the ``sitecustomize`` in ``directory``."""
    return ["env", f"PYTHONPATH={directory}:{ROOT}", *variables]


class Site:
    """The processes of one incident, which ``close`` stops. The application uses only REST.

    Attributes:
        traffic: The application's work, which ``wait`` repeats. By default, it calls ``write``.
        key: The key that ``write`` stores.
        value: Its value.
        token: The credentials of the application and the operator, once authentication is enabled.
    """

    cluster: Cluster
    prometheus: Prometheus

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.stack = ExitStack()
        self.traffic: Callable[[], object] = self.write
        self.key, self.value = "config/shop/flags", b"1"
        self.token: str | None = None

    def close(self) -> None:
        """Stop every process."""
        self.stack.close()

    # --- Processes --------------------------------------------------------------------------------

    def new_cluster(self, name: str = "cluster", **options: Any) -> Cluster:
        """Create a cluster without starting it. The options are those of ``Cluster``."""
        cluster = Cluster(self.directory / name, **options)
        self.stack.callback(print_logs, cluster)
        self.stack.callback(cluster.close)
        return cluster

    def start(self, window: str | None = "5s", **options: Any) -> Cluster:
        """Start the cluster and its Prometheus, whose rules look back ``window``."""
        self.cluster = self.new_cluster(**options)
        self.cluster.start()
        self.monitor(window)
        return self.cluster

    def monitor(self, window: str | None = "5s", **jobs: Sequence[str]) -> None:
        """Start a Prometheus for the cluster and other jobs."""
        self.prometheus = Prometheus(self.directory / "prometheus", self.cluster, window, **jobs)
        self.stack.callback(self.prometheus.discard)
        self.prometheus.start()

    def start_on_volumes(self, size: str, **options: Any) -> list[Path]:
        """Start three members, each on its own small volume, and return those volumes."""
        volume = self.directory / "cluster"
        volume.mkdir()
        mount = f'mount -t tmpfs -o size={size} tmpfs "$0" && exec "$@"'
        prefix = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, str(volume)]
        if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode:
            pytest.skip("needs mount namespaces")
        cluster = self.start(trace=lambda _: prefix, **options)
        # A volume is mounted only in its member's namespace.
        return [Path(f"/proc/{member.pid}/root{volume}") for member in cluster.members]

    def start_backups(self, destination: Path, port: int, every: str = "1s") -> Foreground:
        """Start the backup service, with its metrics at a port."""
        metrics = f"--listen-metrics-urls=http://{HOST}:{port}"
        return self.spawn("backup", f"--to={destination}", f"--every={every}", "--keep=3", metrics)

    def spawn(self, *arguments: str) -> Foreground:
        """Start a client command that keeps running."""
        log = self.directory / f"{arguments[0]}.log"
        command = Foreground([*arguments, self._endpoints()], log)
        self.stack.callback(command.discard)
        return command

    @property
    def running(self) -> list[Member]:
        """The members whose process exists."""
        return [member for member in self.cluster.members if member.is_running]

    # --- The application --------------------------------------------------------------------------

    def rest(
        self,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        member: Member | None = None,
        seconds: float = 10.0,
        **headers: str,
    ) -> int:
        """Send a request to ``/v1/``, and return its status, or 0 without a response."""
        port, tls = (member or self.running[0]).node.client_port, self.cluster.tls
        if tls is None:
            connection = HTTPConnection(HOST, port, seconds)
        else:
            context = ssl.create_default_context(cafile=tls.ca_file)
            if tls.cert_file:
                context.load_cert_chain(tls.cert_file, tls.key_file)
            connection = HTTPSConnection(HOST, port, timeout=seconds, context=context)
        fields = {name.replace("_", "-"): value for name, value in headers.items()}
        if self.token is not None:
            fields.setdefault("Authorization", f"Bearer {self.token}")
        with closing(connection):
            try:
                connection.request(method, f"/v1/{target}", body, fields)
                response = connection.getresponse()
                response.read()
            except OSError, HTTPException:
                return 0
        return response.status

    def write(self) -> bool:
        """Store the key through each running member, and return whether all of them succeeded."""
        target = f"kv/{self.key}"
        statuses = [self.rest("PUT", target, self.value, member=it) for it in self.running]
        return bool(statuses) and set(statuses) <= {200, 201}

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Keep the application working until a condition holds."""

        def poll() -> object:
            self.traffic()
            return condition()

        wait_for(what, poll, SECONDS, interval=POLL_SECONDS)

    def wait_firing(self, *alerts: str) -> None:
        """Keep the application working until each of the alerts has fired."""
        self.prometheus.wait_firing(alerts, SECONDS, self.traffic, interval=POLL_SECONDS)

    # --- The operator -----------------------------------------------------------------------------

    def client(self) -> Client:
        """Return an administrator's client."""
        return Client(self.cluster.urls, 10, tls=self.cluster.tls, token=self.token or "")

    def enable_authentication(self) -> None:
        """Enable authentication, and use a root token from now on."""
        with self.client() as client:
            client.role_add("root")
            client.user_add("root", "root-secret")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with Client(self.cluster.urls, 60, user="root", password="root-secret") as root:
            self.token = root.token_create("admin", ["root"]).token

    def run(self, *arguments: str) -> str:
        """Run a command that must succeed, and return its output."""
        environ = {} if self.token is None else {"KVSTORE_TOKEN": self.token}
        done = kvstore(*arguments, self._endpoints(), environ=environ)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode()

    def compact(self) -> None:
        """Compact up to the current revision, as the runbook does."""
        with self.client() as client:
            header = client.get(b"any").header
        assert header is not None
        self.run("compaction", str(header.revision), "--physical")

    def doctor(self) -> list[Problem]:
        """Return the problems and warnings of ``kvstore doctor --cluster``."""
        with self.client() as client:
            diagnosis = diagnose(client, cluster=True)
        return [*diagnosis.problems, *diagnosis.warnings]

    def _endpoints(self) -> str:
        return f"--endpoints={','.join(self.cluster.urls)}"

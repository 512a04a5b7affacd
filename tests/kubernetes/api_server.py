"""A real kube-apiserver on loopback, with its state in a cluster under test."""

import json
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any, Final

import yaml

from kvstore.client import Tls
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.processes import Program, wait_for
from tests.support import chart
from tests.support.certificates import Authority

PROGRAM: Final = shutil.which("kube-apiserver", path=chart.TOOLS_PATH)
TOKEN: Final = "test-admin"
READY_SECONDS: Final = 120.0
REQUEST_SECONDS: Final = 70.0


class ApiServer(Program):
    """A kube-apiserver without controllers or kubelets.

    Secrets bypass its watch cache, so a watch on them is a watch on the store.
    """

    def __init__(self, directory: Path, cluster: Cluster, authority: Authority) -> None:
        assert PROGRAM is not None
        (self._port,) = free_ports(1)
        self._tls = Tls(ca_file=authority.file)
        self.kubeconfig = directory / "kubeconfig"
        self._write_kubeconfig(authority)
        tokens = directory / "tokens"
        tokens.write_text(f"{TOKEN},admin,1,system:masters\n")
        cert, key = authority.pair("kube-apiserver")
        flags = {
            "etcd-servers": ",".join(cluster.urls),
            "etcd-cafile": authority.file,
            "etcd-certfile": cert,
            "etcd-keyfile": key,
            "bind-address": HOST,
            "advertise-address": HOST,
            "endpoint-reconciler-type": "none",  # The default rejects a loopback address.
            "secure-port": self._port,
            "tls-cert-file": cert,
            "tls-private-key-file": key,
            "token-auth-file": tokens,
            "service-cluster-ip-range": "10.96.0.0/16",
            "service-account-issuer": "test",
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "watch-cache-sizes": "secrets#0",
        }
        command = [PROGRAM, *(f"--{name}={value}" for name, value in flags.items())]
        super().__init__("kube-apiserver", command, directory / "kube-apiserver.log")

    def _write_kubeconfig(self, authority: Authority) -> None:
        server = {"server": f"https://{HOST}:{self._port}", "certificate-authority": authority.file}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(yaml.safe_dump(config))

    def start(self) -> None:
        """Start the process and wait until it is ready."""
        super().start()
        wait_for("kube-apiserver is ready", self._is_ready, READY_SECONDS)

    def _is_ready(self) -> bool:
        assert self.is_running, self.log()
        with suppress(OSError, HTTPException), self.request("GET", "/readyz") as response:
            return response.status == HTTPStatus.OK
        return False

    @contextmanager
    def request(self, method: str, path: str, body: object = None) -> Iterator[HTTPResponse]:
        """Send a request as the administrator. The body of a PATCH is a merge patch."""
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": media_type}
        context = self._tls.context()
        connection = HTTPSConnection(HOST, self._port, timeout=REQUEST_SECONDS, context=context)
        with closing(connection):
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            with connection.getresponse() as response:
                yield response

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request that must succeed, and return the decoded response."""
        with self.request(method, path, body) as response:
            result = json.load(response)
            assert response.status < HTTPStatus.MULTIPLE_CHOICES, result
        return result

    def create_namespace(self, name: str) -> None:
        """Create a namespace."""
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})

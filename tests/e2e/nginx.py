"""An nginx reverse proxy for a node, running as one foreground process."""

import contextlib
import shutil
import socket
from pathlib import Path
from typing import Final

import pytest

from bench.proxies import NGINX
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.processes import Program, wait_for

WAIT_SECONDS: Final = 20.0

NEEDS_NGINX: Final = pytest.mark.skipif(
    not all(map(shutil.which, ("nginx", "curl"))),
    reason="nginx or curl is not installed (see .ci/packages.txt)",
)


class Proxy(Program):
    """A proxy that forwards all requests to a node.

    Args:
        directory: Directory for nginx's files.
        node_url: The upstream URL. With ``grpc://``, the proxy speaks HTTP/2 on both sides.
        settings: Extra proxy directives.
        upstream: The directives of the upstream named ``backend``, if ``node_url`` uses it.
        certificate: The certificate and its key, or None for plain HTTP.
    """

    def __init__(
        self,
        directory: Path,
        node_url: str,
        settings: str = "",
        certificate: tuple[str, str] | None = None,
        upstream: str = "",
    ) -> None:
        self._address = HOST, free_ports(1)[0]
        self.url = "http://{}:{}".format(*self._address)
        listen = "{}:{}".format(*self._address)
        if certificate is not None:
            self.url = f"https://{listen}"
            listen += " ssl; ssl_certificate {}; ssl_certificate_key {}".format(*certificate)
        forward = f"proxy_pass {node_url}"
        if node_url.startswith("grpc://"):
            listen, forward = f"{listen} http2", f"grpc_pass {node_url}"
        server = f"server {{ listen {listen}; location / {{ {forward}; {settings} }} }}"
        if upstream:
            server += f"\nupstream backend {{ {upstream} }}"
        directory.mkdir(exist_ok=True)
        file = directory / "nginx.conf"
        file.write_text(NGINX.format(directory=directory, servers=server))
        # A single process, so that one signal stops it.
        command = ["nginx", "-g", "master_process off;", "-e", "stderr", "-c", str(file)]
        super().__init__("nginx", command, directory / "log")

    def start(self) -> None:
        """Start nginx and wait until it accepts connections."""
        super().start()
        wait_for(f"nginx listens: {self.log()}", self._listens, WAIT_SECONDS)

    def _listens(self) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(self._address):
            return True
        return False

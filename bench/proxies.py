"""The gateways under test: kvstore, nginx, HAProxy and Traefik, each with one worker.

Each proxies ``/svc-00042/hello`` as ``/hello`` to one of two instances of the service
``svc-00042``, over keep-alive connections. kvstore discovers the instances from the store; the
others use configuration files. Each serves HTTP on its port, and TLS 1.3 on the next one.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final

import trustme

from bench.figures import BenchError
from kvstore.cli.serve.cluster_nodes import HOST
from kvstore.cli.serve.processes import NodeProcess, stop_all
from kvstore.version import KVSTORE_VERSION

READY_SECONDS: Final = 60.0
KEEPALIVE_CONNECTIONS: Final = 64
"""Keep-alive connections per service, for proxies that need an explicit number."""
INSTANCE_PORTS: Final = (16_001, 16_002)
AUTH_PORT: Final = 16_008
COLLECTOR_PORT: Final = 16_009


NGINX: Final = """\
worker_processes 1;
daemon off;
pid {directory}/nginx.pid;
error_log {directory}/errors.log error;
events {{ worker_connections 8192; }}
http {{
  access_log off;
  keepalive_requests 1000000000;
  client_body_temp_path {directory}/body;
  proxy_temp_path {directory}/proxy;
  fastcgi_temp_path {directory}/fastcgi;
  uwsgi_temp_path {directory}/uwsgi;
  scgi_temp_path {directory}/scgi;
{servers}
}}
"""
"""Overrides the paths of Debian's build."""


def service(number: int) -> str:
    """Return the name of a numbered service."""
    return f"svc-{number:05}"


class Proxy:
    """A proxy process in front of the services.

    Args:
        name: The name shown in tables.
        version: The program's name and version.
        port: The listening port.
        command: The command line; ``{directory}`` is replaced with the proxy's directory.
    """

    log_options: Sequence[str] = ()
    """The arguments that turn on the access log."""

    def __init__(self, name: str, version: str, port: int, command: Sequence[str]) -> None:
        self.name = name
        self.version = version
        self.port = port
        self._command = command
        self._child: NodeProcess | None = None
        self._has_access_log = self._asks_auth_service = False

    @property
    def pids(self) -> list[int]:
        """The proxy's main process."""
        return [] if self._child is None else [self._child.pid]

    def start(
        self,
        directory: Path,
        services: int,
        *,
        has_access_log: bool = False,
        asks_auth_service: bool = False,
    ) -> None:
        """Start the proxy and wait until it serves the last service.

        Only nginx and Traefik act on ``asks_auth_service``. kvstore reads that from the store.

        Raises:
            BenchError: The proxy exited or did not become ready.
        """
        self._has_access_log, self._asks_auth_service = has_access_log, asks_auth_service
        own = directory / self.name
        own.mkdir(parents=True, exist_ok=True)
        certificate = trustme.CA().issue_cert(HOST).private_key_and_cert_chain_pem
        certificate.write_to_path(own / "tls.pem")
        (own / "configuration.yaml").write_text(self.configuration(own, services))
        options = self.log_options if has_access_log else ()
        command = [part.format(directory=own) for part in (*self._command, *options)]
        settings = os.environ | {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{HOST}:{COLLECTOR_PORT}",
            "GOMAXPROCS": "1",
        }
        self._child = NodeProcess(self.name, command, own / "log", settings)
        deadline = time.monotonic() + READY_SECONDS
        while status(self.port, f"/{service(services - 1)}/hello") != 200:
            if not self._child.is_alive() or time.monotonic() > deadline:
                raise BenchError(f"{self.name} did not become ready:\n{self._child.log_tail()}")
            time.sleep(0.1)

    def configuration(self, directory: Path, services: int) -> str:
        """Return the contents of the configuration file, or "" if there is none."""
        del directory, services
        return ""

    def stop(self) -> None:
        """Stop the proxy."""
        if self._child is not None:
            stop_all([self._child], seconds=5)


class Kvstore(Proxy):
    """The kvstore gateway."""

    log_options = ("--access-log={directory}/access.log",)


class Nginx(Proxy):
    """Debian's nginx, with upstream keep-alive as in production."""

    def configuration(self, directory: Path, services: int) -> str:
        """See ``Proxy``."""
        names = [service(number) for number in range(services)]
        instances = " ".join(f"server {HOST}:{port};" for port in INSTANCE_PORTS)
        upstreams = [
            f"upstream {name} {{ {instances} keepalive {KEEPALIVE_CONNECTIONS}; }}"
            for name in names
        ]
        locations = [f"location /{name}/ {{ proxy_pass http://{name}/; }}" for name in names]
        headers = (
            'proxy_http_version 1.1; proxy_set_header Connection ""; '
            "proxy_set_header X-Forwarded-For $remote_addr; "
            "proxy_set_header X-Request-Id $request_id;"
        )
        listen = (
            f"listen {HOST}:{self.port}; listen {HOST}:{self.port + 1} ssl http2; "
            "ssl_protocols TLSv1.3; keepalive_timeout 1h; "
            f"ssl_certificate {directory}/tls.pem; ssl_certificate_key {directory}/tls.pem;"
        )
        if self._has_access_log:
            listen += f" access_log {directory}/access.log combined buffer=64k flush=200ms;"
        if self._asks_auth_service:
            upstreams.append(
                f"upstream auth {{ server {HOST}:{AUTH_PORT}; keepalive {KEEPALIVE_CONNECTIONS}; }}"
            )
            locations.append(
                f"location = /verify {{ internal; auth_request off; proxy_pass http://auth; "
                f'{headers} proxy_pass_request_body off; proxy_set_header Content-Length ""; '
                "proxy_set_header X-Forwarded-Uri $request_uri; }"
            )
            headers += (
                " auth_request /verify; auth_request_set $user $upstream_http_x_user_id; "
                "proxy_set_header X-User-Id $user;"
            )
        server = f"server {{ {listen} {headers}\n{chr(10).join(locations)} }}"
        return NGINX.format(directory=directory, servers="\n".join([*upstreams, server]))


class Backends(Nginx):
    """All service instances, a trace collector and an auth service, which accept any request."""

    def configuration(self, directory: Path, services: int) -> str:
        """See ``Proxy``."""
        del services
        listens = [f"listen {HOST}:{port};" for port in (*INSTANCE_PORTS, COLLECTOR_PORT)]
        response = 'location / { return 200 "hello from an instance\\n"; }'
        server = f"server {{ {' '.join(listens)} {response} }}"
        admit = "add_header X-User-Id user-$cookie_csrf; return 204;"
        auth = f"server {{ listen {HOST}:{AUTH_PORT}; location / {{ {admit} }} }}"
        return NGINX.format(directory=directory, servers=f"{server}\n{auth}")


class Haproxy(Proxy):
    """Debian's HAProxy."""

    def configuration(self, directory: Path, services: int) -> str:
        """See ``Proxy``."""
        lines = [
            *("global", " nbthread 1", " maxconn 8192"),
            *("defaults", " mode http", " http-reuse always"),
            *(" timeout connect 2s", " timeout client 1h", " timeout server 60s"),
            *("frontend all", f" bind {HOST}:{self.port}", " option forwardfor"),
            f" bind {HOST}:{self.port + 1} ssl crt {directory}/tls.pem",
            " unique-id-format %{+X}o%pid%ts%rt",
            " unique-id-header X-Request-Id",
            " use_backend %[path,field(2,/)]",
        ]
        for number in range(services):
            lines += [f"backend {service(number)}", " http-request replace-path /[^/]*/(.*) /\\1"]
            lines += [f" server s{port} {HOST}:{port}" for port in INSTANCE_PORTS]
        return "\n".join(lines) + "\n"


class Traefik(Proxy):
    """Traefik from PATH, with its file provider."""

    log_options = ("--accessLog.filePath={directory}/access.log", "--accessLog.bufferingSize=100")

    def configuration(self, directory: Path, services: int) -> str:
        """See ``Proxy``."""
        names = [service(number) for number in range(services)]
        servers = [{"url": f"http://{HOST}:{port}"} for port in INSTANCE_PORTS]
        middlewares: dict[str, object] = {
            name: {"stripPrefix": {"prefixes": [f"/{name}"]}} for name in names
        }
        first: list[str] = []
        if self._asks_auth_service:
            address = f"http://{HOST}:{AUTH_PORT}/verify"
            check = {"address": address, "authResponseHeaders": ["X-User-Id"]}
            middlewares["auth"], first = {"forwardAuth": check}, ["auth"]
        routers = {
            name: {
                "rule": f"PathPrefix(`/{name}/`)",
                "service": name,
                "middlewares": [*first, name],
            }
            for name in names
        }
        http = {
            "routers": routers,
            "middlewares": middlewares,
            "services": {name: {"loadBalancer": {"servers": servers}} for name in names},
        }
        pair = {"certFile": f"{directory}/tls.pem", "keyFile": f"{directory}/tls.pem"}
        return json.dumps({"http": http, "tls": {"certificates": [pair]}})


def ours(store: str) -> Proxy:
    """Return the kvstore gateway with its default tracing, authentication and metrics.

    Args:
        store: The store's URL.
    """
    command = [
        *(sys.executable, "-m", "kvstore.cli", "gateway", "--workers=1"),
        *(f"--listen={HOST}:16010", f"--listen=https://{HOST}:16011", f"--endpoints={store}"),
        *("--cert-file={directory}/tls.pem", "--key-file={directory}/tls.pem"),
        "--data-dir={directory}/gateway",
    ]
    return Kvstore("kvstore", f"kvstore {KVSTORE_VERSION}", 16_010, command)


def others() -> tuple[list[Proxy], list[str]]:
    """Return the other proxies that are installed, and the names of those that are not."""
    file = "{directory}/configuration.yaml"
    traefik = [
        *("traefik", f"--providers.file.filename={file}", "--global.checkNewVersion=false"),
        *("--global.sendAnonymousUsage=false", f"--entryPoints.plain.address={HOST}:16050"),
        *(f"--entryPoints.tls.address={HOST}:16051", "--entryPoints.tls.http.tls=true"),
    ]
    known = [
        (Nginx, "nginx", 16_020, ["nginx", "-c", file], "-v"),
        (Haproxy, "HAProxy", 16_030, ["haproxy", "-f", file], "-v"),
        (Traefik, "Traefik", 16_050, traefik, "version"),
    ]
    installed: list[Proxy] = []
    absent: list[str] = []
    for kind, name, port, command, version_flag in known:
        if shutil.which(command[0]) is None:
            absent.append(name)
            continue
        result = subprocess.run(
            [command[0], version_flag], capture_output=True, text=True, check=False
        )
        installed.append(
            kind(name, f"{name} {_version(result.stdout + result.stderr)}", port, command)
        )
    return installed, absent


def _version(output: str) -> str:
    """Return the first dotted number in a program's output."""
    tokens = output.replace("/", " ").replace("-", " ").split()
    return next((word for word in tokens if word[0].isdigit() and "." in word), "")


def backends() -> Backends:
    """Return the server that plays the service instances."""
    return Backends(
        "instances", "", INSTANCE_PORTS[0], ["nginx", "-c", "{directory}/configuration.yaml"]
    )


def status(port: int, path: str) -> int:
    """Return the status of a GET request, or 0 if there is no response."""
    connection = HTTPConnection(HOST, port, timeout=5)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    except OSError, HTTPException:
        return 0
    finally:
        connection.close()

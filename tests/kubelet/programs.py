"""The programs that the checks run in pods: ``python -c SOURCE FUNCTION ARGUMENT…``."""

import ctypes
import json
import os
import re
import select
import signal
import ssl
import sys
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

TLS = ssl.create_default_context(cafile=os.environ.get("KVSTORE_CACERT"))
KEYS = f"{os.environ.get('KVSTORE_ENDPOINTS')}/v1/kv"


def _send(url: str, body: bytes | None = None, token: str = "") -> str:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = Request(url, body, headers, method="PUT" if body else "GET")
    with urlopen(request, timeout=15, context=TLS) as response:
        return str(response.read().decode())


def _rounds() -> Iterator[None]:
    """Yield five times a second until standard input closes, and then 50 more times.

    The extra rounds cover Services and gateways, which follow a change with a delay.
    """
    while not select.select([sys.stdin], [], [], 0.2)[0]:
        yield
    for _ in range(50):
        select.select([], [], [], 0.2)
        yield


def traffic(token: str, *urls: str) -> None:
    """Write a key and read each URL in every round.

    Each request has its own connection and no retry. None may fail, and no write may be lost.
    """
    prefix = f"{KEYS}/traffic/{time.time_ns()}/"
    written: set[str] = set()
    failures = []
    os.write(1, b"started\n")
    for _ in _rounds():
        key = f"key-{len(written)}"
        url = prefix + key
        try:
            _send(url, b"x", token)
            written.add(key)
            for url in urls:
                _send(url)
        except OSError as error:
            body = error.read(200).decode() if isinstance(error, HTTPError) else ""
            failures.append(f"{time.strftime('%T')} {url}: {error} {body}")
    lost = written - set(re.findall(r"key-\d+", _send(f"{prefix}?prefix&keys_only", token=token)))
    sys.stdout.write(f"{len(written)} writes, {len(lost)} lost; failures: {failures}\n")
    sys.exit(bool(failures or lost or not written))


def responses(url: str) -> None:
    """Print the distinct responses to 20 requests."""
    sys.stdout.write("\n".join({_send(url).strip() for _ in range(20)}))


def certificate(host: str) -> None:
    """Print a member's certificate."""
    sys.stdout.write(ssl.get_server_certificate((host, 2379)))


def fill() -> None:
    """Write up to 600 MB, until the store rejects a write."""
    for number in range(600):
        try:
            _send(f"{KEYS}/large/{number}", os.urandom(1_000_000))
        except HTTPError:
            return


def _exceed_memory_limit() -> None:
    """Get the whole container killed, by using up to 512 MiB.

    With cgroup v1, the kernel kills only the largest process. A file in memory counts for no
    process, so that is ``kvstore run``.
    """
    # A Python that was built against an old C library lacks os.memfd_create.
    file = ctypes.CDLL(None).memfd_create(b"huge", 0)
    for _ in range(512):
        os.write(file, bytes(2**20))


def web() -> None:
    """Serve the configuration. It is read once without a retry, and SIGTERM is not graceful."""
    url = os.environ.get("CONFIG_URL")
    file = Path("/var/lib/web/config.json")
    body = (_send(url) if url else json.loads(file.read_bytes())["greeting"]).encode()
    if body == b"hang":
        signal.pause()
    if body == b"huge":
        _exceed_memory_limit()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])

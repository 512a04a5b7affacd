"""The traffic of the gateway benchmark: services with one API key, or users with their own JWTs."""

import contextlib
import functools
import json
import secrets
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, Literal

import jwt
import msgspec
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from bench import go
from bench.figures import BenchError
from bench.load import Run, cpu_seconds
from kvstore.cli.serve.cluster_nodes import HOST

IN_FLIGHT: Final = 64
KEY: Final = "a-key-of-the-benchmark"
WARM_SECONDS: Final = 1.0

type Headers = dict[str, str]

_ISSUER: Final = "https://id.example.org/"
_YEAR_2100: Final = 4_102_444_800
_SERVICE: Final = {
    "User-Agent": "python-requests/2.32",
    "Accept": "*/*",
    "Accept-Encoding": "gzip",
    "X-API-Key": KEY,
}
_BROWSER: Final = {
    "User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "Accept": "application/json, text/plain, */*",
    "Accept-Encoding": "gzip, deflate, br, zstd",
    "Accept-Language": "en-US,en;q=0.5",
    "Referer": "https://shop.example.com/orders",
    "Sec-Fetch-Dest": "empty",
    "Sec-Fetch-Mode": "cors",
    "Sec-Fetch-Site": "same-origin",
}


class Workload(msgspec.Struct, frozen=True):
    """One kind of traffic.

    Attributes:
        protocol: HTTP/1.1 without or with TLS, or HTTP/2 with TLS.
        callers: The headers of each connection.
    """

    protocol: Literal["http", "https", "h2"] = "http"
    services: int = 1
    callers: Sequence[Headers] = (_SERVICE,) * IN_FLIGHT
    in_flight: int = IN_FLIGHT


def signed_in_users(count: int) -> tuple[str, list[Headers]]:
    """Return an issuer document, and the headers of browsers that each have one of its tokens."""
    key = rsa.generate_private_key(65537, 2048)
    users = []
    for number in range(count):
        claims = {"iss": _ISSUER, "aud": "shop", "exp": _YEAR_2100}
        claims |= {"sub": secrets.token_hex(16), "email": f"user-{number}@example.org"}
        token = jwt.encode(claims, jwt.Key.load(key, "RS256"))
        cookie = f"session={secrets.token_hex(32)}; csrf={secrets.token_hex(16)}; theme=dark"
        users.append(_BROWSER | {"Authorization": f"Bearer {token}", "Cookie": cookie})
    public = RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
    return json.dumps({"issuer": _ISSUER, "audience": "shop", "keys": [public]}), users


@functools.cache
def _program() -> Path:
    program = go.PROGRAMS / "gateway-load"
    go.build(Path(__file__).with_name("gateway"), ".", program)
    return program


@contextlib.contextmanager
def connected(
    port: int, workload: Workload, pids: Sequence[int]
) -> Iterator[Callable[[float], Run]]:
    """Open and warm up all connections, and provide a function that loads them for some seconds.

    Args:
        port: The port of the proxy.
        workload: The requests to send.
        pids: The processes whose CPU time is measured.

    Raises:
        BenchError: The generator failed, or no request succeeded.
    """
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [_program()], stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
    ) as process:

        def run(seconds: float) -> Run:
            assert process.stdout is not None
            before = cpu_seconds(pids)
            print(seconds, file=process.stdin, flush=True)
            line = process.stdout.readline()
            if not line.startswith("{"):
                raise BenchError(f"the load on port {port} failed: {line.strip()}")
            cpu_us = round((cpu_seconds(pids) - before) * 1e6)
            return msgspec.structs.replace(msgspec.json.decode(line, type=Run), cpu_us=cpu_us)

        try:
            plan = msgspec.structs.asdict(workload) | {"address": f"{HOST}:{port}"}
            print(json.dumps(plan), file=process.stdin)
            run(WARM_SECONDS)
            yield run
        finally:
            process.kill()

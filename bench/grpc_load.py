"""gRPC load generation with h2load.

h2load repeats one request body, so all requests use the same key. It sees only the HTTP status,
which is 200 even for gRPC errors. Writes are therefore verified against the store, and reads
against the number of bytes received.
"""

import re
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench.figures import BenchError
from bench.load import START_SECONDS_MAX, Run
from bench.systems import VALUE
from kvstore.client import Client
from kvstore.member.api.grpc.encode import encode
from kvstore.types import PutRequest, RangeRequest, Record

KEY: Final = b"key-00001"
_CALLS: Final[dict[str, tuple[str, Record]]] = {
    "put": ("/etcdserverpb.KV/Put", PutRequest(key=KEY, value=VALUE)),
    "get": ("/etcdserverpb.KV/Range", RangeRequest(key=KEY)),
}
_FRAME: Final = struct.Struct(">BI")
_COUNTS: Final = re.compile(r"requests: .* (\d+) done, (\d+) succeeded")
_TOOK: Final = re.compile(r"finished in ([\d.]+)(ms|s)")
_DATA: Final = re.compile(r"traffic: .*\((\d+)\) data")


def h2load() -> str:
    """Return the path of h2load.

    Raises:
        BenchError: It is not installed.
    """
    program = shutil.which("h2load")
    if program is None:
        raise BenchError("h2load is not installed: apt-get install nghttp2-client")
    return program


def run(url: str, call: str, connections: int, streams: int, seconds: int) -> Run:
    """Run one workload against one node.

    Raises:
        BenchError: h2load failed, or its success count could not be verified.
    """
    path, request = _CALLS[call]
    message = encode(request)
    before = _version(url)
    with tempfile.TemporaryDirectory(prefix="h2load") as directory:
        body, log = Path(directory, "body"), Path(directory, "log")
        body.write_bytes(_FRAME.pack(0, len(message)) + message)
        options = [f"-c{connections}", f"-m{streams}", "-t1", f"-D{seconds}", f"-d{body}"]
        headers = ["-Hcontent-type: application/grpc", "-Hte: trailers"]
        response = subprocess.run(
            [h2load(), *options, *headers, f"--log-file={log}", url + path],
            capture_output=True,
            text=True,
            timeout=seconds + START_SECONDS_MAX,
            check=False,
        )
        times = [int(line.split("\t")[2]) for line in log.read_text().splitlines()]
    result = parse(response.stdout, times)
    if result is None:
        raise BenchError(f"h2load failed: {response.stderr.strip() or response.stdout.strip()}")
    if call == "put" and _version(url) - before < result.succeeded:
        raise BenchError(f"{url} acknowledged {result.succeeded} puts but applied fewer")
    if call == "get" and result.bytes < result.succeeded * len(VALUE):
        raise BenchError(f"{url} sent {result.succeeded} responses too small for the value")
    return result


def parse(output: str, times_us: Sequence[int]) -> Run | None:
    """Parse h2load's output and per-request latencies. Return None if no request completed."""
    counts, duration, data = (pattern.search(output) for pattern in (_COUNTS, _TOOK, _DATA))
    if counts is None or duration is None or data is None or not times_us:
        return None
    times = sorted(times_us)
    done, succeeded = int(counts[1]), int(counts[2])
    return Run(
        requests=done,
        duration_us=round(float(duration[1]) * (1e6 if duration[2] == "s" else 1e3)),
        p50_us=times[len(times) // 2],
        p99_us=times[len(times) * 99 // 100],
        rejected=done - succeeded,
        broken=0,
        bytes=int(data[1]),
    )


def _version(url: str) -> int:
    """Return the number of times that the key has been put."""
    with Client([url]) as client:
        kvs = client.get(KEY).kvs
    return kvs[0].version if kvs else 0

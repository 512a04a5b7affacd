"""A client that connects to the peer port gets an error that names the client port."""

import shutil
import subprocess

import grpc
import pytest

from kvstore import connect
from kvstore.errors import Code, KvError
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore


@pytest.fixture
def url(shared_cluster: Cluster) -> str:
    return shared_cluster.peer_urls[1]


@pytest.fixture
def message(shared_cluster: Cluster) -> str:
    return (
        "this is a peer port, which only cluster members use; connect to the client port at "
        + shared_cluster.urls[1]
    )


@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
@pytest.mark.parametrize(
    ("option", "status"),
    [("--http1.1", 404), ("-dx", 405), ("--http2", 426), ("--http2-prior-knowledge", 404)],
)
def test_curl(url: str, message: str, option: str, status: int) -> None:
    command = ["curl", "-sS", "--noproxy", "*", "-w", "%{http_code}", option, f"{url}/health"]
    output = subprocess.check_output(command, text=True)
    assert message in output
    assert output.endswith(f"\n{status}")


@pytest.mark.parametrize("line", ["get a", "put a b", "watch a", "member list"])
def test_command_line(url: str, message: str, line: str) -> None:
    result = kvstore("--endpoints", url, *line.split())
    assert (result.returncode, result.stderr.decode()) == (1, f"error: {message}\n")


@pytest.mark.parametrize("size", [1, 1_000_000])
def test_python_client(url: str, message: str, size: int) -> None:
    with connect(url) as db, pytest.raises(KvError) as raised:
        db.put("a", "x" * size)
    assert (raised.value.code, raised.value.message) == (Code.FAILED_PRECONDITION, message)


def test_grpc_client(url: str, message: str) -> None:
    with grpc.insecure_channel(url.removeprefix("http://")) as channel:
        for _ in range(2):
            with pytest.raises(grpc.RpcError) as raised:
                channel.unary_unary("/etcdserverpb.KV/Range")(b"", timeout=30)
            assert raised.value.code() == grpc.StatusCode.FAILED_PRECONDITION
            assert raised.value.details() == message

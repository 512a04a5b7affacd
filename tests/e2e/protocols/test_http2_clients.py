"""Tests for clients and proxies that negotiate HTTP/2 with a TLS member."""

import base64
import contextlib
import json
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.limits import ApiLimits
from kvstore.types import PutRequest, WatchCreateRequest, WatchRequest, WatchResponse
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.processes import Program, wait_for
from tests.kvstore.member.api.grpc.oracle import class_of
from tests.support.certificates import Authority

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")

SECONDS = 30.0
HAPROXY = """
defaults
    mode http
    timeout connect 30s
    timeout client 30s
    timeout server 30s
    http-reuse always
listen store
    bind {listen}
    server member {member} ssl ca-file {ca} alpn h2,http/1.1
"""


class TlsNode:
    """A node with TLS on its client and metrics ports."""

    def __init__(self, directory: Path) -> None:
        self.authority = Authority(directory)
        cert, key = self.authority.pair("server")
        self.metrics_url = f"https://{HOST}:{free_ports(1)[0]}"
        flags = (
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--listen-metrics-urls={self.metrics_url}",
        )
        self.cluster = Cluster(directory, size=1, flags=flags, tls=self.authority.client("client"))
        self.member = self.cluster.members[0]
        self.url = self.member.client_url

    def curl(self, *arguments: str, body: bytes | None = None) -> tuple[str, bytes]:
        """Run curl, and return the HTTP version with the status, and the response body."""
        command = ["curl", "-sS", "--cacert", self.authority.file, *arguments]
        command += ["-w", "\n%{http_version} %{http_code}"]
        done = subprocess.run(command, input=body, capture_output=True, timeout=SECONDS, check=True)
        output, _, status = done.stdout.rpartition(b"\n")
        return status.decode(), output


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsNode]:
    node = TlsNode(tmp_path_factory.mktemp("http2"))
    with contextlib.closing(node.cluster):
        node.cluster.start()
        yield node
        assert "Traceback" not in node.member.output()


@pytest.mark.parametrize(
    "arguments",
    [
        ["/health"],
        ["/version"],
        ["/ui/"],
        ["/ui/", "--head", "-o", "/dev/null"],
        ["/unknown"],
        ["/v1/kv/missing"],
        ["/v3/kv/range", "-d", '{"key":"YQ=="}'],
        ["/v3/kv/range", "-d", "{"],
        ["/v3/kv/range", "-d", '{"key":"YQ=="}', "-H", "Expect: 100-continue"],
        ["/v3/kv/range", "-d", '{"key":"YQ=="}', "-H", "Grpc-Timeout: 0m"],
        ["/v3/kv/range", "-X", "OPTIONS"],
        ["/v3/maintenance/alarm", "-X", "POST"],
        ["/v3/lease/keepalive", "-d", '{"ID":1}'],
        ["/v3/lease/keepalive", "-d", '{"ID":1}{"ID":2}'],
    ],
    ids=" ".join,
)
def test_both_versions_get_the_same_response(node: TlsNode, arguments: list[str]) -> None:
    path, *options = arguments
    status, body = node.curl("--http1.1", node.url + path, *options)
    assert node.curl(node.url + path, *options) == (status.replace("1.1", "2"), body)


@pytest.mark.parametrize("upload", [["--data-binary", "@-", "-X", "PUT"], ["-T", "-"]], ids=str)
def test_bodies_larger_than_the_windows(node: TlsNode, upload: list[str]) -> None:
    value = bytes(range(256)) * (ApiLimits().max_request_bytes // 256 - 1)
    url = node.url + "/v1/kv/large"
    assert node.curl(url, *upload, body=value)[0] in ("2 200", "2 201")
    status, body = node.curl(url, *upload, body=value * 4)
    assert (status, json.loads(body)["message"]) == ("2 413", "etcdserver: request is too large")
    status, body = node.curl(node.url + "/v3/kv/range", "-d", '{"key":"bGFyZ2U="}')
    assert status == "2 200"
    assert base64.b64decode(json.loads(body)["kvs"][0]["value"]) == value


def test_metrics_port_serves_http2_without_the_api(node: TlsNode) -> None:
    assert node.curl(node.metrics_url + "/metrics")[0] == "2 200"
    assert node.curl(node.metrics_url + "/v3/kv/range", "-d", "{}")[0] == "2 404"
    channel = grpc.secure_channel(
        node.metrics_url.removeprefix("https://"),
        grpc.ssl_channel_credentials(Path(node.authority.file).read_bytes()),
    )
    with channel, pytest.raises(grpc.RpcError):
        channel.unary_unary("/etcdserverpb.KV/Put")(encode(PutRequest(b"k")), timeout=SECONDS)


def test_event_stream_is_delivered_and_ends_with_its_client(node: TlsNode, tmp_path: Path) -> None:
    url = node.url + "/v1/kv/events?watch"
    curl = Program("curl", ["curl", "-sSN", "--cacert", node.authority.file, url], tmp_path / "log")
    curl.start()
    try:
        curl.wait_output("changes follow")
        with node.member.client() as client:
            client.put(b"events", b"1")
        curl.wait_output("event: put")
    finally:
        curl.discard()
    streams = "etcd_debugging_mvcc_watch_stream_total"
    wait_for("the watch to end", lambda: node.member.metrics()[streams] == 0, SECONDS)


@pytest.mark.skipif(shutil.which("haproxy") is None, reason="haproxy is not installed")
def test_grpc_and_rest_pass_a_proxy_that_offers_both_versions(
    node: TlsNode, tmp_path: Path
) -> None:
    port = free_ports(1)[0]
    file = tmp_path / "haproxy.cfg"
    member = node.url.removeprefix("https://")
    file.write_text(HAPROXY.format(listen=f"{HOST}:{port}", member=member, ca=node.authority.file))
    proxy = Program("haproxy", ["haproxy", "-db", "-n", "100", "-f", str(file)], tmp_path / "log")

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    proxy.start()
    try:
        wait_for("haproxy to listen", listens, SECONDS)
        with grpc.insecure_channel(f"{HOST}:{port}") as channel:
            create = encode(WatchRequest(create_request=WatchCreateRequest(b"proxied")))
            watch = channel.stream_stream(
                "/etcdserverpb.Watch/Watch", None, class_of(WatchResponse).FromString
            )(iter([create]), timeout=SECONDS)
            assert next(watch).created
            put = channel.unary_unary("/etcdserverpb.KV/Put")
            put(encode(PutRequest(b"proxied", b"by gRPC")), timeout=SECONDS)
            url = f"http://{HOST}:{port}/v1/kv/proxied"
            assert node.curl(url, "-X", "PUT", "-d", "by REST")[0] == "1.1 200"
            values = [next(watch).events[0].kv.value for _ in range(2)]
        assert values == [b"by gRPC", b"by REST"]
    finally:
        proxy.discard()

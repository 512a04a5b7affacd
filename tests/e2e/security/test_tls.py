"""Tests for TLS on a real node: client authentication and reloading without a restart."""

import contextlib
import datetime
import http.client
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kvstore import connect
from kvstore.client import Client, Tls, UnreachableError
from kvstore.shared.http.tls.hostnames import common_name
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.processes import Member, wait_for
from tests.support.certificates import DAY, Authority
from tests.support.tools import needs

HANDSHAKES_OPEN = "kvstore_tls_handshakes_open"
HANDSHAKES_FAILED = "kvstore_tls_handshakes_failed_total"
CONNECTIONS_OPEN = "kvstore_http_connections_open"
SECONDS = 15.0
UNREACHABLE = 4


class MutualTlsNode:
    """A node that requires client certificates, and its CA. Shared by this module's tests."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority = Authority(directory)
        self.server = self.authority.pair("server", "first")
        self.tls = self.authority.client("client")
        self.revocable = self.authority.client("revocable")
        flags = (
            f"--cert-file={self.server[0]}",
            f"--key-file={self.server[1]}",
            f"--trusted-ca-file={self.authority.file}",
            f"--client-crl-file={self.authority.revoke()}",
            "--client-cert-auth",
        )
        self.cluster = Cluster(directory / "data", size=1, flags=flags, tls=self.tls)

    @property
    def member(self) -> Member:
        """The node."""
        return self.cluster.members[0]

    def curl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run curl with the CA trusted."""
        return subprocess.run(
            ["curl", "-sS", "--cacert", self.authority.file, *arguments],
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )

    def accepts(self, tls: Tls) -> bool:
        """Return whether a client with these TLS settings is served."""
        try:
            with Client([self.member.client_url], 5.0, tls=tls) as client:
                client.get(b"k")
        except UnreachableError:
            return False
        return True


@pytest.fixture(scope="module")
def strict_of_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MutualTlsNode]:
    strict = MutualTlsNode(tmp_path_factory.mktemp("tls"))
    try:
        strict.cluster.start()
        yield strict
        # No client error may be logged as a server error.
        log = strict.member.log(10_000)
        assert "Traceback" not in log, log
        metrics = strict.member.metrics()
        assert metrics["kvstore_http_internal_errors_total"] == 0
        # Closed connections are no longer counted, however they ended.
        assert metrics[CONNECTIONS_OPEN] == 1
    finally:
        strict.cluster.close()


@pytest.fixture
def strict(strict_of_module: MutualTlsNode) -> MutualTlsNode:
    return strict_of_module


@needs("curl")
def test_curl_with_certificate_is_served_over_both_versions(strict: MutualTlsNode) -> None:
    url = f"{strict.member.client_url}/v1/kv/curl"
    own = ("--cert", strict.tls.cert_file, "--key", strict.tls.key_file)
    assert strict.curl(*own, "-X", "PUT", "-d", "hello", url).returncode == 0
    for options, version in (((), "2"), (("--http1.1",), "1.1")):
        response = strict.curl(*own, *options, "--write-out", " %{http_version}", url)
        assert response.stdout == f"hello {version}", response.stderr


def test_cli_accepts_etcdctl_tls_options(strict: MutualTlsNode) -> None:
    tls = strict.tls
    url = strict.member.client_url.removeprefix("https://")
    own = (f"--cacert={tls.ca_file}", f"--cert={tls.cert_file}", f"--key={tls.key_file}")
    assert kvstore("put", "cli", "v", f"--endpoints={url}", *own).returncode == 0
    environ = {
        "KVSTORE_ENDPOINTS": url,
        "KVSTORE_CACERT": tls.ca_file,
        "KVSTORE_CERT": tls.cert_file,
        "KVSTORE_KEY": tls.key_file,
    }
    assert kvstore("get", "cli", "--print-value-only", environ=environ).stdout == b"v\n"

    blind = environ | {"KVSTORE_CACERT": ""}
    rejected = kvstore("get", "cli", environ=blind)
    assert rejected.returncode == UNREACHABLE
    assert b"server certificate is not trusted" in rejected.stderr
    blindly = kvstore("get", "cli", "--insecure-skip-tls-verify", environ=blind)
    assert blindly.stdout == b"cli\nv\n"


def test_tls_watch_receives_change_and_is_closed_by_another_thread(strict: MutualTlsNode) -> None:
    received: list[bytes] = []
    with strict.cluster.client() as client:
        watch = client.watch(b"watched")

        def listen() -> None:
            events = (event for response in watch for event in response.events)
            received.extend(event.kv.value for event in events if event.kv is not None)

        thread = threading.Thread(target=listen)
        thread.start()
        client.put(b"watched", b"1")
        wait_for("the event", lambda: received == [b"1"], SECONDS)
        watch.close()
        thread.join(SECONDS)
        assert not thread.is_alive()


def test_threads_share_one_tls_connection_for_watches(strict: MutualTlsNode) -> None:
    value = "x" * 100_000

    def follow(number: int) -> bool:
        """Read from the connection while other threads add watches to it."""
        with db.watch_key(f"shared/{number}") as changes:
            for _ in range(3):
                db.put(f"shared/{number}", value)
                change = next(changes)
                if change.item is None or change.item.text != value:
                    return False
        return True

    with connect(strict.member.client_url, tls=strict.tls) as db, ThreadPoolExecutor(8) as threads:
        assert all(threads.map(follow, range(8)))


def test_write_without_certificate_is_not_applied(strict: MutualTlsNode) -> None:
    url = strict.member.client_url
    anonymous = Tls(ca_file=strict.authority.file)
    # The rejection comes before the request is read, so the outcome is known.
    with Client([url], 5.0, tls=anonymous) as client, pytest.raises(UnreachableError) as caught:
        client.put(b"anonymous", b"v")
    assert "--cert" in caught.value.message
    with strict.cluster.client() as client:
        assert client.get(b"anonymous").kvs == []


def test_expired_and_untrusted_certificates_are_rejected(strict: MutualTlsNode) -> None:
    authority = strict.authority
    assert strict.accepts(strict.tls)
    yesterday = datetime.datetime.now(datetime.UTC) - DAY
    assert not strict.accepts(authority.client("expired", ends=yesterday))
    elsewhere = strict.directory / "elsewhere"
    elsewhere.mkdir()
    cert, key = Authority(elsewhere).pair("stranger")
    assert not strict.accepts(Tls(ca_file=authority.file, cert_file=cert, key_file=key))
    assert strict.member.metrics()[HANDSHAKES_FAILED] >= 2


def test_rejection_reason_reaches_client(strict: MutualTlsNode) -> None:
    host, port = "127.0.0.1", strict.member.node.client_port
    context = Tls(ca_file=strict.authority.file).context()
    # With TLS 1.2, the client knows by the end of the handshake whether it was accepted.
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with (
        socket.create_connection((host, port), 5) as plain,
        pytest.raises(ssl.SSLError, match="ALERT_HANDSHAKE_FAILURE"),
    ):
        context.wrap_socket(plain, server_hostname=host)


def test_revocation_takes_effect_without_restart(
    strict: MutualTlsNode,
) -> None:
    assert strict.accepts(strict.revocable)
    strict.authority.revoke(strict.revocable.cert_file)
    assert not strict.accepts(strict.revocable)
    assert strict.accepts(strict.tls)
    strict.authority.revoke()
    assert strict.accepts(strict.revocable)


def presented_name(strict: MutualTlsNode) -> str:
    """Return the Common Name of the certificate presented to new clients."""
    host, port = "127.0.0.1", strict.member.node.client_port
    with (
        socket.create_connection((host, port), 5) as plain,
        strict.tls.context().wrap_socket(plain, server_hostname=host) as wrapped,
    ):
        certificate = wrapped.getpeercert()
    assert certificate is not None
    return str(common_name(certificate))


def test_valid_certificate_is_reloaded_and_broken_one_is_not(
    strict: MutualTlsNode,
) -> None:
    before = presented_name(strict)
    with strict.cluster.client() as client:
        client.put(b"open", b"1")
        strict.authority.pair("server", "second")
        assert before == "first"
        assert presented_name(strict) == "second"
        key = Path(strict.server[1])
        right = key.read_bytes()
        key.write_bytes(b"half of it")
        assert presented_name(strict) == "second"
        key.write_bytes(right)
        assert presented_name(strict) == "second"
        strict.authority.pair("server", "first")
        assert presented_name(strict) == "first"
        # Existing connections stay open.
        client.put(b"open", b"2")
    assert f"keeping the previous version of {strict.server[0]}: --key-file" in strict.member.log(
        10_000
    )


def test_plain_http_gets_https_hint_and_is_counted(strict: MutualTlsNode) -> None:
    failed = strict.member.metrics()[HANDSHAKES_FAILED]
    connection = http.client.HTTPConnection("127.0.0.1", strict.member.node.client_port, timeout=5)
    connection.request("GET", "/health")
    response = connection.getresponse()
    assert (response.status, b"https://" in response.read()) == (400, True)
    connection.close()
    wait_for("the count", lambda: strict.member.metrics()[HANDSHAKES_FAILED] == failed + 1, SECONDS)


def test_client_that_left_the_accept_queue_gets_no_handshake(strict: MutualTlsNode) -> None:
    hello = ssl.MemoryBIO()
    client = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="node")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    with socket.socket() as plain:
        plain.settimeout(SECONDS)
        strict.member.pause()
        try:
            plain.connect(("127.0.0.1", strict.member.node.client_port))
            plain.sendall(hello.read())
            plain.shutdown(socket.SHUT_WR)
        finally:
            strict.member.resume()
        with pytest.raises(ConnectionResetError):
            plain.recv(1)
    assert strict.accepts(strict.tls)


def test_unfinished_handshake_counts_as_connection(strict: MutualTlsNode) -> None:
    wait_for("earlier handshakes", lambda: strict.member.metrics()[HANDSHAKES_OPEN] == 0, SECONDS)
    with contextlib.ExitStack() as stack:
        address = ("127.0.0.1", strict.member.node.client_port)
        for _ in range(20):
            stack.enter_context(socket.create_connection(address, 5))
        # A scrape may still count its own handshake.
        wait_for("20 handshakes", lambda: strict.member.metrics()[HANDSHAKES_OPEN] == 20, SECONDS)
        assert strict.member.metrics()[CONNECTIONS_OPEN] >= 20
    wait_for("no handshake", lambda: strict.member.metrics()[HANDSHAKES_OPEN] == 0, SECONDS)


def test_auto_tls_certificate_is_created_kept_and_served_alongside_http(tmp_path: Path) -> None:
    (plain,) = free_ports(1)
    kept = tmp_path / "cluster1" / "node1" / "fixtures" / "client" / "cert.pem"
    # The client trusts the certificate that the server will generate.
    cluster = Cluster(
        tmp_path / "cluster1",
        size=1,
        flags=("--auto-tls", "--tls-min-version=TLS1.3"),
        tls=Tls(skip_verification=True),
    )
    try:
        url = cluster.urls[0]
        cluster.members[0]._arguments.append(f"--listen-client-urls={url},http://127.0.0.1:{plain}")
        cluster.start()
        with Client([url], 5.0, tls=Tls(ca_file=str(kept))) as client:
            client.put(b"k", b"v")
        with Client([f"http://127.0.0.1:{plain}"], 5.0) as client:
            assert client.get(b"k").kvs[0].value == b"v"
        assert (kept.with_name("key.pem").stat().st_mode & 0o777) == 0o600
    finally:
        cluster.close()

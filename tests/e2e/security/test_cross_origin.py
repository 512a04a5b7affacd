"""Requests from other sites that carry the credentials stored in a browser, on real nodes."""

import json
import ssl
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest

from kvstore.cli.serve import cluster_nodes
from kvstore.cli.serve.processes import stop_all
from kvstore.client import Client
from tests.e2e.cluster import free_ports
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import wait_for
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e

LISTED, OTHER = "http://app.test", "http://other.test"
FLAGS = [f"--cors=*,{LISTED}", "--bcrypt-cost=4"]
BASIC = {"Authorization": "Basic " + b64encode(b"root:root-secret").decode()}
BROWSER = {"User-Agent": "Mozilla/5.0"}
SOCKET = {
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": b64encode(bytes(16)).decode(),
}
TXN = ("POST", "/v1/txn", '{"then":[{"put":"a/b","value":"1"}]}')
PUT = ("POST", "/v3/kv/put", '{"key":"YS9i","value":"MQ=="}')
UPGRADE = ("GET", "/v3/kv/put", "")
PREFLIGHT = ("OPTIONS", "/v3/kv/put", "")


def send(
    url: str,
    request: tuple[str, str, str],
    headers: dict[str, str],
    tls: ssl.SSLContext | None = None,
) -> tuple[int, str]:
    address = url.partition("//")[2]
    connection = HTTPSConnection(address, context=tls) if tls else HTTPConnection(address)
    connection.timeout = 20
    with closing(connection):
        connection.request(*request, headers)
        with connection.getresponse() as response:
            return response.status, response.read().decode()


def log_in(url: str, tls: ssl.SSLContext | None = None) -> str:
    login = ("POST", "/v3/auth/authenticate", '{"name":"root","password":"root-secret"}')
    return str(json.loads(send(url, login, {}, tls)[1])["token"])


def test_password_and_cookie_write_only_from_trusted_origins(new_cluster: ClusterMaker) -> None:
    cluster = new_cluster(size=1, flags=FLAGS)
    (url,) = cluster.urls
    with cluster.client() as client:
        add_users(client)
    for page in (
        {"Origin": OTHER},
        {"Origin": "null"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": url, "Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ):
        for request in (TXN, PUT, ("PUT", "/v1/kv/a/b", "1"), ("DELETE", "/v1/kv/a/b", "")):
            status, body = send(url, request, BASIC | page)
            assert (status, "--cors" in body) == (403, True), (page, request)
    assert send(url, ("GET", "/v1/kv/a/b", ""), BASIC | {"Origin": OTHER})[0] == 404
    for page in ({}, {"Origin": url}, {"Origin": LISTED, "Sec-Fetch-Site": "cross-site"}):
        assert send(url, TXN, BASIC | page)[0] == 200

    token = log_in(url)
    for request in (TXN, PUT):
        assert send(url, request, {"Authorization": f"Bearer {token}", "Origin": OTHER})[0] == 200
    for credential, origin, expected in (
        ({"Cookie": f"token={token}"}, OTHER, 403),
        ({"Cookie": f"token={token}", "Sec-WebSocket-Protocol": "Bearer, x"}, OTHER, 403),
        ({"Cookie": f"token={token}"}, LISTED, 101),
        ({"Cookie": f"token={token}"}, url, 101),
        ({"Sec-WebSocket-Protocol": f"Bearer, {token}"}, OTHER, 101),
    ):
        assert send(url, UPGRADE, SOCKET | credential | {"Origin": origin})[0] == expected


def test_certificate_writes_only_from_trusted_origins(
    new_cluster: ClusterMaker, authority: Authority
) -> None:
    cert, key = authority.pair("server")
    flags = [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"]
    cluster = new_cluster(
        size=1, flags=[*FLAGS, *flags, "--client-cert-auth"], tls=authority.client("client")
    )
    (url,) = cluster.urls
    tls = ssl.create_default_context(cafile=authority.file)
    tls.load_cert_chain(*authority.pair("browser"))
    requests = [(TXN, {}, 200), (PUT, {}, 200), (PREFLIGHT, {}, 200), (UPGRADE, SOCKET, 101)]
    for request, headers, success in requests:
        status, body = send(url, request, headers | {"Origin": OTHER}, tls)
        assert (status, "client certificate" in body) == (403, True), request
        for page in ({}, {"Origin": url}, {"Origin": LISTED}):
            assert send(url, request, headers | page, tls)[0] == success

    with cluster.client() as client:
        add_users(client)
    token = {"Authorization": f"Bearer {log_in(url, tls)}"}
    for request, headers, success in requests:
        credential = {} if request is PREFLIGHT else token
        assert send(url, request, headers | credential | {"Origin": OTHER}, tls)[0] == success
    assert send(url, ("OPTIONS", "/etcdserverpb.KV/Put", ""), {"Origin": OTHER}, tls)[0] == 403


def test_member_rejects_other_sites_until_it_has_authentication(tmp_path: Path) -> None:
    client_port, peer_port = free_ports(2)
    [node] = cluster_nodes.plan(tmp_path, [client_port], [peer_port])
    url, processes = node.client_url, cluster_nodes.start([node], ["--bcrypt-cost=4"])
    try:
        wait_for("a leader", lambda: cluster_nodes.ask(node).leads or None, 60)
        with Client([url], timeout=60) as client:
            client.put("a/b", "0")
            for request in (TXN, PUT, PREFLIGHT, UPGRADE, ("GET", "/v1/kv/a/b", "")):
                headers = SOCKET if request is UPGRADE else {}
                status, body = send(url, request, headers | {"Origin": OTHER})
                assert status == 403
                assert "--cors" in body
                assert send(url, request, headers | {"Origin": "http://localhost:1"})[0] in (
                    101,
                    200,
                )
            rebound = {"Host": f"other.test:{client_port}"}
            read = ("GET", "/v1/kv/a/b", "")
            assert send(url, read, rebound | BROWSER)[0] == 403
            assert send(url, TXN, rebound | {"Origin": f"{OTHER}:{client_port}"})[0] == 403
            assert send(url, read, rebound) == send(url, read, BROWSER) == (200, "1")
            link = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}
            assert send(url, ("GET", "/ui/", ""), link)[0] == 200
            add_users(client)
        assert send(url, TXN, {"Origin": OTHER, "Authorization": f"Bearer {log_in(url)}"})[0] == 200
        assert send(url, read, rebound | BROWSER | BASIC) == (200, "1")
    finally:
        stop_all(processes)

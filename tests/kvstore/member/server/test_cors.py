"""Origin checks for WebSockets and for clusters without authentication."""

import socket

import pytest
from multidict import CIMultiDict

from kvstore.member.config.sources import load
from kvstore.member.server.cors import AccessRules
from kvstore.shared.http.origins import LOCAL_PAGES_ONLY
from kvstore.shared.http.peer import Peer


@pytest.mark.parametrize(
    ("origin", "host", "may"),
    [
        (None, "db:2379", True),
        ("http://a.example", "db:2379", True),
        ("http://A.example.evil", "db:2379", False),
        ("https://a.example", "db:2379", False),
        ("null", "db:2379", False),
        ("http://db:2379", "DB:2379", True),
        ("http://db", "db:80", True),
        ("https://db:443", "db", True),
        ("http://db:2380", "db:2379", False),
        ("http://[::1]:2379", "[::1]:2379", True),
        ("http://[::1", "[::1", False),
        ("http://", "", False),
    ],
)
def test_listed_and_same_origin_pages_are_allowed(origin, host, may):
    headers = CIMultiDict({"Host": host} | ({} if origin is None else {"Origin": origin}))
    rejection = AccessRules(origins="http://a.example").check_websocket_origin(headers)
    assert (rejection is None) is may
    if rejection is not None:
        assert (rejection.status, b"--cors" in rejection.body) == (403, True)
    assert AccessRules(hosts="db").check_websocket_origin(headers) is None


SITE = "https://news.example"
CROSS = {"Sec-Fetch-Site": "cross-site"}
LINK = CROSS | {"Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"}


@pytest.mark.parametrize(
    ("method", "fields", "rejected"),
    [
        ("POST", {"Origin": SITE}, SITE),
        ("GET", CROSS | {"Origin": SITE}, SITE),
        ("GET", CROSS | {"Referer": f"{SITE}/page"}, SITE),
        ("GET", CROSS, "null"),
        ("GET", LINK | {"Sec-Fetch-Dest": "iframe"}, "null"),
        ("POST", LINK | {"Origin": SITE}, SITE),
        ("POST", {"Origin": "null", "Referer": "http://localhost/"}, "null"),
        ("POST", {"Origin": "http://localhost.example"}, "http://localhost.example"),
        ("POST", {"Origin": "http://[::1"}, "http://[::1"),
        ("POST", {}, None),
        ("GET", LINK, None),
        ("POST", CROSS | {"Origin": "http://localhost:3000"}, None),
        ("POST", CROSS | {"Origin": "http://app.localhost"}, None),
        ("POST", CROSS | {"Origin": "http://[::1]:3000"}, None),
        ("GET", CROSS | {"Referer": "http://localhost:3000/"}, None),
        ("GET", {"Sec-Fetch-Site": "same-site"}, None),
        # The console behind port forwards that keep and replace the host.
        ("POST", {"Origin": "http://box:8000", "Host": "box:8000"}, None),
        ("POST", {"Origin": "https://box.example", "Sec-Fetch-Site": "same-origin"}, None),
    ],
)
def test_open_cluster_rejects_only_other_sites(
    method: str, fields: dict[str, str], rejected: str | None
) -> None:
    headers = CIMultiDict({"Host": "127.0.0.1:2379"} | fields)
    assert AccessRules(origins="").rejected_site(method, headers) == rejected
    assert AccessRules().rejected_site(method, headers) is None


@pytest.mark.parametrize(
    ("cors", "rejected"), [("", SITE), ("http://a.example", SITE), (SITE, None), ("*", None)]
)
def test_cors_admits_sites_to_an_open_cluster(cors: str, rejected: str | None) -> None:
    config, warnings = load({}, {LOCAL_PAGES_ONLY: "1", "ETCD_CORS": cors}, lambda _: b"")
    rules = AccessRules(origins=config.cors)
    assert rules.rejected_site("POST", CIMultiDict(Origin=SITE)) == rejected
    assert warnings == []


BROWSER = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"}
REBOUND = CIMultiDict(BROWSER | {"Host": "news.example:2379"})
LOCAL = Peer(b"127.0.0.1")


@pytest.mark.parametrize(
    ("host", "fields", "is_rejected"),
    [
        ("news.example", BROWSER, True),
        ("news.example", {"Origin": "http://news.example"}, True),
        ("news.example", {"Origin": "http://news.example", "Sec-Fetch-Site": "same-origin"}, True),
        ("news.example", BROWSER | {"X-Forwarded-Host": "localhost"}, True),
        ("localhost.example", BROWSER, True),
        ("news.example", {"User-Agent": "curl/8.5.0"}, False),
        ("news.example", {"User-Agent": "Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1"}, False),
        ("localhost:8000", BROWSER, False),
        ("kv.localhost", BROWSER, False),
        ("[::1]:2379", BROWSER, False),
        ("10.0.0.5:2379", BROWSER, False),
        pytest.param(socket.gethostname(), BROWSER, False, id="machine"),
        ("Node1:8000", BROWSER, False),
        ("box:8000", {"Origin": "http://box:8000"}, False),
        # A tunnel that ends TLS and keeps the host.
        ("box.example", BROWSER | {"Sec-Fetch-Site": "none"}, False),
        ("box.example", {"Origin": "https://box.example", "Sec-Fetch-Site": "same-origin"}, False),
    ],
)
def test_browser_needs_a_known_host_name(
    host: str, fields: dict[str, str], is_rejected: bool
) -> None:
    rules = AccessRules("", "http://box:8000", own_urls=["http://node1:2379"])
    rejected = rules.rejected_host(CIMultiDict({"Host": host} | fields), LOCAL)
    assert rejected == (host if is_rejected else None)


@pytest.mark.parametrize(
    ("peer", "is_published", "rejected"),
    [
        (Peer(b"::1"), False, "news.example"),
        (Peer(b"::ffff:127.0.0.1"), False, "news.example"),
        (Peer(b"172.18.0.1"), True, "news.example"),
        (Peer(b"172.18.0.1"), False, None),
        (Peer(b""), False, None),
        (Peer(b"127.0.0.1", is_tls=True), True, None),
    ],
)
def test_host_name_is_checked_only_on_plain_loopback(
    peer: Peer, is_published: bool, rejected: str | None
) -> None:
    assert AccessRules("", "", is_published=is_published).rejected_host(REBOUND, peer) == rejected


@pytest.mark.parametrize(("hosts", "origins"), [("*", ""), ("news.example", ""), ("", "*")])
def test_explicit_setting_admits_a_host_name(hosts: str, origins: str) -> None:
    assert AccessRules(hosts, origins).rejected_host(REBOUND, LOCAL) is None

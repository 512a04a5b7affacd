"""The console's HTTP endpoints on real nodes: sessions, CSRF, TLS and proxies."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from kvstore.member.console.accounts import NAMES_MAX
from kvstore.member.console.paths import FILE_BYTES_MAX
from tests.e2e.browser import Browser
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.nginx import NEEDS_NGINX, Proxy
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[3]
PUT = '{"key":"YS9i","value":"MQ=="}'
"""Writes a/b."""
GET = '{"key":"YS9i"}'
PATHS = ("/v3/kv/put", "/v3/kv/put?")
"""An empty query string must not change the result."""


@pytest.fixture
def urls(auth_cluster: Cluster) -> list[str]:
    """Return the URLs of three nodes on one host, with authentication enabled."""
    return auth_cluster.urls


def test_nodes_on_one_host_have_separate_sessions(urls: list[str]) -> None:
    browser = Browser()
    for url, name in zip(urls, ("ann", "root", "ann"), strict=True):
        session = browser.log_in(url, name, f"{name}-secret")
        assert (session.status, session.json["user"]) == (200, name)
        assert session.headers["Set-Cookie"].endswith("; Path=/; HttpOnly; SameSite=Strict")
    assert len(browser.cookies) == 3
    first, second, third = urls
    assert [browser.send(url, "/ui/session").json["user"] for url in urls] == ["ann", "root", "ann"]
    assert browser.send(first, "/v1/kv/z").status == 403
    assert browser.send(second, "/v1/kv/z").status == 404
    assert browser.send(first, "/ui/session", "DELETE").status == 204
    assert browser.send(first, "/ui/session").json["user"] is None
    assert browser.send(third, "/ui/session").json["user"] == "ann"


def test_cookie_authenticates_only_same_origin_requests(
    urls: list[str],
) -> None:
    url, browser = urls[0], Browser()
    browser.log_in(url, "ann", "ann-secret")
    for path in PATHS:
        assert browser.send(url, path, "POST", PUT).status == 200
        for page in (urls[1], "http://evil.example", "null", ""):
            rejected = browser.send(url, path, "POST", PUT, page=page)
            assert rejected.status == 403
            assert "the console's cookie" in rejected.json["message"]
    for page in (urls[1], ""):
        assert browser.send(url, "/v1/kv/a/b", "PUT", "2", page=page).status == 403
        assert browser.send(url, "/v1/kv/a/b", "DELETE", page=page).status == 403
        assert browser.send(url, "/v3/kv/range", "POST", GET, page=page).status == 403
    assert browser.send(url, "/v1/kv/a/b", "PUT", "2").status == 200
    read = browser.send(url, "/v1/kv/a/b")
    assert (read.status, read.body) == (200, b"2")
    assert read.headers["Cache-Control"] == "no-store"
    assert "Access-Control-Allow-Origin" not in read.headers
    assert browser.send(url, "/v1/kv/a/b", page=urls[1]).status == 403
    assert browser.send(url, "/v1/kv/a/b", Sec_Fetch_Site="same-site").status == 403


def test_session_is_valid_on_every_node_behind_a_proxy(urls: list[str]) -> None:
    browser, page = Browser(), "https://kv.example"
    proxied = {"page": page, "Host": "kv.example"}
    assert browser.log_in(urls[0], "ann", "ann-secret", **proxied).status == 200
    (kept,) = browser.cookies
    assert kept.name == "__Host-kvstore-session"
    for url in urls:
        # The proxy forwards the cookie that the browser received over HTTPS.
        cookie = f"{kept.name}={kept.value}"
        for path in PATHS:
            assert browser.send(url, path, "POST", PUT, **proxied, Cookie=cookie).status == 200
        assert browser.send(url, "/v1/kv/a/b", Host="kv.example", Cookie=cookie).status == 200


def test_expired_session_gets_401_without_a_password_prompt(urls: list[str]) -> None:
    url, browser = urls[0], Browser()
    page = {"X_Kvstore_Console": "1"}
    assert browser.log_in(url, "ann", "wrong").status == 401
    assert not browser.cookies
    browser.log_in(url, "ann", "ann-secret")
    (cookie,) = browser.cookies
    browser.send(url, "/ui/session", "DELETE")
    for is_kept in (False, True):
        if is_kept:
            browser.cookies.set_cookie(cookie)
        assert len(browser.cookies) == is_kept
        for path in PATHS:
            rejected = browser.send(url, path, "POST", PUT, **page)
            assert (rejected.status, rejected.headers["WWW-Authenticate"]) == (401, None)
        rejected = browser.send(url, "/v1/kv/a/b", **page)
        assert (rejected.status, rejected.headers["WWW-Authenticate"]) == (401, None)


@pytest.mark.parametrize(
    "options",
    [["--http1.1"], ["--http1.1", "-H", "Upgrade: other"], ["--http2-prior-knowledge"]],
    ids=["fast path", "general path", "HTTP/2"],
)
@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_each_challenge_has_its_own_header_line(urls: list[str], options: list[str]) -> None:
    command = ["curl", "-si", "--noproxy", "*", *options, f"{urls[0]}/v1/kv/a"]
    output = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
    challenges = re.findall(r"(?im)^www-authenticate: (.*)$", output)
    assert challenges == ['Basic realm="kvstore"', "Bearer"]


def test_websocket_accepts_the_cookie_only_from_the_same_origin(urls: list[str]) -> None:
    url, browser = urls[0], Browser()
    browser.log_in(url, "ann", "ann-secret")

    async def connect(page: str) -> int:
        """Return the status of a rejected handshake, or the revision of a read."""
        async with aiohttp.ClientSession() as session:
            jar = "; ".join(f"{cookie.name}={cookie.value}" for cookie in browser.cookies)
            headers = {"Origin": page, "Cookie": jar}
            try:
                async with session.ws_connect(f"{url}/v3/kv/range", headers=headers) as socket:
                    await socket.send_str(GET)
                    response = json.loads(await socket.receive_str(timeout=10.0))
                    return int(response["header"]["revision"])
            except aiohttp.WSServerHandshakeError as error:
                return error.status

    assert asyncio.run(connect(urls[1])) == 403
    assert asyncio.run(connect("http://evil.example")) == 403
    assert asyncio.run(connect(url)) >= 1


def test_every_node_serves_the_page_with_security_headers(urls: list[str]) -> None:
    browser = Browser()
    moved = browser.send(urls[0], "/ui")
    assert (moved.status, moved.headers["Location"]) == (302, "/ui/")
    for url in urls:
        page = browser.send(url, "/ui/")
        assert (page.status, page.headers["Content-Type"]) == (200, "text/html; charset=utf-8")
        assert "frame-ancestors 'none'" in page.headers["Content-Security-Policy"]
        head = browser.send(url, "/ui/", "HEAD")
        assert (head.headers["Content-Length"], head.body) == (str(len(page.body)), b"")
        known = browser.send(url, "/ui/", If_None_Match=page.headers["ETag"])
        assert (known.status, known.body) == (304, b"")
    for path in ("/ui/../run.py", "/ui/%2e%2e/session.py", "/ui/..%2fsession.py", "/ui/none.js"):
        assert browser.send(urls[0], path).status == 404
    assert browser.send(urls[0], "/ui/", "POST", "x").status == 405
    assert browser.send(urls[0], "/ui/session", "PUT", "x").status == 405


def test_only_a_browser_at_the_root_is_sent_to_the_console(urls: list[str]) -> None:
    moved = Browser().send(urls[0], "/", Accept="text/html,application/xhtml+xml,*/*;q=0.8")
    assert (moved.status, moved.headers["Location"]) == (302, "/ui/")
    assert Browser().send(urls[0], "/", Accept="*/*").status == 404
    assert Browser().send(urls[0], "/other", Accept="text/html").status == 404


def test_file_conversion_requires_a_same_origin_login_and_a_bounded_body(urls: list[str]) -> None:
    url, browser = urls[0], Browser()
    parse, document = "/ui/convert/parse", "prefix: a/\nkeys: {b: 1}"
    assert browser.send(url, parse, "POST", document).status == 401
    assert browser.send(url, parse, "POST", document, page=urls[1]).status == 403
    browser.log_in(url, "ann", "ann-secret")
    parsed = browser.send(url, parse, "POST", document)
    assert parsed.json == {"prefix": "YS8=", "keys": [["Yg==", "MQ=="]], "exact": False}
    assert "Access-Control-Allow-Origin" not in parsed.headers
    # A file may be larger than any single write.
    assert browser.send(url, parse, "POST", "#\n" * 2_000_000 + document).json == parsed.json
    for path in (parse, "/ui/convert/render"):
        for page in (urls[1], ""):
            assert browser.send(url, path, "POST", document, page=page).status == 403
        too_large = browser.send(url, path, "POST", "x", Content_Length=str(FILE_BYTES_MAX + 1))
        assert (too_large.status, "too large" in too_large.json["message"]) == (413, True)


def test_accounts_are_read_with_the_callers_permissions_up_to_a_limit(urls: list[str]) -> None:
    browser = Browser()

    def read(url: str, **names: list[str]) -> Any:
        return browser.send(url, "/ui/accounts", "POST", json.dumps(names))

    assert read(urls[0], users=["ann"]).status == 401
    browser.log_in(urls[0], "ann", "ann-secret")
    assert read(urls[0], users=["ann", "root"]).status == 403
    for url in urls:
        browser.log_in(url, "root", "root-secret")
        full = read(url, users=["root"] * NAMES_MAX, roles=["deleted"] * NAMES_MAX).json
        assert [user["roles"] for user in full["users"]] == [["root"]] * NAMES_MAX
        assert full["roles"] == [{}] * NAMES_MAX
    assert read(urls[0], roles=["ann"] * (NAMES_MAX + 1)).status == 400


def test_read_only_console_rejects_writes_but_other_clients_can_write(
    new_cluster: ClusterMaker,
) -> None:
    flags = ["--ui-read-only", "--ui-label=production", "--ui-color=#b00020", "--bcrypt-cost=4"]
    cluster = new_cluster(size=1, flags=flags)
    (url,) = cluster.urls
    browser = Browser()
    session = browser.send(url, "/ui/session").json
    assert (session["read_only"], session["label"], session["color"]) == (
        True,
        "production",
        "#b00020",
    )
    writes = [
        *((path, "POST", PUT) for path in PATHS),
        ("/v1/kv/a/b", "PUT", "2"),
        ("/v1/kv/a/b?ttl=30", "PUT", "2"),
        ("/v1/kv/a/b", "DELETE", ""),
        ("/v1/txn", "POST", '{"then":[{"put":"a/b","value":"2"}]}'),
        ("/ui/change", "POST", '{"batch":{"success":[{"request_put":{"key":"YS9i"}}]}}'),
        ("/v3/lease/grant", "POST", '{"TTL":30}'),
        ("/v3/auth/role/add", "POST", '{"name":"r"}'),
    ]

    def write_all() -> None:
        for path, method, body in writes:
            for page, marks in ((None, {}), ("", {"X_Kvstore_Console": "1"})):
                rejected = browser.send(url, path, method, body, page=page, **marks)
                assert rejected.status == 403
                # A missing Origin is rejected before the read-only check.
                assert page == "" or b"--ui-read-only" in rejected.body
        assert browser.send(url, "/v3/kv/range", "POST", GET).status == 200
        assert browser.send(url, "/v1/txn", "POST", '{"then":[{"get":"a/b"}]}').status == 200

    write_all()
    with cluster.client() as client:
        client.put(b"a/b", b"1")
        add_users(client)
    browser.log_in(url, "root", "root-secret")
    write_all()
    assert browser.send(url, "/v1/kv/a/b").body == b"1"


def test_console_can_be_disabled(new_cluster: ClusterMaker) -> None:
    (url,) = new_cluster(size=1, flags=["--enable-ui=false"]).urls
    for path in ("/", "/ui", "/ui/", "/ui/session"):
        rejected = Browser().send(url, path, Accept="text/html")
        assert (rejected.status, "--enable-ui" in rejected.json["message"]) == (404, True)


def test_cookie_set_over_tls_is_valid_only_over_tls(
    new_cluster: ClusterMaker, authority: Authority
) -> None:
    cert, key = authority.pair("server")
    flags = [f"--cert-file={cert}", f"--key-file={key}", "--bcrypt-cost=4"]
    cluster = new_cluster(size=1, flags=flags, tls=authority.client("client"))
    (url,) = cluster.urls
    with cluster.client() as client:
        add_users(client)
    browser = Browser(authority.file)
    assert browser.log_in(url, "ann", "ann-secret").status == 200
    (cookie,) = browser.cookies
    assert (cookie.name.startswith("__Host-"), cookie.secure) == (True, True)
    for path in PATHS:
        assert browser.send(url, path, "POST", PUT).status == 200
        assert browser.send(url, path, "POST", PUT, page=url.replace("https", "http")).status != 200
    # curl -c sends no Origin.
    plain = Browser(authority.file)
    plain.log_in(url, "ann", "ann-secret", page="")
    assert plain.send(url, "/v1/kv/a/b").status == 200


@NEEDS_NGINX
def test_proxy_must_forward_the_host_header(
    urls: list[str], authority: Authority, tmp_path: Path
) -> None:
    passes_host = "proxy_set_header Host $http_host;"
    plain = Proxy(tmp_path / "plain", urls[0])
    open_one = Proxy(tmp_path / "open", urls[0], passes_host)
    ends_tls = Proxy(tmp_path / "tls", urls[0], passes_host, authority.pair("proxy"))
    try:
        for proxy in (plain, open_one, ends_tls):
            proxy.start()
        rejected = Browser().log_in(plain.url, "ann", "ann-secret")
        assert (rejected.status, "proxy_set_header" in rejected.json["detail"]) == (403, True)
        for proxy in (open_one, ends_tls):
            browser = Browser(authority.file)
            assert browser.log_in(proxy.url, "ann", "ann-secret").status == 200
            assert [cookie.secure for cookie in browser.cookies] == [proxy is ends_tls]
            for path in PATHS:
                assert browser.send(proxy.url, path, "POST", PUT).status == 200
                assert browser.send(proxy.url, path, "POST", PUT, page=urls[0]).status == 403
            assert browser.send(proxy.url, "/v1/kv/a/b").status == 200
        # Browsers send Sec-Fetch-Site only to HTTPS and loopback URLs.
        browser = Browser()
        own = {"Sec_Fetch_Site": "same-origin"}
        assert browser.log_in(plain.url, "ann", "ann-secret", **own).status == 200
        assert browser.send(plain.url, PATHS[0], "POST", PUT, **own).status == 200
    finally:
        for proxy in (plain, open_one, ends_tls):
            proxy.discard()


@pytest.mark.long
def test_wheel_contains_the_static_files(tmp_path: Path) -> None:
    """The wheel is built from a copy, to keep the source tree clean."""
    source = tmp_path / "source"
    parts = [str(ROOT / name) for name in ("pyproject.toml", "LICENSE", "raft", "wal", "kvstore")]
    source.mkdir()
    subprocess.run(["cp", "-r", *parts, str(source)], check=True)
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps"]
    command += ["--no-build-isolation", f"--wheel-dir={tmp_path}", str(source)]
    subprocess.run(command, check=True)
    (wheel,) = tmp_path.glob("*.whl")
    static = ROOT / "kvstore" / "member" / "console" / "static"
    expected = {str(path.relative_to(ROOT)) for path in static.rglob("*") if path.is_file()}
    assert expected - set(zipfile.ZipFile(wheel).namelist()) == set()
    assert any(name.endswith("/index.html") for name in expected)

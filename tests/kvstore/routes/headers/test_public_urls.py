"""An instance's URLs lead back to it through the gateway."""

from urllib.parse import urljoin

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.headers.client_ip import Origin
from kvstore.routes.headers.public_urls import PublicUrls
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead

ADDRESS = "10.0.0.7:9000"
SHOP = "service: web\npath: /shop/*\nrewrite: {path: /*}"
API = "service: web\npath: /api/*\nrewrite: {path: /app/api/*}"
USER = "service: web\npath: /users/{id}\nrewrite: {path: '/app/users/{id}'}"
TENANT = "service: web\npath: /{tenant}/*\nrewrite: {path: /*}"
AUTH = "service: auth\npath: /auth/*"


def mapping(target: str, *routes: str, proxy_prefix: str = "") -> PublicUrls:
    instances = {b"services/web/1": ServiceInstance("web", "1", ADDRESS)}
    parsed = {str(at): read_route(str(at), text.encode()) for at, text in enumerate(routes)}
    table = RoutingTable().with_instances(instances).with_routes(parsed)
    head = RequestHead(b"POST", target.encode(), ((b"host", b"www.test"),))
    decision = table.decide(head, 0.0)
    assert isinstance(decision, Decision)
    origin = Origin(b"", b"", is_tls=False, prefix=proxy_prefix.encode())
    return PublicUrls(table, head, decision, ADDRESS, origin)


def location(urls: PublicUrls, url: str, status: int = 302) -> str:
    head = urls.apply(f"HTTP/1.1 {status} X\r\nlocation: {url}\r\n".encode(), status)
    return head.decode().partition("location: ")[2].removesuffix("\r\n")


def cookie_paths(urls: PublicUrls, path: str) -> list[str]:
    head = urls.apply(f"HTTP/1.1 200 OK\r\nset-cookie: a=1; Path={path}; Secure\r\n".encode(), 200)
    lines = head.decode().split("\r\n")[1:-1]
    return [each.removeprefix("set-cookie: a=1; Path=").removesuffix("; Secure") for each in lines]


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        # The redirect that nginx sends for a directory without a trailing slash.
        ("http://www.test:9000/dir/", "/shop/dir/"),
        ("http://10.0.0.7:9000/dir/", "/shop/dir/"),
        ("http://10.0.0.7:9000?a", "/shop/?a"),
        ("http://in.side/dir/", "/shop/dir/"),
        ("http://in.side:9000/dir/", "/shop/dir/"),
        ("https://www.test/dir/", "https://www.test/shop/dir/"),
        ("HTTPS://WWW.test:443/dir/#a", "HTTPS://WWW.test:443/shop/dir/#a"),
        ("//www.test/dir/", "//www.test/shop/dir/"),
        ("/../dir/?a=/../b", "/shop/dir/?a=/../b"),
        ("/shop;jsessionid=1", None),
        ("http://www.test:9001/dir/", None),
        ("http://other/dir/", None),
        ("app://www.test/dir/", None),
        ("mailto:ada@www.test", None),
        ("", None),
    ],
)
def test_only_urls_of_the_instance_are_mapped(url: str, expected: str | None) -> None:
    route = SHOP.replace("}", ", host: in.side}") if "in.side" in url else SHOP
    assert location(mapping("/shop/a", route), url) == (expected or url)


@pytest.mark.parametrize("url", ["http://10.0.0.7:9000//other.test", "/app/\\other.test"])
def test_mapped_path_never_names_another_host(url: str) -> None:
    urls = mapping("/a", "service: web\npath: /*\nrewrite: {path: /app/*}")
    assert location(urls, url) == "/other.test"


@pytest.mark.parametrize(
    ("target", "proxy_prefix", "path", "expected"),
    [
        ("/shop/a", "", "/b", "/shop/b"),
        ("/shop/a", "", "/shop/b", "/shop/b"),
        ("/shop/a", "", "/shopping", "/shop/shopping"),
        ("/shop/shop/a", "", "/shop/b", "/shop/shop/b"),
        ("/shop/shop/a", "", "/shop/shop/b", "/shop/shop/b"),
        ("/shop/a", "/edge", "/b", "/edge/shop/b"),
        ("/shop/a", "/edge", "/shop/b", "/edge/shop/b"),
        ("/shop/a", "/edge", "/edge/shop/b", "/edge/shop/b"),
        ("/shop/shop/a", "/edge", "/shop/b", "/edge/shop/shop/b"),
        ("/web/a", "", "/b", "/web/b"),
        ("/web/web/a", "", "/web/b", "/web/web/b"),
        ("/api/a", "", "/app/api/b", "/api/b"),
        ("/api/a", "", "/other", "/other"),
        ("/api/a", "/edge", "/app/api/b", "/edge/api/b"),
        ("/api/a", "/edge", "/edge/app/api/b", "/edge/api/b"),
    ],
)
def test_locations_and_cookies_share_one_mapping(
    target: str, proxy_prefix: str, path: str, expected: str
) -> None:
    urls = mapping(target, SHOP, API, proxy_prefix=proxy_prefix)
    assert location(urls, path) == expected
    assert cookie_paths(urls, path) == [expected]


@pytest.mark.parametrize(
    ("other", "status", "stays"),
    [
        (AUTH, 302, True),
        (AUTH + "\nhost: www.test", 302, True),
        (AUTH + "\nhost: other.test", 302, False),
        (AUTH + "\nmethods: [GET]", 303, True),
        (AUTH + "\nmethods: [GET]", 307, False),
        ("service: auth\npath: /*", 302, False),
        ("service: auth\npath: /{any}/*", 302, False),
    ],
)
@pytest.mark.parametrize("edge", ["", "/edge"])
def test_full_url_of_another_route_stays(other: str, status: int, stays: bool, edge: str) -> None:
    urls = mapping("/shop/cart", SHOP, other, proxy_prefix=edge)
    url = f"https://www.test{edge}/auth/login"
    assert (location(urls, url, status) == url) is stays
    assert location(urls, "/auth/login") == f"{edge}/shop/auth/login"


@pytest.mark.parametrize(
    ("target", "url", "expected"),
    [
        ("/shop", "./ui/?a", "/shop/ui/?a"),
        ("/shop/", "./ui/", None),
        ("/shop", "?page=2", None),
        ("/shop/a/b", "../c", None),
        ("/shop/a", "../../c", "/shop/c"),
        ("/shop", "shop/a", "/shop/shop/a"),
        ("/api/a", "../help", "/app/help"),
        ("/users/7", "8", None),
        ("/users/7", "../help", "/app/help"),
    ],
)
def test_relative_url_follows_the_forwarded_path(target: str, url: str, expected: str | None):
    assert location(mapping(target, SHOP, API, USER), url) == (expected or url)


@given(
    st.lists(st.sampled_from(["/a", "/shop"]), max_size=3).map("".join),
    st.sampled_from(["", "/"]),
    st.lists(st.sampled_from([".", "..", "b", "shop"]), min_size=1, max_size=4).map("/".join),
    st.sampled_from(["", "/edge"]),
)
def test_client_follows_a_relative_url_to_where_the_instance_meant(path, slash, url, edge):
    target = f"/shop{path}{slash}"
    seen = location(mapping(target, SHOP, proxy_prefix=edge), url)
    meant = urljoin(f"http://x{path}{slash}", url).removeprefix("http://x")
    assert urljoin(f"http://x{edge}{target}", seen) == f"http://x{edge}/shop{meant}"


@pytest.mark.parametrize(
    ("target", "routes", "path", "expected"),
    [
        ("/api/login", [API], "/app", ["/api"]),
        ("/api/login", [API], "/app/", ["/api"]),
        ("/api/login", [API], "/ap", ["/ap"]),
        ("/api/login", [API], "/", ["/"]),
        ("/api/login", [API, "service: web\npath: /app/*"], "/app", ["/api", "/app"]),
        ("/login", [API.replace("path: /api/*", "path: /*")], "/app", ["/"]),
        ("/app/v1/login", [API.replace("path: /api/*", "path: /app/v1/*")], "/app", ["/app"]),
        ("/users/7;Domain=test", [USER], "/app", ["/users/7"]),
        ("/shop/a", [SHOP], "/", ["/"]),
        ("/shop/a", [SHOP], "account", ["account"]),
        ("/acme;Domain=test/a", [TENANT], "/account", ["/account"]),
    ],
)
def test_cookie_comes_back(target: str, routes: list[str], path: str, expected: list[str]) -> None:
    assert cookie_paths(mapping(target, *routes), path) == expected


def test_only_the_path_attribute_of_each_cookie_changes() -> None:
    head = b"HTTP/1.1 200 OK\r\nset-cookie: %b\r\nx-note: ; path=/a\r\nset-cookie: %b\r\n"
    sent, seen = b"path=/x;pAth = /b", b"path=/x;pAth = /shop/b"
    assert mapping("/shop/a", SHOP).apply(head % (sent, sent), 200) == head % (seen, seen)

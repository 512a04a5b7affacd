"""Origin checks for WebSockets and for development clusters."""

import pytest
from multidict import CIMultiDict

from kvstore.member.config.sources import load
from kvstore.member.server.cors import AccessRules
from kvstore.shared.http.origins import LOCAL_PAGES_ONLY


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
def test_development_cluster_rejects_only_other_sites(
    method: str, fields: dict[str, str], rejected: str | None
) -> None:
    headers = CIMultiDict({"Host": "127.0.0.1:2379"} | fields)
    assert AccessRules(origins="", local_pages_only=True).rejected_site(method, headers) == rejected
    assert AccessRules().rejected_site(method, headers) is None


@pytest.mark.parametrize(
    ("cors", "rejected"), [("", SITE), ("http://a.example", SITE), (SITE, None), ("*", None)]
)
def test_cors_admits_sites_to_a_development_cluster(cors: str, rejected: str | None) -> None:
    config, warnings = load({}, {LOCAL_PAGES_ONLY: "1", "ETCD_CORS": cors}, lambda _: b"")
    rules = AccessRules(origins=config.cors, local_pages_only=True)
    assert rules.rejected_site("POST", CIMultiDict(Origin=SITE)) == rejected
    assert warnings == []

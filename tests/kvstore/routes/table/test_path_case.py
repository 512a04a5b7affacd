"""A different spelling of a path cannot bypass access rules on a server that ignores case."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.table.policy import Decision
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.table.support import ALLOW, status_of, table_of

TABLE = table_of(
    site="service: web\nencoded_slashes: keep",
    admin=f"path: /admin/*\nservice: web\n{ALLOW}",
    help="path: /admin/help/*\nservice: web",
    reports=f"path: /Reports/{{id}}\nmethods: [GET]\nservice: web\n{ALLOW}",
    keys=f"path: /keys/*\nservice: web\n{ALLOW}",
    doctors=f"path: /ärzte/*\nservice: web\n{ALLOW}",
    limited="path: /limited\nservice: web\nrate_limit: {requests: 1}",
    invalid="path: /secret/*\nservce: other",
)


@pytest.mark.parametrize(
    ("request_line", "status"),
    [
        ("GET /admin/Users", 200),
        ("GET /Admin/users", 400),
        ("GET /%41dmin", 400),
        ("GET /ADMIN;x/users", 400),
        ("GET /Admin%2Fusers", 400),
        ("GET /adm%C4%B1n/users", 400),
        ("GET /adm%C4%B0n/users", 400),
        ("GET /%E2%84%AAey%C5%BF", 400),
        ("GET /%C3%84rzte", 400),
        ("GET /%C3%A4rzte", 200),
        ("GET /reports/1", 400),
        ("GET /Reports/1", 200),
        ("POST /reports/1", 200),
        ("GET /Admin/help/x", 200),
        ("GET /Administrator/%FF", 200),
        ("GET /Limited", 200),
        ("GET /Secret/x", 503),
    ],
)
def test_other_spellings_of_a_protected_path_are_rejected(request_line: str, status: int) -> None:
    assert status_of(TABLE, request_line) == status


def test_route_with_the_same_rules_may_serve_another_spelling() -> None:
    table = table_of(site=f"service: web\n{ALLOW}", a=f"path: /a/*\nservice: web\n{ALLOW}")
    assert status_of(table, "GET /A") == 200


def test_open_route_cannot_claim_another_spelling() -> None:
    table = table_of(a="path: /A/*\nservice: web", b=f"path: /a/*\nservice: web\n{ALLOW}")
    assert (status_of(table, "GET /A"), status_of(table, "GET /a")) == (400, 200)


@given(
    st.dictionaries(st.sampled_from(["/*", "/a/*", "/{x}/b", "/a/{x}", "/a/b"]), st.booleans()),
    st.lists(st.sampled_from([b"a", b"A", b"b", b"B"]), max_size=3),
)
def test_forwarded_path_has_the_rules_of_its_lowercase_form(
    is_protected: dict[str, bool], parts: list[bytes]
) -> None:
    routes = {
        f"r{n}": f"path: {path}\nservice: web\n" + f"allow: {{groups: [g{n}]}}" * has_allow
        for n, (path, has_allow) in enumerate(is_protected.items())
    }
    table, path = table_of(**routes), b"/" + b"/".join(parts)
    sent, seen = (table.decide(RequestHead(b"GET", each), 0) for each in (path, path.lower()))
    if isinstance(sent, Decision):
        assert isinstance(seen, Decision)
        required = [set(map(table.allow_of, (it.route, *it.inherited))) for it in (seen, sent)]
        assert required[0] - {None} <= required[1]
    elif isinstance(seen, Decision):
        assert sent.status == (400 if table.allow_of(seen.route) else 404)

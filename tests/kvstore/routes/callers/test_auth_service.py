"""Auth service documents, and which of them a request needs."""

import json

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import PASSED_HEADERS_MAX, AuthService, AuthServices
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.table.policy import Rules

VALID = {"service": "verifier", "path": "/", "groups": ["staff"]}
SSO = AuthService("sso", "verifier", b"/", ("staff", "admins"))
KEYS = AuthService("keys", "verifier", b"/", ("partners",))


def read(**fields: object) -> object:
    return read_issuer("sso", json.dumps(VALID | fields).encode())


def groups(*names: str) -> Rules:
    return Rules(groups=frozenset(names))


def test_document_is_parsed() -> None:
    assert read() == AuthService("sso", "verifier", b"/", ("staff",))
    assert read(
        path="/verify?a=b", user_header="X-User", headers=["X-User", "Cookie"], timeout="250ms"
    ) == AuthService(
        "sso",
        "verifier",
        b"/verify?a=b",
        ("staff",),
        b"x-user",
        frozenset({b"x-user", b"cookie"}),
        0.25,
    )
    assert read(headers=[f"x-{number}" for number in range(PASSED_HEADERS_MAX)])


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"service": None, "path": "/"}, "service: expected the name of a registered service"),
        ({"service": "http://auth/"}, "service: expected the name of a registered service"),
        ({"issuer": "https://id.test/"}, "either issuer .* or service"),
        ({"groups": []}, "groups: required"),
        ({"path": None}, "path: required"),
        ({"path": "verify"}, "path: expected"),
        ({"path": "/a b"}, "path: expected"),
        ({"user_header": "X User"}, "user_header: expected a header name"),
        ({"headers": ["X-A: b"]}, "headers: expected a header name"),
        ({"headers": [f"x-{number}" for number in range(PASSED_HEADERS_MAX + 1)]}, "at most 32"),
        ({"timeout": "5"}, "timeout: expected a duration"),
        ({"timeout": "61s"}, "timeout: expected a duration"),
        ({"header": "X-User"}, 'did you mean "headers"'),
    ],
)
def test_invalid_document_names_the_field(fields: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        read(**fields)


@pytest.mark.parametrize(
    "name",
    [
        *("X-Consumer", "x_consumer_groups", "X-Consumer-Claim-Org", "X-Forwarded-For", "Host"),
        *("Content-Length", "Transfer_Encoding", "Connection", "Upgrade", "traceparent"),
        *("Set-Cookie", "SCRIPT_NAME", "grpc-timeout", "X-Real-IP"),
    ],
)
def test_reserved_and_framing_headers_cannot_be_passed(name: str) -> None:
    with pytest.raises(ConfigError, match=f"{name} is reserved"):
        read(headers=[name])


@pytest.mark.parametrize(
    ("all_rules", "expected"),
    [
        ([], ()),
        ([groups("others")], ()),
        ([Rules(consumers=frozenset({"*", "sso:ada"}))], ()),
        ([groups("staff", "admins")], (SSO,)),
        ([groups("others"), groups("admins")], (SSO,)),
        ([groups("staff", "partners")], (KEYS, SSO)),
        ([groups("staff"), groups("partners")], (KEYS, SSO)),
    ],
)
def test_only_named_groups_ask(all_rules: list[Rules], expected: tuple[AuthService, ...]) -> None:
    assert AuthServices([SSO, KEYS]).to_ask(all_rules) == expected

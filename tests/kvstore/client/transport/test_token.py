"""Logging in, refreshing tokens, and the Auth service's methods."""

import msgspec
import pytest

import kvstore
from kvstore.client import Client, WatchCanceledError
from kvstore.client.transport.token import Bearer, Login
from kvstore.errors import ErrorKind, KvError
from kvstore.types import (
    NO_LOGIN_HINT,
    Permission,
    PermissionType,
    encode_password_header,
)

A = "http://a:1"
B = "http://b:1"
OK = '{"header":{"revision":"7"}}'
LOGIN = "/v3/auth/authenticate"
PUT = "/v3/kv/put"
CREATED = '{"result":{"header":{"revision":"4"},"created":true}}'


def error_body(kind: ErrorKind) -> str:
    return f'{{"error":"{kind.message}","code":{kind.code},"message":"{kind.message}"}}'


def token(name: str) -> str:
    return f'{{"header":{{}},"token":"{name}"}}'


@pytest.fixture
def client(script):
    with Client([A, B], timeout=5, user="ann", password="pw") as found:
        found.transport._pause = lambda seconds: None
        yield found


def sent(script):
    tokens = [found.get("Authorization") for found in script.headers]
    return [(path, token) for (_, path, _), token in zip(script.requests, tokens, strict=True)]


def test_token_is_fetched_once_and_sent_with_every_request(client, script, http_response):
    script.on(A, http_response(token("t1")), http_response(OK), http_response(OK))
    client.put(b"k", b"1")
    client.put(b"k", b"2")
    assert sent(script) == [(LOGIN, None), (PUT, "t1"), (PUT, "t1")]
    assert msgspec.json.decode(script.requests[0][2]) == {"name": "ann", "password": "pw"}


def test_client_without_a_user_does_not_log_in(script, http_response):
    script.on(A, http_response(OK))
    with Client([A]) as client:
        client.put(b"k", b"v")
    assert sent(script) == [(PUT, None)]


@pytest.mark.parametrize("kind", [ErrorKind.INVALID_AUTH_TOKEN, ErrorKind.AUTH_OLD_REVISION])
def test_stale_token_is_refreshed_once_and_the_write_retried(client, script, http_response, kind):
    script.on(
        A,
        http_response(token("t1")),
        http_response(error_body(kind), 401),
        http_response(token("t2")),
        http_response(OK),
    )
    client.put(b"k", b"v")
    assert sent(script) == [(LOGIN, None), (PUT, "t1"), (LOGIN, None), (PUT, "t2")]


def test_lock_refreshes_its_token_despite_code_unknown(client, script, http_response):
    message = ErrorKind.INVALID_AUTH_TOKEN.message
    script.on(A, http_response(token("t1")), http_response(token("t2")))
    script.on(A, http_response(f'{{"error":"{message}","code":2,"message":"{message}"}}', 500))
    script.on(A, http_response('{"header":{"revision":"7"},"key":"bC81"}'))
    assert client.lock(b"l", 5).key == b"l/5"
    assert [found for _, found in sent(script)] == [None, "t1", None, "t2"]


def test_rejected_new_token_raises(client, script, http_response):
    rejected = http_response(error_body(ErrorKind.INVALID_AUTH_TOKEN), 401)
    script.on(A, http_response(token("t1")), rejected, http_response(token("t2")), rejected)
    with pytest.raises(KvError) as caught:
        client.put(b"k", b"v")
    assert caught.value == ErrorKind.INVALID_AUTH_TOKEN.error()
    assert len(script.requests) == 4


def test_requests_have_no_token_until_authentication_is_enabled(client, script, http_response):
    script.on(
        A,
        http_response(error_body(ErrorKind.AUTH_NOT_ENABLED), 400),
        http_response(OK),
        http_response(error_body(ErrorKind.USER_EMPTY), 400),
        http_response(token("t1")),
        http_response(OK),
    )
    client.put(b"k", b"1")
    client.put(b"k", b"2")
    assert sent(script) == [
        (LOGIN, None), (PUT, None), (PUT, None), (LOGIN, None), (PUT, "t1"),
    ]  # fmt: skip


def test_wrong_password_raises_and_the_next_request_tries_again(client, script, http_response):
    rejected = http_response(error_body(ErrorKind.AUTH_FAILED), 400)
    script.on(A, rejected, rejected)
    for _ in range(2):
        with pytest.raises(KvError) as caught:
            client.put(b"k", b"v")
        assert caught.value == ErrorKind.AUTH_FAILED.error()
    assert [path for path, _ in sent(script)] == [LOGIN, LOGIN]


def test_request_pinned_to_a_member_logs_in_there(client, script, http_response):
    """A member may not yet have applied a token that another one issued."""
    script.on(A, http_response(token("t1")), http_response(OK))
    script.on(
        B,
        http_response(error_body(ErrorKind.INVALID_AUTH_TOKEN), 401),
        http_response(token("t2")),
        http_response(OK),
    )
    one, other = client.transport.endpoints
    client.hash_kv(endpoint=one)
    client.hash_kv(endpoint=other)
    assert [(url, path) for url, path, _ in script.requests] == [
        (A, LOGIN), (A, "/v3/maintenance/hashkv"),
        (B, "/v3/maintenance/hashkv"), (B, LOGIN), (B, "/v3/maintenance/hashkv"),
    ]  # fmt: skip


def test_anonymous_request_skips_the_login_that_needs_a_leader(client, script, http_response):
    script.on(A, http_response(OK), http_response('{"enabled":true}'))
    assert client.status().header.revision == 7
    assert client.auth_status().enabled
    assert sent(script) == [("/v3/maintenance/status", None), ("/v3/auth/status", None)]


def test_anonymous_request_logs_in_if_the_server_requires_it(client, script, http_response):
    empty = http_response(error_body(ErrorKind.USER_EMPTY), 400)
    script.on(A, empty, http_response(token("t1")), http_response(OK))
    assert client.status().header.revision == 7
    assert [found for _, found in sent(script)] == [None, None, "t1"]


@pytest.mark.parametrize("rejection", [None, ErrorKind.INVALID_AUTH_TOKEN, ErrorKind.AUTH_FAILED])
def test_password_is_sent_if_a_member_without_a_leader_asks(
    client, script, http_response, rejection
):
    details = f',"details":[{{"message":"{NO_LOGIN_HINT}"}}]}}'
    script.on(A, http_response(error_body(ErrorKind.USER_EMPTY)[:-1] + details, 400))
    if rejection:
        script.on(A, http_response(error_body(rejection), 400), http_response(token("t1")))
    script.on(A, http_response(OK))
    assert client.status().header.revision == 7
    first, second, *rest = (header for _, header in sent(script))
    login = client.transport.login
    assert (first, second) == (None, encode_password_header(login.name, login.password))
    assert rest == ([None, "t1"] if rejection else [])


def test_watch_sends_and_refreshes_the_token(client, script, http_response, stream):
    words = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    stale = (
        f'{{"result":{{"watch_id":"-1","created":true,"canceled":true,"cancel_reason":"{words}"}}}}'
    )
    script.on(A, http_response(token("t1")), http_response(token("t2")))
    script.on(A, stream(stale))
    script.on(B, stream(CREATED), script.silence)
    with client.watch(b"k") as watch:
        assert watch.next_revision == 5
    assert sent(script) == [
        (LOGIN, None), ("/v3/watch", "t1"), (LOGIN, None), ("/v3/watch", "t2"),
    ]  # fmt: skip


def test_denied_watch_raises_the_same_error_as_a_request(client, script, http_response, stream):
    words = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    denied = (
        f'{{"result":{{"watch_id":"-1","created":true,"canceled":true,"cancel_reason":"{words}"}}}}'
    )
    script.on(A, http_response(token("t1")))
    script.on(A, stream(denied))
    with pytest.raises(WatchCanceledError) as caught:
        client.watch(b"k")
    assert caught.value == ErrorKind.PERMISSION_DENIED.error()


def test_password_does_not_appear_in_any_repr():
    with Client([A], user="ann", password="pw-secret") as client:
        for thing in (client, client.transport, client.transport.login, Login("ann", "pw-secret")):
            assert "pw-secret" not in repr(thing)


CALLS = [
    (lambda c: c.auth_enable(), "/v3/auth/enable", {}),
    (lambda c: c.auth_disable(), "/v3/auth/disable", {}),
    (lambda c: c.auth_status(), "/v3/auth/status", {}),
    (lambda c: c.authenticate("u", "p"), LOGIN, {"name": "u", "password": "p"}),
    (lambda c: c.user_add("u", "p"), "/v3/auth/user/add", {"name": "u", "password": "p"}),
    (
        lambda c: c.user_add("u", no_password=True),
        "/v3/auth/user/add",
        {"name": "u", "options": {"no_password": True}},
    ),
    (lambda c: c.user_get("u"), "/v3/auth/user/get", {"name": "u"}),
    (lambda c: c.user_list(), "/v3/auth/user/list", {}),
    (lambda c: c.user_delete("u"), "/v3/auth/user/delete", {"name": "u"}),
    (
        lambda c: c.user_change_password("u", "p"),
        "/v3/auth/user/changepw",
        {"name": "u", "password": "p"},
    ),
    (lambda c: c.user_grant_role("u", "r"), "/v3/auth/user/grant", {"user": "u", "role": "r"}),
    (lambda c: c.user_revoke_role("u", "r"), "/v3/auth/user/revoke", {"name": "u", "role": "r"}),
    (lambda c: c.role_add("r"), "/v3/auth/role/add", {"name": "r"}),
    (lambda c: c.role_get("r"), "/v3/auth/role/get", {"role": "r"}),
    (lambda c: c.role_list(), "/v3/auth/role/list", {}),
    (lambda c: c.role_delete("r"), "/v3/auth/role/delete", {"role": "r"}),
    (
        lambda c: c.role_grant_permission("r", PermissionType.READWRITE, b"a", b"b"),
        "/v3/auth/role/grant",
        {"name": "r", "perm": {"permType": "READWRITE", "key": "YQ==", "range_end": "Yg=="}},
    ),
    (
        lambda c: c.role_revoke_permission("r", b"a", b"b"),
        "/v3/auth/role/revoke",
        {"role": "r", "key": "YQ==", "range_end": "Yg=="},
    ),
]


@pytest.mark.parametrize(("call", "path", "body"), CALLS, ids=[path for _, path, _ in CALLS])
def test_auth_methods_use_their_paths(script, http_response, call, path, body):
    script.on(A, http_response(OK))
    with Client([A]) as client:
        assert call(client).header.revision == 7
    ((_, asked, found),) = script.requests
    assert (asked, msgspec.json.decode(found)) == (path, body)


def test_permissions_are_decoded(script, http_response):
    script.on(A, http_response('{"perm":[{"key":"YQ=="},{"permType":"WRITE","key":"Yg=="}]}'))
    with Client([A]) as client:
        assert client.role_get("r").perm == [
            Permission(PermissionType.READ, b"a"),
            Permission(PermissionType.WRITE, b"b"),
        ]


def test_bearer_token_is_sent_without_logging_in(script, http_response):
    script.on(A, http_response(OK))
    with Client([A], token="kvs_a") as client, client.clone() as clone:
        clone.put(b"k", b"1")
    assert sent(script) == [(PUT, "kvs_a")]


def test_connect_reads_the_token_variable(script, http_response, monkeypatch):
    monkeypatch.setenv("KVSTORE_TOKEN", "kvs_a")
    script.on(A, http_response(OK))
    with kvstore.connect(A) as db:
        db.put("k", "1")
    assert sent(script) == [(PUT, "kvs_a")]


def test_token_file_is_read_again_after_a_rejection(script, http_response, tmp_path):
    file = tmp_path / "token"
    file.write_text("old\n")
    rejection = http_response(error_body(ErrorKind.INVALID_AUTH_TOKEN), 401)
    script.on(A, rejection, http_response(OK))
    with Client([A], token_file=file) as client:
        file.write_text("new\n")
        client.put(b"k", b"1")
    assert sent(script) == [(PUT, "old"), (PUT, "new")]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_token_file_saved_on_windows_is_read(tmp_path, encoding):
    file = tmp_path / "token"
    file.write_text("t\r\n", encoding=encoding)
    assert Bearer(file=str(file)).current() == "t"
    file.write_text("t" * 20_000, encoding=encoding)
    with pytest.raises(ValueError, match="at most 16384 bytes"):
        Bearer(file=str(file))


def test_token_file_is_read_periodically_and_may_be_briefly_missing(tmp_path, monkeypatch):
    monkeypatch.setattr("kvstore.client.transport.token.REREAD_SECONDS", 0)
    file = tmp_path / "token"
    file.write_text("old")
    bearer = Bearer(file=str(file))
    file.unlink()
    assert bearer.current() == "old"
    with pytest.raises(KvError, match="cannot read the token file"):
        bearer.current(stale="old")
    file.write_text("new")
    assert bearer.current() == "new"


@pytest.mark.parametrize(
    "arguments", [{"token": "a\r\nb: c"}, {"token": " "}, {"token": "a", "user": "ann"}]
)
def test_unusable_token_arguments_are_rejected(arguments):
    with pytest.raises(ValueError, match="token"):
        Client([A], **arguments)

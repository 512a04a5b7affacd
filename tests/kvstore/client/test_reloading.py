"""A running client reads its files again."""

import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from kvstore import aconnect, connect
from kvstore.certificate_checks import handshake
from kvstore.errors import ErrorKind
from kvstore.shared.http.tls.contexts import server_context
from kvstore.shared.http.tls.settings import TlsSettings
from tests.support.async_adapter import AsyncAdapter
from tests.support.certificates import Authority

A, B, C = "http://a:1", "http://b:1", "http://c:1"
EMPTY = '{"header": {"revision": "1"}}'
REJECTED = f'{{"code": 16, "message": "{ErrorKind.INVALID_AUTH_TOKEN.message}"}}'


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (path := tmp_path / "client.yaml").write_text(f"endpoints: {A}\ntoken: old")
    return path


@pytest.fixture
async def configured(request, new_store, file):
    """A client that has only the file. ``new_store`` provides both kinds and their connections."""
    del new_store
    is_sync = request.node.callspec.params["new_store"] == "threads"
    db = AsyncAdapter(lambda: connect(config=file)) if is_sync else aconnect(config=file)
    async with db:
        yield db


async def test_failed_request_moves_to_the_new_endpoints(configured, file, script, http_response):
    script.on(A, http_response(EMPTY))
    script.on(C, http_response(EMPTY))
    assert await configured.get("key") is None
    file.write_text(f"endpoints: [{B}, {C}]\ntoken: old")
    assert await configured.get("key") is None
    assert [url for url, *_ in script.requests] == [A, C]


async def test_rejected_request_is_repeated_with_the_new_token(
    configured, file, script, http_response
):
    def rotate() -> bytes:
        file.write_text(f"endpoints: {A}\ntoken: newer")
        return bytes(http_response(REJECTED, 401))

    script.on(A, rotate, http_response(EMPTY))
    assert await configured.get("key") is None
    assert [each["Authorization"] for each in script.headers] == ["old", "newer"]


def test_change_is_applied_without_a_failure(file, monkeypatch):
    monkeypatch.setattr("kvstore.client.transport.tracker.FILES_SECONDS", 0)
    (token := file.with_name("token")).write_text("old")
    file.write_text(f"endpoints: [{A}, {B}]\ntoken-file: token")
    with connect(config=file) as db:
        first, second = db.transport.endpoints
        file.write_text(f"endpoints: [{B}, {C}]\ntoken-file: token\n")
        token.write_text("newer")
        assert db.transport.token() == "newer"
        assert [each.url for each in db.transport.ordered_endpoints()] == [B, C]
        assert (first.is_retired, db.transport.endpoints[0]) == (True, second)


@pytest.mark.parametrize(
    "text", ["", "endpoints: [", "token: other", "endpoints: ftp://b", "endpoints: b\ncacert: none"]
)
def test_invalid_file_keeps_the_settings_and_is_logged_once(file, caplog, text):
    with connect(config=file) as db:
        file.write_text(text)
        for _ in range(2):
            db.transport.refresh(after_failure=True)
        assert ([each.url for each in db.transport.endpoints], db.transport.token()) == ([A], "old")
        [message] = caplog.messages
        assert "keeping the previous settings" in message
        file.write_text(f"endpoints: {B}")
        db.transport.refresh(after_failure=True)
        assert ([each.url for each in db.transport.endpoints], db.transport.token()) == ([B], "")


def test_arguments_keep_their_precedence(file):
    with connect(C, token="own", config=file) as db:
        file.write_text(f"endpoints: {B}\ntoken: newer")
        db.transport.refresh(after_failure=True)
        assert ([each.url for each in db.transport.endpoints], db.transport.token()) == ([C], "own")


def test_certificate_that_cannot_work_is_rejected_but_blocks_no_new_ca(file, tmp_path, caplog):
    authority = Authority(tmp_path)
    cert, key = authority.pair("client")
    file.write_text(f"endpoints: a:1\ncacert: {authority.file}\ncert: {cert}\nkey: {key}")
    clients = shutil.copy(authority.file, tmp_path / "clients.pem")
    with connect(config=file) as db:

        def reloaded():
            db.transport.refresh(after_failure=True)
            return db.transport.endpoints[0].context

        first = reloaded()
        authority.pair("client", ends=datetime(2020, 1, 1, tzinfo=UTC))
        assert reloaded() is first
        authority.pair_for("client", ExtendedKeyUsageOID.SERVER_AUTH)
        assert reloaded() is first
        assert "certificate has expired" in caplog.text
        assert "certificate purpose" in caplog.text

        server_cert, server_key = Authority(tmp_path).pair("server")
        server = TlsSettings(
            port="client", cert_file=server_cert, key_file=server_key, trusted_ca_file=str(clients)
        )
        second = reloaded()
        handshake(server_context(server), second, "localhost")
        assert reloaded() is second
        authority.pair("client")
        assert reloaded() is not second


def test_certificate_is_replaced_only_together_with_its_key(file, tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    old, new = authority.pair("old"), authority.pair("new")
    file.write_text(f"endpoints: a:1\ncacert: {authority.file}\ncert: {old[0]}\nkey: {old[1]}")
    monkeypatch.chdir(tmp_path)
    with connect(config=file.name) as db:
        monkeypatch.chdir("/")
        [endpoint] = db.transport.endpoints
        context = endpoint.context
        shutil.copy(new[0], old[0])
        db.transport.refresh(after_failure=True)
        assert endpoint.context is context
        shutil.copy(new[1], old[1])
        db.transport.refresh(after_failure=True)
        assert endpoint.context not in (None, context)

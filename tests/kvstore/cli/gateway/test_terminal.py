"""The gateway's commands send no stored control character to a terminal."""

import json
import sys
from pathlib import Path

import pytest

pytest_plugins = ["kvstore.testing.fixtures"]

CLEAR = "\x1b[2J\x9b"


@pytest.fixture
def terminal(run, monkeypatch):
    def at_terminal(*arguments: str) -> tuple[int, bytes, str]:
        with monkeypatch.context() as patch:
            for stream in (sys.stdout, sys.stderr):
                patch.setattr(stream, "isatty", lambda: True)
            return run("gateway", *arguments)

    return at_terminal


@pytest.mark.parametrize(
    "command",
    [
        "get",
        "get broken",
        "diff -f broken.yaml",
        "explain GET http://web/ --consumer ada",
        "explain GET http://web/ --consumer bob",
        "explain GET http://a.test/ --consumer ada",
        "explain GET http://web/ -H X-API-Key:key",
        "status",
        "apply -f broken.yaml --wait --command-timeout 50ms",
        "delete broken consumers/ada consumers/bob",
        "consumer add-key bob",
    ],
)
def test_control_characters_are_escaped(terminal, db, command, monkeypatch, tmp_path, caplog):
    monkeypatch.setattr("kvstore.cli.gateway.status.LATE_SECONDS", 0)
    monkeypatch.chdir(tmp_path)
    Path("broken.yaml").write_text("host: b.test\nservice: web\n")
    db.put(f"services/web/{CLEAR}", "10.0.0.7:80")
    db.put("gateway/routes/broken", f"service: web # {CLEAR}", force=True)
    db.put(f"gateway/routes/{CLEAR}", "host: a.test\nservice: web", force=True)
    db.put(f"gateway/issuers/{CLEAR}", json.dumps({CLEAR: CLEAR}), force=True)
    db.put("gateway/consumers/ada", json.dumps({"groups": [CLEAR]}), force=True)
    db.put("gateway/consumers/bob", json.dumps({CLEAR: CLEAR}), force=True)
    db.put(f"gateway/members/{CLEAR}/1", json.dumps({"address": CLEAR, "stale": CLEAR}))
    _, out, err = terminal(*command.split())
    text = out.decode() + err + caplog.text
    assert "Usage" not in text
    assert not {"\x1b", "\x9b"} & set(text)


def test_get_shows_escapes_only_at_a_terminal(run, terminal, db):
    document = b"service: web # \x1b[2J\r\xff\n"
    db.put("gateway/routes/web", document, force=True)
    assert terminal("get", "web")[1] == rb"service: web # \x1b[2J\x0d\xff" + b"\n"
    assert run("gateway", "get", "web")[1] == document


def test_ordinary_document_looks_the_same_at_a_terminal(terminal, db):
    document = '# Zoë\t"a\\b"\r\nservice: web\n'.encode()
    db.put("gateway/routes/web", document, force=True)
    assert terminal("get", "web")[1] == document

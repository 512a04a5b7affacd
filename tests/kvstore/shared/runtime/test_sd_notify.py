"""States reach the service manager's socket, and a missing socket is harmless."""

import logging
import socket
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from kvstore.shared.runtime.sd_notify import READY, notify


@pytest.mark.parametrize(
    ("variable", "address"), [("notify", "notify"), ("@kvstore-notify", "\0kvstore-notify")]
)
def test_state_is_sent_to_path_and_abstract_sockets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, address: str
) -> None:
    # Use a relative path, because socket paths are limited to about 100 characters.
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", variable)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(address)
        notify(READY)
        assert manager.recv(100) == b"READY=1"


def test_missing_socket_logs_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    with caplog.at_level(logging.WARNING, "kvstore"):
        notify(READY)
    assert "cannot send READY=1 to NOTIFY_SOCKET=" in caplog.text


def test_nothing_is_sent_without_a_service_manager(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    new_socket = MagicMock()
    with monkeypatch.context() as patch:
        patch.setattr(socket, "socket", new_socket)
        notify(READY)
    new_socket.assert_not_called()

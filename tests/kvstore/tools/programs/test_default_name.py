"""Running processes get distinct default names, and keep ``HOST-PID`` unless it collides."""

import errno
import os
import socket
import subprocess
import sys
from subprocess import PIPE
from unittest.mock import Mock

import pytest

from kvstore.tools.errors import ToolError
from kvstore.tools.programs import default_name as module
from kvstore.tools.programs.default_name import default_name

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs abstract sockets")


@pytest.fixture
def base() -> str:
    return f"{socket.gethostname()}-{os.getpid()}"


def test_namesakes_get_the_first_free_number(base: str) -> None:
    with default_name() as first:
        with default_name() as second, default_name() as third:
            assert [first, second, third] == [base, f"{base}.2", f"{base}.3"]
        with default_name() as again:
            assert again == second


def test_only_a_changed_name_is_logged(base: str, capsys: pytest.CaptureFixture[str]) -> None:
    with default_name(), default_name():
        message = f"kvstore: reporting as {base}.2, because another process is {base}\n"
        assert capsys.readouterr().err == message


def test_orphaned_program_does_not_keep_the_name(base: str) -> None:
    with default_name():
        command = ["sh", "-c", "echo started; cat"]
        program = subprocess.Popen(command, stdin=PIPE, stdout=PIPE, close_fds=False)
    with program:
        assert program.stdout is not None
        assert program.stdout.readline() == b"started\n"
        with default_name() as name:
            assert name == base


def test_sandbox_without_unix_sockets_keeps_the_name(
    base: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket, "socket", Mock(side_effect=OSError(errno.EAFNOSUPPORT, "")))
    with default_name() as name:
        assert name == base


def test_too_many_namesakes_are_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "NAMESAKES_MAX", 2)
    with (
        default_name(),
        default_name(),
        pytest.raises(ToolError, match=r"^2 processes already report as .*; pass --instance"),
        default_name(),
    ):
        pass

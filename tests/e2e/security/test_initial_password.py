"""A member that takes root's first password from a file."""

from pathlib import Path

import pytest

from tests.e2e.cluster import free_ports
from tests.e2e.commands import KVSTORE, Foreground, kvstore
from tests.e2e.processes import READY_LINE
from tests.e2e.terminal import Terminal


@pytest.mark.long
def test_member_stays_locked_until_the_file_exists_and_uses_it_once(tmp_path: Path) -> None:
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    file = tmp_path / "password"
    options = [f"--data-dir={tmp_path / 'data'}", f"--initial-root-password-file={file}"]
    options += [f"--{flag}-client-urls={client}" for flag in ("listen", "advertise")]
    options += [f"--{flag}-peer-urls={peer}" for flag in ("listen", "initial-advertise")]

    def error_of(*arguments: str, stdin: bytes = b"") -> str:
        return kvstore(f"--endpoints={client}", *arguments, stdin=stdin).stderr.decode()

    member = Foreground(["serve", *options], tmp_path / "log")
    try:
        member.wait_output(f"root cannot log in until you fix the password file {file}")
        assert "user name is empty" in error_of("get", "a")
        assert "authentication failed" in error_of("get", "a", "--user=root:first")
        file.write_text("first\n")
        member.wait_output("set the root password")
        change = ("user", "passwd", "root", "--password-stdin", "--user=root:first")
        assert error_of(*change, stdin=b"second") == ""
        member.stop()
        member.start()
        member.wait_output(READY_LINE.decode())
        assert "authentication failed" in error_of("get", "a", "--user=root:first")
        assert error_of("get", "a", "--user=root:second") == ""
        command = [*KVSTORE, f"--endpoints={client}", "user", "passwd", "--user=root"]
        with Terminal(command, {}) as terminal:
            terminal.wait("Password of root")
            terminal.type("second\n", "Enter the new password")
    finally:
        member.discard()

"""The installation steps that ``kvstore init`` prints."""

import shlex
from collections.abc import Callable
from pathlib import Path

import pytest

from kvstore.cli.init import installation
from kvstore.provisioning.addresses import parse_members


def test_copy_command_handles_ipv6_and_unusual_folders() -> None:
    copy, _, start = installation.commands(Path("-a:b $c"), parse_members(["n1=fd00::1"]))
    assert shlex.split(copy)[-2:] == ["./-a:b $c/n1", "root@[fd00::1]:"]
    assert start == "ssh root@fd00::1 systemctl enable --now kvstore"


@pytest.mark.parametrize(
    ("arguments", "text", "is_printed"),
    [
        ("n1=a n2=b", b"install.sh --member n2", True),
        ("n1=a n2=a:4001", b"install.sh", False),
        ("n1=127.0.0.1", b"install.sh", False),
        ("n1=a --encrypt", b"Keep a copy of backup.key", True),
        ("n1=a", b"backup.key", False),
    ],
)
def test_only_applicable_steps_are_printed(
    run: Callable[..., tuple[int, bytes, str]],
    tmp_path: Path,
    arguments: str,
    text: bytes,
    is_printed: bool,
) -> None:
    code, output, _ = run("init", str(tmp_path / "prod"), *arguments.split())
    assert code == 0
    assert (text in output) == is_printed

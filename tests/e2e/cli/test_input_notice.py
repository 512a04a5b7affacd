"""Commands say when they wait for input from a terminal."""

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.terminal import Terminal

CTRL_C, CTRL_D = "\x03", "\x04"


@pytest.fixture
def environ(shared_cluster: Cluster) -> dict[str, str]:
    return {"KVSTORE_ENDPOINTS": ",".join(shared_cluster.urls)}


def test_put_announces_only_a_typed_value(environ: dict[str, str]) -> None:
    assert kvstore("put", "typed/a", environ=environ, stdin=b"piped").stderr == b""
    with Terminal([*KVSTORE, "put", "typed/a"], environ) as terminal:
        terminal.wait("Reading the value from standard input; press Ctrl-D to finish")
        terminal.type(f"one\n{CTRL_D}", "OK")
        assert terminal.end() == 0
    assert kvstore("get", "typed/a", environ=environ).stdout == b"typed/a\none\n\n"


@pytest.mark.parametrize(
    ("line", "subject"),
    [
        ("txn", "the transaction"),
        ("watch -i", "'watch KEY' lines"),
        ("policy set typed/ --schema -", "--schema"),
    ],
)
def test_notice_names_the_input(environ: dict[str, str], line: str, subject: str) -> None:
    with Terminal([*KVSTORE, *line.split()], environ) as terminal:
        terminal.wait(f"Reading {subject} from standard input; press Ctrl-D to finish")
        terminal.wait_until_asleep()
        terminal.type(CTRL_C, "^C")
        assert terminal.end() == 130


def test_notice_follows_the_password_prompt(environ: dict[str, str]) -> None:
    """The notice is printed when the command reads, and not while it still starts."""
    line = "policy set typed/ --schema - --user nobody"
    with Terminal([*KVSTORE, *line.split()], environ) as terminal:
        assert "Reading" not in terminal.wait("Password of nobody")
        terminal.type("sesame\n", "Reading --schema from standard input")


def test_typed_password_is_prompted_for_and_hidden(environ: dict[str, str]) -> None:
    with Terminal([*KVSTORE, "user", "passwd", "nobody", "--password-stdin"], environ) as terminal:
        terminal.wait("Password of nobody")
        assert "sesame" not in terminal.type("sesame\n", "user name not found")

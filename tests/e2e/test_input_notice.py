"""Commands say when they wait for input from a terminal."""

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.commands import KVSTORE
from tests.e2e.terminal import Terminal

CTRL_C, CTRL_D = "\x03", "\x04"


@pytest.fixture
def environ(calm_cluster: Cluster) -> dict[str, str]:
    return {"KVSTORE_ENDPOINTS": ",".join(calm_cluster.urls)}


@pytest.mark.parametrize(
    ("line", "subject"),
    [("watch -i", "'watch KEY' lines"), ("policy set typed/ --schema -", "--schema")],
)
def test_notice_names_the_input(environ: dict[str, str], line: str, subject: str) -> None:
    with Terminal([*KVSTORE, *line.split()], environ) as terminal:
        terminal.wait(f"Reading {subject} from standard input; press Ctrl-D to finish")
        terminal.type(CTRL_C, "^C")
        assert terminal.end() == 130


def test_typed_password_is_prompted_for_and_hidden(environ: dict[str, str]) -> None:
    with Terminal([*KVSTORE, "user", "passwd", "nobody", "--password-stdin"], environ) as terminal:
        terminal.wait("Password of nobody")
        assert "sesame" not in terminal.type("sesame\n", "user name not found")

"""Tests in a real terminal: editor conflicts and tab completion in each shell."""

import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvstore.client import Store
from tests.e2e.cluster import Cluster
from tests.e2e.commands import KVSTORE
from tests.e2e.terminal import Terminal

CTRL_C = "\x03"
NAMES = {
    "tab/plain/key": "plain",
    "tab/two words": "spaced",
    'tab/it\'s "quoted"': "quoted",
    "tab/co:lon:x": "colon",
    "tab/$HOME`x`": "dollar",
}
"""Keys and their values."""


@pytest.fixture
def store(shared_cluster: Cluster) -> Iterator[Store]:
    with shared_cluster.client() as client:
        yield Store(client.transport)


@pytest.fixture
def environ(shared_cluster: Cluster) -> dict[str, str]:
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return {"KVSTORE_ENDPOINTS": ",".join(shared_cluster.urls), "PATH": path}


def editor_of(tmp_path: Path, script: str) -> str:
    path = tmp_path / "editor"
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return str(path)


def test_conflict_is_shown_and_can_be_edited_again(
    store: Store, environ: dict[str, str], tmp_path: Path
) -> None:
    store.put("edited", "host=a\nport=1\n\nzone=1")
    editor = editor_of(tmp_path, 'echo editing; read reply; sed -i s/port=1/port=2/ "$1"')
    with Terminal([*KVSTORE, "edit", "edited"], environ | {"VISUAL": editor}) as terminal:
        terminal.wait("editing")
        store.put("edited", "host=a\nport=1\n\nzone=2")
        output = terminal.type("\n", "Edit it again?")
        for line in ("-zone=1", "+zone=2", "-port=1", "+port=2"):
            assert line in output.splitlines(), output
        terminal.type("y\n", "editing")
        terminal.type("\n", "edited changed, at revision")
        assert terminal.end() == 0
    item = store.get("edited")
    assert item is not None
    assert item.text == "host=a\nport=2\n\nzone=2"


def test_ctrl_c_goes_to_editor(store: Store, environ: dict[str, str], tmp_path: Path) -> None:
    store.put("edited", "1")
    script = "trap 'echo caught' INT; echo editing; read one; read other; echo 2 >\"$1\""
    variables = environ | {"VISUAL": editor_of(tmp_path, script)}
    with Terminal([*KVSTORE, "edit", "edited"], variables) as terminal:
        terminal.wait("editing")
        terminal.type(CTRL_C, "caught")
        terminal.type("\n\n", "edited changed, at revision")
        assert terminal.end() == 0


@pytest.mark.long
def test_bash_completes_names_verbatim(store: Store, environ: dict[str, str]) -> None:
    for key, value in NAMES.items():
        store.put(key, f"the value {value}")
    with Terminal(["bash", "--norc", "--noprofile", "-i"], environ) as shell:
        shell.type("source <(kvstore completion bash); echo rea''dy\n", "ready")
        for typed, value in (
            ("tab/pl\tk\t", "plain"),
            ("'tab/tw\t", "spaced"),
            ('"tab/it\t', "quoted"),
            ("tab/co:lon:\t", "colon"),
            ("tab/\\$\t", "dollar"),
        ):
            shell.type(f"kvstore get --print-val\t{typed}\n", f"the value {value}")
        shell.type("kvstore get tab/\t\t", r"tab/two\ words")


@pytest.mark.skipif(shutil.which("zsh") is None, reason="zsh is not installed (.ci/packages.txt)")
@pytest.mark.long
def test_zsh_completes_names_verbatim(
    store: Store, environ: dict[str, str], tmp_path: Path
) -> None:
    for key, value in NAMES.items():
        store.put(key, f"the value {value}")
    in_a_file = f"kvstore completion zsh >{tmp_path}/_kvstore; fpath=({tmp_path} $fpath)"
    for install, lines in (
        (
            "autoload -U compinit; compinit -D; source <(kvstore completion zsh)",
            (("tab/tw\t", "spaced"), ("'tab/it\t", "quoted"), ("tab/co:lon:\t", "colon")),
        ),
        (f"{in_a_file}; autoload -U compinit; compinit -D", (("tab/pl\tk\t", "plain"),)),
    ):
        with Terminal(["zsh", "-f", "-i"], environ) as shell:
            shell.type(f"{install}; echo rea''dy\n", "ready")
            for typed, value in lines:
                shell.type(f"kvstore get --print-val\t{typed}\n", f"the value {value}")


@pytest.mark.skipif(shutil.which("fish") is None, reason="fish is not installed (.ci/packages.txt)")
@pytest.mark.long
def test_fish_completes_names_verbatim(store: Store, environ: dict[str, str]) -> None:
    for key, value in NAMES.items():
        store.put(key, f"the value {value}")
    with Terminal(["fish", "--no-config", "-i"], environ) as shell:
        shell.type("kvstore completion fish | source; echo rea''dy\n", "ready")
        for typed, value in (
            ("tab/pl\tk\t", "plain"),
            ("tab/tw\t", "spaced"),
            ("tab/it\t", "quoted"),
            ("tab/co:lon:\t", "colon"),
        ):
            shell.type(f"kvstore get --print-val\t{typed}\n", f"the value {value}")

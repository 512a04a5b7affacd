"""The tutorial, the teams guide and the README work as printed, in order, in an empty folder."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.processes import READY_LINE, environment
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.long, needs("curl", "ip", "unshare")]

ROOT: Final = Path(__file__).parents[3]
SECONDS: Final = 400
BLOCK: Final = re.compile(r"(?ms)^```sh\n(.*?)^```$(?:\n\n```text\n(.*?)^```$)?")
"""Matches commands and their documented output, in which an ellipsis stands for any text."""

ISOLATED: Final = (
    *("unshare", "--net", "--pid", "--mount-proc", "--kill-child"),
    *(("--map-current-user", "--keep-caps") if os.geteuid() else ()),
)
"""Frees the pages' fixed ports, and ends all processes with the shell."""

STARTED: Final = {
    "kvstore cluster": "grep -q 'Ctrl-C stops all nodes' $log",
    "kvstore serve": f"grep -q '{READY_LINE.decode()}' $log",
    "kvstore run": "kvstore rollout status config/ | grep applied",
    "kvstore gateway\n": "curl -sf 127.0.0.1:8080/shop/health || curl -sf 127.0.0.1:8080/web/",
    "client.yaml gateway\n": "kvstore --config prod/admin.yaml get --prefix gateway/ | grep .",
}
"""The commands that keep their own terminal, and what the reader waits for."""

PRELUDE: Final = """
set -eum
ip link set lo up
# As on a terminal, curl must not mix its progress meter into the output.
export CURL_HOME=$PWD/..
echo no-progress-meter >../.curlrc
terminals=
in_new_terminal() {
    env -u KVSTORE_CONFIG bash -ec "$1" >$log 2>&1 &
    terminals="$! $terminals"
    until eval "$2"; do kill -0 $!; sleep 1; done
}
press_ctrl_c() {
    for pid in $terminals; do kill -INT -- -$pid; wait $pid || true; done
    terminals=
}
node3_pid() {
    grep -oP -m1 '^node3 .* pid \\K[0-9]+' ../00.log
}
"""


def step(commands: str, shown: str) -> str:
    """Return the shell code for what a reader does with a block."""
    commands = commands.removeprefix("uv tool install git+URL\n")
    for command, condition in STARTED.items():
        if command in commands:
            start = shlex.join(["in_new_terminal", commands, condition])
            return f"press_ctrl_c; {start}" if command == "kvstore serve" else start
    commands = commands.replace(" PID\n", " $(node3_pid)\n")
    if "rolled back" in shown or commands.endswith("kvstore doctor\n"):
        commands = f"{commands.rstrip()} && exit 1\ntrue\n"
    return f"{{\n{commands}}} >$log 2>&1"


@pytest.mark.timeout(SECONDS + 30)
@pytest.mark.parametrize(
    ("page", "outcome"),
    [
        pytest.param("docs/guides/tutorial.md", "rolled back", marks=needs("nginx")),
        ("docs/guides/teams.md", "committed"),
        ("README.md", "rolled back"),
    ],
)
def test_steps_work_in_order_in_an_empty_folder(page: str, outcome: str, tmp_path: Path) -> None:
    if subprocess.run([*ISOLATED, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs a network namespace, because the pages use fixed ports")
    text = (ROOT / page).read_text("utf-8")
    blocks = [block for block in BLOCK.findall(text) if not block[0].startswith("make run")]
    assert any(outcome in shown for _, shown in blocks)
    steps = [f"log=../{number:02}.log; {step(*block)}" for number, block in enumerate(blocks)]
    (tmp_path / "empty").mkdir()
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        [*ISOLATED, "bash", "-c", "\n".join([PRELUDE, *steps])],
        cwd=tmp_path / "empty",
        env=environment() | {"PATH": path, "no_proxy": "*", "XDG_STATE_HOME": str(tmp_path)},
        stdin=subprocess.DEVNULL,
        start_new_session=True,
        timeout=SECONDS,
        check=False,
    )
    outputs = [log.read_text() for log in sorted(tmp_path.glob("*.log"))]
    assert done.returncode == 0, "\n".join(outputs)
    for (_, shown), output in zip(blocks, outputs, strict=True):
        assert "cannot check" not in output
        pattern = ".*".join(re.escape(part.strip()) for part in shown.split("…"))
        assert re.search(pattern, output, re.DOTALL), output

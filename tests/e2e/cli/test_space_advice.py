"""The advice in errors about space works when it is followed, also if history fills the quota."""

import json
import re
import shlex
from typing import Any

import pytest

from tests.e2e.commands import kvstore
from tests.e2e.processes import wait_for

PREFIX = "my config/"
VALUE = "x" * 5000


class Shell:
    """The CLI, with one endpoint."""

    def __init__(self, url: str) -> None:
        self._endpoint = f"--endpoints={url}"

    def attempt(self, *arguments: str) -> tuple[int, str]:
        done = kvstore(self._endpoint, *arguments)
        return done.returncode, (done.stdout + done.stderr).decode()

    def run(self, *arguments: str) -> str:
        code, output = self.attempt(*arguments)
        assert code == 0, output
        return output

    def fill(self) -> str:
        """Write until a put is rejected, and return the error."""
        for number in range(100):
            code, output = self.attempt("put", f"{PREFIX}{number % 4}", VALUE)
            if code:
                return output
        raise AssertionError("the quota was not reached")

    def compact(self) -> tuple[int, str]:
        header = json.loads(self.run("get", "a", "-w", "json"))["header"]
        return self.attempt("compaction", str(header["revision"]), "--physical")

    def follow(self, advice: str, option: str, value: str) -> None:
        """Run the ``policy update`` that the advice gives for an option."""
        match = re.search(rf"'kvstore (policy update (?:PREFIX|'[^']+') {option}) [A-Z]+'", advice)
        assert match, advice
        self.run(*shlex.split(match[1].replace("PREFIX", shlex.quote(PREFIX))), value)

    def can_write(self) -> bool:
        return not self.attempt("put", f"{PREFIX}new", VALUE)[0]


@pytest.mark.parametrize(("option", "value"), [("--keep-history", "0"), ("--quota", "1MB")])
def test_prefix_that_history_fills(new_cluster: Any, option: str, value: str) -> None:
    shell = Shell(new_cluster(size=1).urls[0])
    shell.run("policy", "set", PREFIX, "--keep-history=90d", "--quota=50KB", "--secret")
    shell.fill()
    shell.run("del", "--prefix", PREFIX)
    assert shell.compact()[0] == 0
    shell.follow(shell.fill(), option, value)
    assert shell.can_write()
    assert "yes" in shell.run("policy", "list"), "the values are still secret"
    assert "already discarded" in shell.attempt("compaction", "2")[1]


@pytest.mark.long
def test_store_that_history_fills(new_cluster: Any) -> None:
    cluster = new_cluster(flags=["--quota-backend-bytes=100000"])
    shell = Shell(cluster.urls[0])
    shell.run("policy", "set", PREFIX, "--keep-history=90d")
    error = shell.fill()
    wait_for("the alarm", lambda: "NOSPACE" in shell.run("alarm", "list"), 20)
    problems = json.loads(shell.attempt("doctor", "-w", "json")[1])["problems"]
    remedy = next(each["remedy"] for each in problems if each["id"] == "no-space")
    for advice, limit in ((shell.run("endpoint", "status"), "30d"), (remedy, "7d"), (error, "1")):
        shell.follow(advice, "--keep-history", limit)
    assert shell.compact()[0] == 0
    wait_for("the alarm to clear", shell.can_write, 30)


@pytest.mark.long
def test_shorter_history_needs_no_second_compaction(new_cluster: Any) -> None:
    shell = Shell(new_cluster(size=1, flags=["--quota-backend-bytes=100000"]).urls[0])
    shell.run("policy", "set", PREFIX, "--keep-history=90d")
    advice = shell.fill()
    shell.run("del", "--prefix", PREFIX)
    assert shell.compact()[0] == 0
    assert "compact if keys changed since the last compaction" in advice
    shell.follow(advice, "--keep-history", "0")
    assert "needs no second compaction" in shell.compact()[1]
    wait_for("the alarm to clear", shell.can_write, 30)

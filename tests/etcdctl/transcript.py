"""Transcripts of etcdctl commands and their output, normalized for comparison."""

import json
import re
import shlex
from itertools import zip_longest
from typing import Final

from tests.e2e.processes import wait_for
from tests.etcdctl.tool import Tool, running, without_attempts

READY_SECONDS: Final = 40.0

_MEASURED: Final = (
    (re.compile(r'("raft_?[tT]erm"|"RaftTerm" :|"raftIndex"|"raftAppliedIndex")[: ]+\d+'), r"\1 n"),
    (re.compile(r'("hash"|"compact_revision"|"dbSize(?:InUse)?")[: ]+-?\d+'), r"\1 n"),
    # Durations vary between runs.
    (re.compile(r"took = [\d.]+\w+"), "took = t"),
    (re.compile(r'(remaining\(|"ttl":|"TTL" : )\d+'), r"\1some"),
    # IDs are padded to the longest one, with spaces or with dashes under a heading.
    (re.compile(r"-{3,}"), "---"),
    (re.compile(r"  +"), " "),
    # Any node may have served the request.
    (re.compile(r'("member_id"|"MemberID" :|"member_id" :)[: ]*<member \w+>'), r"\1 <member>"),
)
_UNORDERED: Final = (
    "member list", "member add", "endpoint health", "defrag", "lease timetolive", "watch -i",
)  # fmt: skip
"""Commands whose output order is unspecified."""


class Transcript:
    """The commands run against one system, each with its normalized output.

    Args:
        tool: Runs the commands.
    """

    def __init__(self, tool: Tool) -> None:
        self.tool = tool
        self.lines: list[tuple[str, str]] = []
        self._names: dict[str, str] = {}
        for kind, urls in (("client", tool.system.urls), ("peer", tool.system.peer_urls)):
            for number, url in enumerate(urls):
                self._names[url] = self._names[url.partition("//")[2]] = f"<{kind} {number}>"

    # --- Running commands -------------------------------------------------------------------------

    def wait_ready(self) -> None:
        """Wait until every endpoint is healthy, then record the member IDs."""
        urls = self.tool.system.urls

        def healthy() -> bool:
            results = (self.tool.run("endpoint", "health", f"--endpoints={url}") for url in urls)
            return all(result.returncode == 0 for result in results)

        wait_for(f"{self.tool.system.name} is healthy", healthy, READY_SECONDS)
        self.learn_members()

    def learn_members(self) -> None:
        """Record the member IDs in both formats that etcdctl prints."""
        response = json.loads(self.tool.ask("member", "list", "-w", "json"))
        header = response["header"]
        self.name(header["cluster_id"], "<cluster>")
        for member in response["members"]:
            self.name(member["ID"], f"<member {member.get('name') or 'without a name'}>")

    def name(self, number: int, name: str) -> None:
        """Register a placeholder name for an ID."""
        self._names[f"{number:x}"] = name
        self._names[f"{number:016x}"] = name
        self._names[str(number)] = name

    def run_lines(self, text: str) -> None:
        """Run one shell-quoted command per line; the words after ``<<<`` are lines of stdin."""
        for line in text.strip().splitlines():
            command, _, typed = line.partition(" <<< ")
            self.run(*shlex.split(command), stdin="".join(f"{it}\n" for it in shlex.split(typed)))

    def run(self, *arguments: str, stdin: str = "") -> None:
        """Run a command and record its exit code, stdout and stderr, omitting ``--endpoints``."""
        result = self.tool.run(*arguments, stdin=stdin)
        errors = without_attempts(result.stderr)
        command = " ".join(word for word in arguments if not word.startswith("--endpoints="))
        self.record(command, f"exit {result.returncode}\n{result.stdout}{errors}")

    def record(self, command: str, output: str) -> None:
        """Record a command and its output."""
        if command.startswith(_UNORDERED):
            output = in_order(self.comparable(output))
        self.lines.append((self.comparable(command), self.comparable(output)))

    def follow(self, *arguments: str, count: int, stdin: str = "") -> None:
        """Run a streaming command, interrupt it after ``count`` lines and record its output."""
        with running(self.tool, *arguments, stdin=stdin) as watching:
            watching.printed(count)
            self.record(" ".join(arguments), watching.interrupt())

    # --- Normalization ----------------------------------------------------------------------------

    def comparable(self, text: str) -> str:
        """Replace the values that always differ between systems."""
        for value in sorted(self._names, key=len, reverse=True):
            text = re.sub(rf"(?<![\w.]){re.escape(value)}(?![\w])", self._names[value], text)
        for pattern, replacement in _MEASURED:
            text = pattern.sub(replacement, text)
        return text


def in_order(text: str) -> str:
    """Sort the tokens of the output, so that the order of members does not matter."""
    return "\n".join(sorted(re.split(r'[\s,{}\[\]()"]+', text)))


def differences(ours: Transcript, theirs: Transcript) -> list[str]:
    """Describe each command whose output differs between the two systems."""
    return [
        f"$ etcdctl {our_command}\n--- kvstore\n{output}\n--- etcd, {their_command}\n{other}"
        for (our_command, output), (their_command, other) in zip_longest(
            ours.lines, theirs.lines, fillvalue=("", "nothing more")
        )
        if (our_command, output) != (their_command, other)
    ]

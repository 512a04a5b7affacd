"""The loops that a user writes around curl to follow a value."""

import json
import re
import shlex
import subprocess
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, Final, NamedTuple

from tests.e2e.following.values import ELECTION, ERROR, KEY, NEW, OLD
from tests.e2e.forking import ROOT

_WAIT_SECONDS: Final = 5
_TIMEOUT: Final = ("-m", str(_WAIT_SECONDS + 15))
_WAIT: Final = ("-d", f"wait={_WAIT_SECONDS}s")
_TIMED_OUT: Final = 28
"""The exit code of curl after ``--max-time``."""


class Position(NamedTuple):
    """A pattern that finds a position in a response, and curl's option that sends it back."""

    pattern: str
    option: str
    template: str


REVISION: Final = Position(r"(?im)^X-Kvstore-Revision: (.*)$", "-d", "revision={}")
ETAG: Final = Position(r"(?im)^ETag: (.*)$", "-H", "If-None-Match: {}")
INDEX: Final = Position(r"(?im)^X-Consul-Index: (.*)$", "-d", "index={}")
DIGEST: Final = Position(r'"digest":"([^"]+)"', "-d", "digest={}")


def documented_options(page: str) -> list[str]:
    """Return the options with which a page of the docs follows a stream."""
    (options,) = re.findall(r"curl -sSN (.*) '?http://", (ROOT / "docs" / page).read_text("utf-8"))
    return shlex.split(options)


class Curl:
    """A loop around curl, in a thread."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._stopped = threading.Event()
        self._process: subprocess.Popen[str] | None = None
        self._lock = threading.Lock()

    def output(self) -> str:
        return "".join(self._lines)

    @contextmanager
    def running(self, loop: Callable[[Curl], None]) -> Iterator[None]:
        thread = threading.Thread(target=loop, args=[self])
        thread.start()
        try:
            yield
        finally:
            with self._lock:
                self._stopped.set()
                if self._process is not None:
                    self._process.kill()
            thread.join()

    def _run(self, *arguments: str) -> Generator[str]:
        """Yield the lines of a response, including its head."""
        with self._lock:
            if self._stopped.is_set():
                return
            command = ["curl", "-siN", *arguments]
            process = self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        with process:
            assert process.stdout is not None
            try:
                yield from process.stdout
            except GeneratorExit:
                process.kill()
                raise

    def _fail(self) -> None:
        self._lines.append(f"{ERROR}\n")
        self._stopped.wait(2)

    def poll(self, url: str, positions: Sequence[Position]) -> None:
        """Long-poll. Every response must have the first position, even a 304."""
        known: dict[Position, tuple[str, str]] = {}
        while not self._stopped.is_set():
            wait = [word for pair in (_WAIT, *known.values()) for word in pair] if known else []
            text = "".join(self._run("-G", *_TIMEOUT, url[:-1], *wait))
            is_success = text.startswith(("HTTP/1.1 200", "HTTP/1.1 304"))
            if is_success and re.search(positions[0].pattern, text):
                self._lines.append(text.partition("\n\n")[2])
                for position in positions:
                    if match := re.search(position.pattern, text):
                        known[position] = (position.option, position.template.format(match[1]))
                continue
            if text.startswith("HTTP/1.1 400"):
                # The revision is from before a restore.
                known = {}
            self._fail()

    def await_rollout(self, url: str) -> None:
        """Long-poll until a rollout ends. It counts as ``OLD`` until then."""
        while not self._stopped.is_set():
            text = "".join(self._run("-G", *_TIMEOUT, url, *_WAIT))
            if text.startswith("HTTP/1.1 200"):
                state = json.loads(text.partition("\n\n")[2])["rollouts"][0]["state"]
                self._lines.append(NEW if state == "aborted" else state)
                return
            if text.startswith("HTTP/1.1 304"):
                self._lines.append(f"{OLD}\n")
            else:
                self._fail()

    def stream(self, url: str) -> None:
        """Follow server-sent events with the guide's options, and resume after the last ID."""
        options = documented_options("reference/ways.md")
        position: list[str] = []
        while not self._stopped.is_set():
            for line in self._run(*options, *position, f"{url}watch"):
                self._lines.append(line)
                if line.startswith("id: "):
                    position = ["-H", f"Last-Event-ID: {line[4:].strip()}"]
                elif line.startswith(("event: compacted", "HTTP/1.1 400")):
                    position = self._read_again(url[:-1]) or position
            self._fail()

    def _read_again(self, url: str) -> list[str]:
        """Read a value, and return the option that resumes after it, or nothing after a failure.

        A stream without a position would miss the changes between the read and its start.
        """
        text = subprocess.run(
            ["curl", "-si", *_TIMEOUT, url], capture_output=True, text=True, check=False
        ).stdout
        revision = re.search(REVISION.pattern, text)
        if not (text.startswith("HTTP/1.1 200") and revision):
            return []
        self._lines.append(text.partition("\n\n")[2])
        return ["-H", f"Last-Event-ID: {revision[1]}"]

    def watch(self, member: str, options: Sequence[str]) -> None:
        """Follow ``/v3/watch`` from the last revision, and read again after a compaction."""
        key = {"key": b64encode(KEY.encode()).decode()}
        revision = 0
        while not self._stopped.is_set():
            if not revision:
                for read in self._call(f"{member}/v3/kv/range", key, options):
                    self._record(read["kvs"][0])
                    revision = int(read["header"]["revision"])
                continue
            request = {"create_request": key | {"start_revision": revision + 1}}
            with closing(self._call(f"{member}/v3/watch", request, options)) as responses:
                for response in responses:
                    if response.get("canceled"):
                        revision = 0
                        break
                    for event in response.get("events", ()):
                        self._record(event["kv"])
                        revision = int(response["header"]["revision"])

    def observe(self, member: str, options: Sequence[str]) -> None:
        """Follow an election's leader. Each request starts with the current one."""
        request = {"name": b64encode(ELECTION.encode()).decode()}
        while not self._stopped.is_set():
            for response in self._call(f"{member}/v3/election/observe", request, options):
                self._record(response["kv"])

    def _call(self, url: str, body: object, options: Sequence[str]) -> Generator[Any]:
        """Yield the responses to a call of etcd's JSON API, and record its failure.

        Reaching the time limit is a failure only if the member has not responded at all.
        """
        has_responded = False
        with closing(self._run(*options, url, "-d", json.dumps(body))) as lines:
            for message in (json.loads(line) for line in lines if line.startswith("{")):
                if "error" in message:
                    self._fail()
                    return
                has_responded = True
                yield message.get("result", message)
        if not (has_responded and self._process and self._process.returncode in (0, _TIMED_OUT)):
            self._fail()

    def _record(self, kv: dict[str, str]) -> None:
        self._lines.append(b64decode(kv["value"]).decode() + "\n")

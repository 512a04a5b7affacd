"""A server under comparison: a real process on free loopback ports, called over HTTP."""

import contextlib
import http.client
import json
import shlex
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, Protocol

from tests.conformance.calls import LOGIN, ROOT, WATCH, Call
from tests.conformance.responses import Response, comparable
from tests.e2e.cluster import HOST, Cluster
from tests.e2e.processes import wait_for

CALL_SECONDS: Final = 15.0
OK: Final = 200

# Low limits are reached often. With a 5 s election timeout, the minimum lease TTL is 8 s, longer
# than any sequence, so leases end only when revoked. Progress notifications every 100 ms show when
# a historical watcher has caught up.
FLAGS: Final = (
    "--max-txn-ops=8",
    "--max-request-bytes=16384",
    "--heartbeat-interval=500",
    "--election-timeout=5000",
    "--experimental-watch-progress-notify-interval=100ms",
    "--bcrypt-cost=4",
)


class Reply(Protocol):
    """The pending reply to one call."""

    def read(self) -> Response:
        """Read the complete response."""

    def lines(self) -> Iterator[Any]:
        """Yield stream messages as they arrive."""

    def close(self) -> None:
        """Close the connection, even while another thread is reading."""


class HttpReply:
    """The reply to a call on a dedicated HTTP connection."""

    def __init__(self, port: int, path: str, body: bytes, token: str) -> None:
        self._connection = http.client.HTTPConnection(HOST, port, timeout=CALL_SECONDS)
        self._connection.connect()
        self._sock: socket.socket = self._connection.sock
        self._connection.request("POST", path, body, {"Authorization": token} if token else {})

    def read(self) -> Response:
        """Read the complete response."""
        try:
            response = self._connection.getresponse()
            body = response.read()
        except OSError, http.client.HTTPException:
            return Response(0, "the connection was closed without a response")
        finally:
            self._connection.close()
        kind = response.getheader("Content-Type", "").partition(";")[0]
        if kind != "application/json":
            return Response(response.status, body.decode(errors="replace"), kind)
        trees = [json.loads(line) for line in body.split(b"\n") if line.strip()]
        return Response(response.status, trees[0] if len(trees) == 1 else trees, kind)

    def lines(self) -> Iterator[Any]:
        """Yield stream messages as they arrive."""
        self._sock.settimeout(None)
        with contextlib.suppress(OSError, http.client.HTTPException, ValueError, AttributeError):
            yield from map(json.loads, self._connection.getresponse())
        self._connection.close()

    def close(self) -> None:
        """Close the connection, even while another thread is reading."""
        with contextlib.suppress(OSError):
            self._sock.shutdown(socket.SHUT_RDWR)


class Stream:
    """A watch stream that is read by a background thread."""

    def __init__(self, reply: Reply) -> None:
        self.lines: list[Any] = []
        self.ended = False
        self._reply = reply
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        for line in self._reply.lines():
            self.lines.append(line)
        self.ended = True

    def results(self) -> list[dict[str, Any]]:
        """Return the messages received so far."""
        return [line["result"] for line in self.lines if "result" in line]

    def close(self) -> None:
        """Close the stream."""
        self._reply.close()
        self._thread.join(CALL_SECONDS)


def shell_line(call: Call, body: bytes, token: str) -> str:
    """Format a call as a shell command. A login sets the token variable for later commands."""
    words = shlex.quote(body.decode(errors="backslashreplace"))
    header = f'-H "Authorization: {token}" ' if token else ""
    line = f'curl -sS {header}"$URL{call.url_path}" --data-binary {words}'
    if call.path == WATCH:
        return line.replace("-sS", "-sSN") + " &"
    if call.path == LOGIN:
        return f'TOKEN_{call.body.get("name")}=$({line} | sed \'s/.*"token":"\\([^"]*\\).*/\\1/\')'
    return line


class Server:
    """A server and the state learned from its responses.

    Attributes:
        names: Placeholder names, by server-specific value.
        tokens: The latest token of each user.
        revision: The current revision; ``start`` is the revision at which the sequence began.
        compacted: The latest compacted revision.
        shell_lines: The calls of the sequence as shell commands.
    """

    def __init__(self, directory: Path, *, etcd: bool) -> None:
        self.cluster = Cluster(directory, size=1, flags=FLAGS, etcd=etcd)
        self.port = self.cluster.members[0].node.client_port
        self.names = {self.cluster.urls[0]: "<client>", self.cluster.peer_urls[0]: "<peer>"}
        self.tokens: dict[str, str] = {}
        self.guarded = False
        self.revision = self.start = self.compacted = 0
        self.streams: list[Stream] = []
        self.shell_lines: list[str] = []
        self._waiting: tuple[Call, bytes, Reply] | None = None

    def begin(self) -> None:
        """Start the server.

        Raises:
            AssertionError: The server did not become ready.
        """
        self.cluster.start()
        status = self.ask("/maintenance/status")
        self.names |= {
            status["header"]["cluster_id"]: "<cluster>",
            status["header"]["member_id"]: "<member>",
            status["version"]: "<version>",
        }
        self.start = self.revision
        wait_for("the leader starts the lease clock", self._keeps_time, CALL_SECONDS)
        self.shell_lines.clear()

    def _keeps_time(self) -> bool:
        """Return whether a new lease's remaining TTL is within its granted TTL.

        A leader starts the lease clock on its first tick, which takes up to half a second here.
        Leases granted earlier are extended by an election timeout, as after any leader change.
        """
        self.ask("/lease/grant", {"TTL": 100, "ID": 1})
        left = int(self.ask("/lease/timetolive", {"ID": 1})["TTL"])
        self.ask("/lease/revoke", {"ID": 1})
        return left <= 100

    def close(self) -> None:
        """Stop the server."""
        self.hang_up()
        self.cluster.close()

    # --- Calls --------------------------------------------------------------------------------

    def send(self, call: Call) -> None:
        """Send a call. Call ``receive`` before sending the next one."""
        body, token = self._prepared(call)
        self._waiting = call, body, self.reply(call, body, token)

    def _prepared(self, call: Call) -> tuple[bytes, str]:
        """Return the body and token to send for a call."""
        if call.user == "root" and self.guarded and "root" not in self.tokens:
            self.ask(LOGIN, ROOT)
        token = self.tokens.get(call.user, "")
        body = call.payload(self.revision, self.start)
        self.shell_lines.append(shell_line(call, body, f"$TOKEN_{call.user}" if token else ""))
        return body, token

    def reply(self, call: Call, body: bytes, token: str) -> Reply:
        """Send the request. Subclasses override this to use another protocol."""
        return HttpReply(self.port, call.url_path, body, token)

    def receive(self) -> Response:
        """Return the response to the last call sent."""
        assert self._waiting is not None, "nothing was sent"
        call, body, reply = self._waiting
        response = reply.read()
        if response.status == OK and isinstance(response.body, dict):
            header = response.body.get("header") or {}
            self.revision = max(self.revision, int(header.get("revision", 0)))
            self._learn(call, body, response.body)
        return response

    def _learn(self, call: Call, body: bytes, response_body: Any) -> None:
        if call.path == LOGIN:
            self.tokens[call.body["name"]] = response_body["token"]
        elif call.path == "/auth/disable":
            self.guarded = False
            self.tokens.clear()
        elif call.path.startswith("/auth/"):
            # Some of these calls invalidate tokens.
            self.guarded |= call.path == "/auth/enable"
            self.tokens.pop("root", None)
        elif call.path == "/kv/compaction":
            # The message may be followed by trailing data.
            request, _ = json.JSONDecoder().raw_decode(body.decode() or "{}")
            self.compacted = int(request.get("revision") or 0)

    def ask(self, path: str, body: Any = None, user: str = "") -> Any:
        """Make a call that must succeed, and return the response body."""
        self.send(Call(path, {} if body is None else body, user))
        response = self.receive()
        assert response.status == OK, f"{self.cluster.name} {path}: {response}"
        return response.body

    def open(self, call: Call) -> Stream:
        """Open a watch stream."""
        stream = Stream(self.reply(call, *self._prepared(call)))
        self.streams.append(stream)
        return stream

    def comparable(self, tree: Any) -> Any:
        """Normalize the fields of a response that always differ between servers."""
        return comparable(tree, self.names, self.start)

    # --- Between sequences --------------------------------------------------------------------

    def hang_up(self) -> None:
        """Close all streams."""
        for stream in self.streams:
            stream.close()
        self.streams.clear()

    def empty(self) -> None:
        """Reset the server to an empty store with no users or history.

        Raises:
            AssertionError: The reset failed.
        """
        self.hang_up()
        if self.guarded:
            self.ask("/auth/disable", user="root")
        for user in self.ask("/auth/user/list").get("users", []):
            self.ask("/auth/user/delete", {"name": user})
        for role in self.ask("/auth/role/list").get("roles", []):
            self.ask("/auth/role/delete", {"role": role})
        for lease in self.ask("/lease/leases").get("leases", []):
            self.ask("/lease/revoke", {"ID": lease["ID"]})
        # A revision cannot be compacted twice.
        self.ask("/kv/put", {"key": b"\0"})
        self.ask("/kv/deleterange", {"key": b"\0", "range_end": b"\0"})
        self.ask("/kv/compaction", {"revision": self.revision, "physical": True})
        self.start = self.revision
        self.tokens.clear()
        self.shell_lines.clear()

"""Watch events grouped by watcher. Servers may batch events differently, but not reorder them."""

from typing import Any, Final

from tests.conformance.calls import Call
from tests.conformance.servers import Server, Stream

FENCE_KEY: Final = b"\xff\xff~fence"
FENCE_ID: Final = 900
FENCE: Final = {"create_request": {"key": FENCE_KEY, "watch_id": FENCE_ID}}
"""The last watcher of each stream. Its response shows that all other watchers were created, and its
event shows that they have caught up.
"""


def is_opened(stream: Stream) -> bool:
    """Return whether every watcher on the stream has received its first response."""
    return stream.ended or any(_watcher(message) == FENCE_ID for message in stream.results())


def is_current(stream: Stream, call: Call, revision: int) -> bool:
    """Return whether all watchers, including historical ones, have caught up to a revision."""
    messages = stream.results()
    asked = [request["create_request"] for request in call.body if "create_request" in request]
    responses = [message for message in messages if message.get("created")]
    late = {
        _watcher(response)
        for creation, response in zip(asked, responses, strict=False)
        if "progress_notify" in creation and not response.get("canceled")
    }
    seen = 0
    for message in messages:
        events = message.get("events", [])
        if events and _watcher(message) == FENCE_ID:
            seen = int(events[-1]["kv"]["mod_revision"])
        elif not events and not message.get("created"):
            # The watcher was canceled or reported its progress.
            late.discard(_watcher(message))
    return stream.ended or (seen >= revision and not late)


def _watcher(message: dict[str, Any]) -> int:
    return int(message.get("watch_id", 0))


def events_by_watcher(stream: Stream, server: Server) -> dict[str, list[Any]]:
    """Return each watcher's creation, events and cancellation, without progress notifications."""
    by_watcher: dict[str, list[Any]] = {}
    last_revision: dict[int, str] = {}
    for line in list(stream.lines):
        message = line.get("result", {})
        watcher, events = _watcher(message), message.get("events", [])
        entries = by_watcher.setdefault(str(watcher) if message else "stream", [])
        if not message or message.get("created") or message.get("canceled"):
            entries.append(server.comparable(line))
        if events and events[0]["kv"]["mod_revision"] == last_revision.get(watcher):
            entries.append("one revision came in two responses")
        for event in events:
            last_revision[watcher] = event["kv"]["mod_revision"]
            entries.append(server.comparable(event))
    return {watcher: entries for watcher, entries in by_watcher.items() if entries}

"""Tests for viewing and editing a single key."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from kvstore.client import Client
from tests.e2e.cluster import Cluster
from tests.support.tools import needs

if TYPE_CHECKING:
    from playwright.sync_api import Page, Route

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"
UNUSUAL_KEYS = [
    MARKUP.encode(), b"a b'c\"d$e`f\\g", b"-dash", "\N{GRINNING FACE}".encode(), b"\xff\xfe\n",
    b"line\nend\n", b"a/../b", b"%41?x=1#y&z", b"[1]{2}", b"\x1b[31mred",
]  # fmt: skip


SHOWN = """async (bytes) => {
    const { printable } = await import("./lib/bytes.js");
    return printable(Uint8Array.from(bytes));
}"""
"""Returns a key's display name."""


def open_key(page: Page, key: bytes | str, query: str = "") -> None:
    path = quote(key, safe="/").replace("/../", "%2F..%2F")
    page.evaluate("target => { location.hash = target }", f"#/key/{path}{query}")


def displayed_value(page: Page) -> str:
    """Return the displayed value."""
    content = page.locator(".value .content").first
    content.wait_for()
    return content.inner_text()


def edit(page: Page, text: str) -> None:
    """Enter a new value and submit it."""
    page.get_by_role("button", name="Edit", exact=True).click()
    page.locator("textarea").fill(text)
    page.keyboard.press("Control+Enter")


def value(client: Client, key: bytes | str) -> bytes:
    return client.get(key).kvs[0].value


def test_markup_is_escaped(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put(MARKUP, MARKUP)
    open_key(page, MARKUP)
    assert displayed_value(page) == MARKUP
    assert page.locator("h1").inner_text() == MARKUP
    assert page.locator("main img").count() == 0


def test_value_is_readable_before_the_next_frame(page: Page) -> None:
    script = """async () => {
        const { showValue } = await import("./parts/value.js");
        const value = showValue(new TextEncoder().encode("the value"));
        document.body.append(value);
        return value.querySelector(".content").innerText;
    }"""
    assert page.evaluate(script) == "the value"


def test_read_only_console_explains_itself(
    open_page: Callable[..., Page], shared_cluster: Cluster
) -> None:
    with shared_cluster.client() as client:
        client.put("fixed", "value")
    page = open_page(shared_cluster.urls[0])
    # Simulate a node that runs with --ui-read-only.
    page.route("**/ui/session", fake_read_only)
    page.goto(f"{shared_cluster.urls[0]}/ui/#/key/fixed")
    page.reload()
    assert displayed_value(page) == "value"
    expect(page.get_by_text("This console is read-only")).to_contain_text("--ui-read-only")
    expect(page.get_by_role("button", name="Edit", exact=True)).to_have_count(0)


def fake_read_only(route: Route) -> None:
    """Return the node's session with ``read_only`` set."""
    response = route.fetch()
    route.fulfill(response=response, json={**response.json(), "read_only": True})


def test_json_formatting_preserves_the_content(page: Page, shared_cluster: Cluster) -> None:
    stored = '{"a":1.0,"n":12345678901234567890,"a":"\\u00e9","list":[],"x":{"y":[1,2]}}'
    with shared_cluster.client() as client:
        client.put("json", stored)
        open_key(page, "json")
        text = displayed_value(page)
        assert text.splitlines()[1:4] == [
            '  "a": 1.0,', '  "n": 12345678901234567890,', '  "a": "\\u00e9",',
        ]  # fmt: skip
        assert json.loads(text) == json.loads(stored)
        page.get_by_role("button", name="Text", exact=True).click()
        assert displayed_value(page) == stored
        client.put("json", '{"a": 1,}')
        page.get_by_role("button", name="JSON", exact=True).click()
        page.get_by_text("Invalid JSON").wait_for()


def test_binary_and_large_values_render_promptly(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put("bytes", bytes(range(256)) * 4000)
        client.put("large", "0123456789" * 150_000)
    open_key(page, "bytes")
    assert displayed_value(page).splitlines()[0].startswith("000000  00 01 02")
    open_key(page, "large")
    page.get_by_text("1.4 MiB").first.wait_for()
    page.get_by_role("button", name="Edit", exact=True).click()
    page.locator("textarea").wait_for()


def test_long_value_is_edited_in_chunks_and_saved_whole(
    page: Page, shared_cluster: Cluster
) -> None:
    lines = [f"line {number}\n" for number in range(20_000)]
    with shared_cluster.client() as client:
        client.put("long", "".join(lines))
        open_key(page, "long")
        displayed_value(page)
        page.get_by_role("button", name="Edit", exact=True).click()
        page.get_by_role("button", name="Next part").click()
        page.get_by_label("Find in value").fill("line 15000")
        page.keyboard.press("Enter")
        page.keyboard.type("changed")
        page.get_by_role("button", name="Previous part").click()
        page.get_by_role("button", name="Save").click()
        page.get_by_role("dialog").get_by_role("button", name="Save").click()
        page.get_by_text("Saved as revision").wait_for()
        lines[15_000] = "changed\n"
        assert value(client, "long") == "".join(lines).encode()


def test_save_shows_a_diff_and_keeps_lease_and_line_endings(
    page: Page, shared_cluster: Cluster
) -> None:
    with shared_cluster.client() as client:
        lease = client.lease_grant(600).ID
        client.put("config", "a = 1\r\nb = 2\r\nc = 3", lease=lease)
        open_key(page, "config")
        displayed_value(page)
        edit(page, "a = 1\nb = 5\nc = 3")
        dialog = page.get_by_role("dialog")
        dialog.wait_for()
        assert dialog.locator(".line.removed").inner_text().endswith("b = 2")
        assert dialog.locator(".line.added").inner_text().endswith("b = 5")
        assert value(client, "config") == b"a = 1\r\nb = 2\r\nc = 3"
        page.keyboard.press("Enter")
        page.get_by_text("Saved as revision").wait_for()
        item = client.get("config").kvs[0]
        assert (item.value, item.lease) == (b"a = 1\r\nb = 5\r\nc = 3", lease)


def edit_concurrently(page: Page, client: Client, base: str, mine: str, theirs: str | None) -> None:
    """Edit a value while another client changes it, then open the conflict view."""
    client.put("both", base)
    open_key(page, "both")
    displayed_value(page)
    page.get_by_role("button", name="Edit", exact=True).click()
    page.locator("textarea").fill(mine)
    if theirs is None:
        client.delete("both")
    else:
        client.put("both", theirs)
    page.get_by_text("Your edits are kept").wait_for()
    page.keyboard.press("Control+Enter")
    page.locator(".conflict").wait_for()


def save(page: Page) -> None:
    """Save and confirm."""
    page.keyboard.press("Control+Enter")
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    page.get_by_text("Saved as revision").wait_for()


def test_edits_to_different_lines_merge(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        edit_concurrently(
            page, client, "a = 1\r\nb\r\nc = 3", "a = 7\nb\nc = 3", "a = 1\r\nb\r\nc = 8"
        )
        assert page.get_by_role("radio").count() == 0
        save(page)
        assert value(client, "both") == b"a = 7\r\nb\r\nc = 8"


def test_conflicts_must_be_resolved_before_saving(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        strings = ("a = 1\nb = 2\n-\nc = 3\nd", "a = 7\nb = 2\n-\nd", "a = 1\nb = 8\n-\nc = 9\nd")
        edit_concurrently(page, client, *strings)
        radios = page.get_by_role("radio")
        expect(radios).to_have_count(5)
        assert page.get_by_role("radio", checked=True).count() == 0
        button = page.get_by_role("button", name="Save")
        page.get_by_role("group", name="Conflict 1").get_by_label("Theirs").first.check()
        expect(page.get_by_text("1 conflict left")).to_be_visible()
        expect(button).to_be_disabled()
        page.keyboard.press("Control+Enter")
        assert page.get_by_role("dialog").count() == 0
        page.get_by_role("group", name="Conflict 2").get_by_label("Yours").check()
        expect(button).to_be_enabled()
        save(page)
        assert value(client, "both") == b"a = 1\nb = 8\n-\nd"


def test_editing_resumes_after_a_conflict(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        edit_concurrently(page, client, "a", "mine", "theirs")
        page.get_by_role("button", name="Back to your edits").click()
        assert page.locator("textarea").input_value() == "mine"
        page.keyboard.press("Control+Enter")
        page.get_by_label("Both").check()
        page.get_by_role("button", name="Edit the merged value").click()
        assert page.locator("textarea").input_value() == "theirs\nmine"
        save(page)
        assert value(client, "both") == b"theirs\nmine"


def test_concurrently_deleted_key_is_recreated(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        edit_concurrently(page, client, "a", "mine", None)
        page.get_by_role("button", name="Create").click()
        page.get_by_text("Saved as revision").wait_for()
        assert value(client, "both") == b"mine"


def test_remote_changes_refresh_the_value(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put("live", "one")
        open_key(page, "live")
        assert displayed_value(page) == "one"
        client.put("live", "two")
        page.locator(".value .content", has_text="two").wait_for()
        client.delete("live")
        page.get_by_text("Key not found").wait_for()


def test_old_version_is_diffed_and_restored(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        for text in ("first", "second", "third"):
            client.put("key", text)
        open_key(page, "key")
        versions = page.locator(".versions li")
        versions.nth(2).wait_for()
        versions.nth(1).locator("summary").click()
        versions.nth(1).locator(".line.removed", has_text="first").wait_for()
        versions.nth(2).locator("summary").click()
        versions.nth(2).get_by_role("button", name="Restore").click()
        page.get_by_role("dialog").get_by_role("button", name="Restore").click()
        page.locator(".value .content", has_text="first").first.wait_for()
        assert value(client, "key") == b"first"


def test_history_reports_compaction(
    open_page: Callable[..., Page], new_cluster: Callable[..., Cluster]
) -> None:
    cluster = new_cluster(size=1)
    with cluster.client() as client:
        (*_, last) = [client.put("key", text) for text in ("first", "second", "third")]
        assert last.header is not None
        client.compact(last.header.revision)
    page = open_page(cluster.urls[0], "#/key/key")
    page.get_by_text("was compacted; only the last value").wait_for()
    assert page.locator(".versions li").count() == 1


def test_save_survives_leader_failure(open_page: Callable[..., Page], cluster: Cluster) -> None:
    page = open_page(cluster.urls[0])
    with cluster.client(30.0) as client:
        client.put("config", "old")
        open_key(page, "config")
        displayed_value(page)
        page.get_by_role("button", name="Edit", exact=True).click()
        page.locator("textarea").fill("typed before the leader was gone")
        # The first member serves the page, so it must stay up.
        leader = cluster.leader()
        if leader is cluster.members[0]:
            target = cluster.followers()[0].status().header
            assert target is not None
            client.move_leader(target.member_id)
            leader = cluster.leader()
        page.keyboard.press("Control+Enter")
        page.get_by_role("dialog").wait_for()
        leader.kill()
        page.keyboard.press("Enter")
        page.get_by_text("Saved as revision").wait_for(timeout=30_000)
        assert value(client, "config") == b"typed before the leader was gone"


@needs("curl")
def test_copied_commands_handle_unusual_keys(page: Page, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        for key in UNUSUAL_KEYS:
            client.put(key, "the value")
    page.evaluate("navigator.clipboard.writeText = async (text) => { window.copied = text }")
    forms: dict[str, list[str]] = {"curl": [], "kvstore": [], "Python": []}
    for key in UNUSUAL_KEYS:
        open_key(page, key)
        page.locator("h1", has_text=page.evaluate(SHOWN, list(key))).wait_for()
        assert displayed_value(page) == "the value"
        for form, commands in forms.items():
            page.get_by_text("Copy as").click()
            page.get_by_role("button", name=form, exact=True).click()
            commands.append(page.evaluate("window.copied"))
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    for form, commands in forms.items():
        program = [sys.executable, "-c"] if form == "Python" else ["bash", "-c"]
        script = "\n".join(
            f"{command}; echo" if form == "curl" else command for command in commands
        )
        done = subprocess.run(
            [*program, script], capture_output=True, env={**os.environ, "PATH": path}, check=False
        )
        assert done.stdout.split() == [b"the", b"value"] * len(UNUSUAL_KEYS), (script, done.stderr)

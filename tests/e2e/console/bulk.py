"""Helpers for bulk export, import and deletion in the console."""

from pathlib import Path

from playwright.sync_api import FilePayload, Page

from kvstore.client import Store

LONG_MS = 60_000
"""The timeout for actions that take several transactions."""


def confirm_action(page: Page, label: str) -> None:
    """Click a button and confirm its dialog."""
    page.get_by_role("button", name=f"{label}…").click()
    page.get_by_role("dialog").get_by_role("button").first.click()


def values(db: Store, prefix: str) -> dict[bytes, bytes]:
    return {item.key_bytes[len(prefix) :]: item.value for item in db.items(prefix)}


def export_as(page: Page, form: str) -> bytes:
    """Export in the given format and return the file."""
    page.get_by_label("Format").select_option(form)
    with page.expect_download() as download:
        page.get_by_role("button", name="Save", exact=True).click()
    return Path(download.value.path()).read_bytes()


def choose_file(page: Page, name: str, content: bytes) -> None:
    file = FilePayload(name=name, mimeType="application/octet-stream", buffer=content)
    page.get_by_label("Choose files").set_input_files(file)

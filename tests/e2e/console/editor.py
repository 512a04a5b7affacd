"""Reads and types in the document editor."""

from playwright.sync_api import Locator, Page, expect


def editor(page: Page) -> Locator:
    """Return the editor's text box."""
    return page.get_by_role("textbox", name="Document")


def text_of(page: Page) -> str:
    """Return a short text. The editor renders only the lines that are near the viewport."""
    expect(editor(page)).to_be_visible()
    return "\n".join(editor(page).locator(".cm-line").all_text_contents())


def set_text(page: Page, text: str) -> None:
    """Replace the text by pasting, which does not indent it."""
    paste = """(editor, text) => {
        const clipboardData = new DataTransfer();
        clipboardData.setData("text/plain", text);
        editor.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
    }"""
    expect(editor(page)).to_be_editable()
    editor(page).press("Control+a")
    editor(page).press("Delete")
    editor(page).evaluate(paste, text)

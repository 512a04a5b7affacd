"""Helpers that operate the console's screens and check their accessibility."""

from urllib.parse import quote

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Locator, Page, expect

SERIOUS = ("serious", "critical")


def faults(page: Page) -> list[str]:
    """Return axe's serious violations and their locations."""
    violations = Axe().run(page).response["violations"]
    return [
        f"{fault['id']}: {fault['help']}: {node['html'][:200]}"
        for fault in violations
        if fault["impact"] in SERIOUS
        for node in fault["nodes"]
    ]


def log_in(page: Page, name: str = "ann") -> None:
    dialog = page.get_by_role("dialog", name="Log in")
    dialog.get_by_label("Name").fill(name)
    dialog.get_by_label("Password").fill(f"{name}-secret")
    dialog.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("button", name=f"Log out {name}")).to_be_visible()


def log_in_with_password(page: Page, name: str, password: str) -> None:
    dialog = page.get_by_role("dialog", name="Log in")
    dialog.get_by_label("Name").fill(name)
    dialog.get_by_label("Password").fill(password)
    dialog.get_by_role("button", name="Log in").click()
    expect(dialog).to_be_hidden()


def press(page: Page, button: str, *fields: tuple[str, str], done: str) -> None:
    """Click a button, fill in its dialog, and confirm. The request may still be in flight."""
    page.get_by_role("button", name=button).click()
    dialog = page.get_by_role("dialog")
    for label, text in fields:
        dialog.get_by_label(label, exact=True).fill(text)
    dialog.get_by_role("button", name=done, exact=True).click()
    expect(dialog).to_be_hidden()


def open_level(page: Page, prefix: str = "", query: str = "") -> None:
    page.evaluate("target => { location.hash = target }", f"#/keys/{quote(prefix)}{query}")


def row(page: Page, name: str) -> Locator:
    """Locate the row of a key or prefix by its full name."""
    return page.locator(f".tree .row[title={name!r}]")

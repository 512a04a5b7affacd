"""Fixtures that open the console of real nodes in a browser.

Playwright drives Debian's Chromium, and tests are skipped if it is missing. Any unhandled error on
the page fails the test.
"""

import json
import shutil
from collections.abc import Callable, Iterator
from typing import Any, Final

import pytest
from playwright.sync_api import Browser, FilePayload, Page, Playwright, expect, sync_playwright

from kvstore.client import Store, connect
from kvstore.member.console.static_files import DIRECTORY
from tests.e2e.chromium import start_chromium
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for

CHROMIUM: Final = (
    # Playwright's own choice for headless runs. It has no browser interface to load for each test.
    shutil.which("chromium-headless-shell")
    or shutil.which("chromium")
    or shutil.which("chromium-browser")
)
CHROMIUM_FLAGS: Final = (
    "--disable-gpu",
    "--in-process-gpu",
    # This replaces Playwright's own list, which has the first two features.
    "--enable-features=CDPScreenshotNewSurface,SkipListAccountsWithoutGaiaCookies,"
    "NetworkServiceInProcess2",
)
"""With fewer processes, a page takes a seventh less CPU time to load."""
TIMEOUT_MS: Final = 15_000
"""Generous, because other tests may be sharing two cores."""
PREFIXES: Final = ("bulk/", "copy/", "feed/", "find/", "gateway/", "past/", "services/billing/")
"""The prefixes that the screen tests write to."""

expect.set_options(timeout=TIMEOUT_MS)

OpenPage = Callable[..., Page]


def launch(playwright: Playwright) -> Browser:
    """Start Chromium for the console."""
    return start_chromium(playwright, CHROMIUM, CHROMIUM_FLAGS)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Launch one browser per test module. Each page gets its own cookies and storage.

    The scope is a module because no other event loop can run in Playwright's thread while it is
    active, and other modules need theirs.
    """
    if CHROMIUM is None:
        pytest.skip("needs Debian's package chromium")
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = launch(playwright)
        yield browser
        browser.close()


@pytest.fixture
def open_page(browser: Browser) -> Iterator[OpenPage]:
    """Return a factory: ``open_page(url, "#/keys/config/", **context_options)``."""
    contexts = []
    errors: list[str] = []

    def open_page(url: str, place: str = "", **options: Any) -> Page:
        context = browser.new_context(**options)
        context.set_default_timeout(TIMEOUT_MS)
        contexts.append(context)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("dialog", lambda dialog: errors.append(f"unexpected dialog: {dialog.message!r}"))
        page.goto(f"{url}/ui/{place}")
        return page

    yield open_page
    for context in contexts:
        context.close()
    assert not errors, "the page raised errors"


@pytest.fixture
def page(open_page: OpenPage, shared_cluster: Cluster) -> Page:
    """Open the console of the shared cluster, on a screen that shows no keys."""
    return open_page(shared_cluster.urls[0], "#/cluster/")


@pytest.fixture
def db(shared_cluster: Cluster) -> Iterator[Store]:
    """Connect to the shared cluster, clearing ``PREFIXES`` before and after the test."""
    with connect(shared_cluster.urls) as db:

        def clear() -> None:
            for prefix in PREFIXES:
                db.delete_prefix(prefix, force=True)

        clear()  # The previous test's page may have written after its cleanup.
        yield db
        clear()


def go(page: Page, place: str) -> None:
    """Open a screen, such as ``keys/config/``."""
    page.goto(f"{page.url.partition('#')[0]}#/{place}")


def choose_file(page: Page, name: str, text: str) -> None:
    """Choose a file on the Import tab."""
    file = FilePayload(name=name, mimeType="application/octet-stream", buffer=text.encode())
    page.get_by_label("Choose files").set_input_files(file)


def document(page: Page, prefix: str) -> str:
    """Return a prefix's document as JSON text, which shows its types and its order."""
    url = f"{page.url.partition('/ui/')[0]}/v1/config?prefix={prefix}&format=json"
    return json.dumps(page.request.get(url).json())


def wait_for_preload(page: Page) -> None:
    """Wait until the page has preloaded all screens and the member list."""
    names = "performance.getEntriesByType('resource').map(({ name }) => name.split('/').at(-1))"
    last = {"cluster", *(path.name for path in (DIRECTORY / "screens").iterdir())}
    last.remove("document_editor.js")  # loaded on demand
    wait_for("all screens are loaded", lambda: last <= set(page.evaluate(names)), 45.0)

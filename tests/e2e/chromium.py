"""Starts Chromium through Playwright."""

import os
from collections.abc import Sequence

from playwright.sync_api import Browser, Error, Playwright


def start_chromium(playwright: Playwright, program: str | None, flags: Sequence[str]) -> Browser:
    """Start a browser. Its sandbox does not work for root."""
    arguments = [*flags, *(["--no-sandbox"] if os.geteuid() == 0 else [])]
    try:
        return playwright.chromium.launch(executable_path=program, args=arguments)
    except Error:
        # Chromium occasionally crashes as it starts, before it has loaded any of our pages.
        return playwright.chromium.launch(executable_path=program, args=arguments)

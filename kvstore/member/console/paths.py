"""The console's paths and upload limit, which the server needs before the console has loaded."""

from typing import Final

UI: Final = "/ui"
CONVERT_PATH: Final = UI + "/convert/"
CHANGE_PATH: Final = UI + "/change"
FILE_BYTES_MAX: Final = 32 * 1024 * 1024
"""Maximum size of a file to parse. ``static/lib/files/document.js`` has the same limit."""

"""The code blocks of the guide that configures DNS resolvers."""

import re
from pathlib import Path
from typing import Final

_PAGE: Final = Path(__file__).parents[3] / "docs/guides/service-discovery.md"
GUIDE: Final = _PAGE.read_text("utf-8").partition("\n## DNS\n")[2]


def block_with(text: str) -> str:
    """Return the guide's code block that contains a string."""
    (block,) = (each for each in re.findall(r"(?s)```\w+\n(.*?)```", GUIDE) if text in each)
    return str(block)

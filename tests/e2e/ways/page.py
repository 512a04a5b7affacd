"""The table and the commands of the page that compares the ways."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[3]
_TEXT: Final = (ROOT / "docs/guides/connecting.md").read_text("utf-8")


def table() -> dict[str, dict[str, str]]:
    """Return the cells by column, for the anchor of each way's section."""
    lines = _TEXT[_TEXT.index("| Way |") :].partition("\n\n")[0].splitlines()
    header, _, *rows = (line.strip("| ").split(" | ") for line in lines)
    return {
        link.partition("(#")[2].rstrip(")"): dict(zip(header[1:], cells, strict=True))
        for link, *cells in rows
    }


def code(anchor: str, language: str) -> str:
    """Return the first code block in a language after a heading."""
    _, section = re.split(rf"(?im)^#+ {anchor.replace('-', ' ')}$", _TEXT)
    return section.partition(f"```{language}\n")[2].partition("```")[0]


def commands(anchor: str) -> list[str]:
    """Return the commands of a section."""
    return re.findall(r"(?m)^\$ (.*)$", code(anchor, "console").replace("\\\n", ""))

"""The table and the commands of the page that compares the ways, and the recipes."""

import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[3]
_PAGES: Final = (
    "docs/reference/ways.md",
    "docs/guides/recipes.md",
    "docs/guides/existing-folder.md",
)
_TEXT: Final = "".join((ROOT / name).read_text("utf-8") for name in _PAGES)


def table() -> dict[str, dict[str, str]]:
    """Return the cells by column, for the anchor of each way's section."""
    lines = _TEXT[_TEXT.index("| Way |") :].partition("\n\n")[0].splitlines()
    header, _, *rows = (line.strip("| ").split(" | ") for line in lines)
    return {
        link.partition("(#")[2].rstrip(")"): dict(zip(header[1:], cells, strict=True))
        for link, *cells in rows
    }


def section(anchor: str) -> str:
    """Return the text between a heading and the next one."""
    _, rest = re.split(rf"(?im)^#+ {anchor.replace('-', ' ')}$", _TEXT)
    return rest.partition("\n##")[0]


def code(anchor: str, language: str) -> str:
    """Return a section's first code block in a language."""
    return section(anchor).partition(f"```{language}\n")[2].partition("```")[0]


def files(anchor: str) -> dict[str, str]:
    """Return the sample files of a recipe, by path."""
    return dict(re.findall(r"(?ms)^`(\S+)`[^\n]*:\n\n```\w+\n(.*?)^```", section(anchor)))


def commands(anchor: str) -> list[str]:
    """Return the commands of a section."""
    return re.findall(r"(?m)^\$ (.*)$", code(anchor, "console").replace("\\\n", ""))

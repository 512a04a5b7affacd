"""A MkDocs hook that ranks tasks first in the site's search, and internals last."""

from typing import Any, Final

BOOSTS: Final = {
    "docs/how-do-i.md": 3.0,
    "docs/reference/python-api.md": 0.2,
    "docs/internals/": 0.2,
    "ARCHITECTURE.md": 0.2,
    "CONTRIBUTING.md": 0.2,
    "CHANGELOG.md": 0.2,
    "bench/": 0.2,
}
"""The factor for a page's score, by the start of its path."""


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    """Set a page's boost. Front matter could do that, but Git hosts display it."""
    for start, boost in BOOSTS.items():
        if page.file.src_uri.startswith(start):
            page.meta["search"] = {"boost": boost}
    return markdown

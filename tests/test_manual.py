"""The manual's links and navigation lead to existing pages and sections."""

import functools
import re
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).resolve().parents[1]
PAGES: Final = sorted(
    [
        *ROOT.glob("*.md"),
        *ROOT.glob("docs/**/*.md"),
        ROOT / "bench/RESULTS.md",
        ROOT / "deploy/helm/README.md",
    ]
)


def prose(page: Path) -> str:
    return re.sub(r"(?s)```.*?```", "", page.read_text("utf-8"))


@functools.cache
def anchors(page: Path) -> set[str]:
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    slugs = {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return slugs | set(re.findall(r'<a id="([\w-]+)">', prose(page)))


def resolves(link: str, source: Path = ROOT / "README.md") -> bool:
    path, _, anchor = link.partition("#")
    target = (source.parent / path).resolve() if path else source
    return target.exists() and (not anchor or anchor in anchors(target))


def test_links_between_pages_resolve() -> None:
    broken = [
        f"{page.relative_to(ROOT)}: {link}"
        for page in PAGES
        for link in re.findall(r"\]\(([^):\s]+)\)", prose(page))
        if not resolves(link, page)
    ]
    assert broken == []


@pytest.mark.long
def test_links_in_messages_alerts_and_examples_resolve() -> None:
    patterns = ("kvstore/**/*.py", "kvstore/**/*.js", "deploy/**/*", "examples/*")
    files = [path for pattern in patterns for path in ROOT.glob(pattern) if path.is_file()]
    text = "\n".join(path.read_text("utf-8") for path in files)
    links = set(re.findall(r"docs/[\w/-]+\.md(?:#[\w-]+)?", text))
    assert links
    assert sorted(link for link in links if not resolves(link)) == []


def test_navigation_lists_each_page_once() -> None:
    navigation = (ROOT / "mkdocs.yml").read_text("utf-8").partition("\nnav:")[2]
    assert sorted(ROOT / page for page in re.findall(r"\S+\.md", navigation)) == PAGES

"""The pages that ``doctor`` names can be opened without a clone."""

import tomllib
from pathlib import Path

import pytest

from kvstore.cli.common import manual

ROOT = Path(__file__).parents[4]


@pytest.mark.parametrize("packages", ["lib/python3.15/site-packages", "Lib/site-packages", "."])
def test_installation_has_every_page_for_users(tmp_path, monkeypatch, packages):
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    for directory, [pattern] in settings["tool"]["setuptools"]["data-files"].items():
        (tmp_path / directory).mkdir(parents=True, exist_ok=True)
        for source in ROOT.glob(pattern):
            (tmp_path / directory / source.name).touch()
    monkeypatch.setattr(manual, "_IMPORT_ROOT", tmp_path / packages)
    for path in ROOT.glob("docs/**/*.md"):
        page = path.relative_to(ROOT)
        if "internals" not in page.parts:
            assert manual.locate_page(str(page)) == f"{tmp_path}/share/doc/kvstore/{page}"


def test_missing_page_refers_to_the_repository():
    assert manual.locate_page("docs/a.md#b") == "docs/a.md in kvstore's repository (section b)"

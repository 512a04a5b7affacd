"""docs/reference/configuration.md matches the settings defined in code."""

import re
from pathlib import Path

from kvstore.member.config.server import default_text, settings
from kvstore.member.config.sources import load
from kvstore.member.config.unsupported import UNSUPPORTED

PAGE = (Path(__file__).parents[4] / "docs" / "reference" / "configuration.md").read_text()


def expected_rows() -> list[str]:
    """Return the rows that the page's tables must contain."""
    rows = [
        f"| `--{flag}` | {default_text(flag).replace('|', ',')} | {setting.help} |"
        for flag, setting in settings().items()
    ]
    names: dict[tuple[str, str], list[str]] = {}
    for flag, absent in UNSUPPORTED.items():
        outcome = "rejected" if absent.is_fatal else "no effect" if absent.silent else "warning"
        names.setdefault((outcome, absent.hint), []).append(f"`--{flag}`")
    return rows + [
        f"| {', '.join(flags)} | {outcome} | {hint} |" for (outcome, hint), flags in names.items()
    ]


def test_the_page_has_a_row_for_each_setting():
    missing = [row for row in expected_rows() if row not in PAGE]
    assert missing == [], "\n".join(["paste into docs/reference/configuration.md:", *missing])
    flags = re.findall(r"^\| `--([a-z0-9-]+)`", PAGE, re.MULTILINE)
    assert len(flags) == len(set(flags)) == len(expected_rows())


def test_the_pages_sample_file_loads():
    (sample,) = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
    loaded = load({"config-file": "c.yaml"}, {}, lambda _: sample.encode())
    assert (loaded.config.name, loaded.warnings) == ("n1", [])

"""Tests for merging, diffing, line endings and format detection."""

import random
from typing import Any

import pytest
from playwright.sync_api import Page

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MERGE = """async (cases) => {
    const { merge } = await import("./parts/merge.js");
    return cases.map((strings) => {
        const parts = merge(...strings);
        if (!parts.every(({ result }) => result)) return null;
        return parts.flatMap(({ result }) => result).join("\\n");
    });
}"""
BOTH = """async (cases) => {
    const { merge } = await import("./parts/merge.js");
    const lines = ({ result, both }) => result ?? both;
    return cases.map((strings) => merge(...strings).flatMap(lines).join("\\n"));
}"""
DIFFERENCES = """async (cases) => {
    const { showDiff } = await import("./parts/diff.js");
    return cases.map((strings) => {
        const lines = showDiff(...strings).querySelectorAll(".line");
        return Array.from(lines, ({ textContent }) => textContent);
    });
}"""
LINE_ENDINGS = """async (cases) => {
    const { toLf, restoreLineEndings } = await import("./parts/line_endings.js");
    return cases.map(([stored, typed]) => restoreLineEndings(stored, typed ?? toLf(stored)));
}"""
FORMATS = """async (strings) => {
    const { formatOf } = await import("./parts/value.js");
    return strings.map((text) => formatOf(new TextEncoder().encode(text)));
}"""
RANDOM_CASES = 500


def edited(rng: random.Random, lines: list[str]) -> str:
    """Remove and insert random lines."""
    result = list(lines)
    for _ in range(rng.randrange(4)):
        place = rng.randrange(len(result) + 1)
        result[place : place + rng.randrange(3)] = rng.choices("abcxy", k=rng.randrange(3))
    return "\n".join(result)


def test_merge_diff_line_endings_and_format_detection(page: Page) -> None:
    merged: dict[tuple[str, str, str], str | None] = {
        ("a\nb\nc\n", "A\nb\nc\n", "a\nb\nC\n"): "A\nb\nC\n",
        ("a\nb\nc", "a\nb\nc\nd", "x\na\nb\nc"): "x\na\nb\nc\nd",
        ("a\nb\nc\nd", "a\nc\nd", "a\nb\nc\nD"): "a\nc\nD",
        ("a", "b", "b"): "b",
        # Adjacent lines, and a line that only one side kept.
        ("a\nb\n", "A\nb\n", "a\nB\n"): None,
        ("a\nb\nc", "a\nc", "a\nB\nc"): None,
        ("a\nb\nc", "a\nc", "a\n\nc"): None,
        ("a", "b", "c"): None,
        ("a", "a\nb", "a\nc"): None,
    }
    assert page.evaluate(MERGE, [list(case) for case in merged]) == list(merged.values())

    both = {
        ("a\nb\nc", "A\nb\nC", "a\nB\nc"): "A\nB\nC",
        ("a\nb\nc", "b\nc", "a\nB\nc"): "B\nc",
        ("a\nb", "a\nB", "a\nx\nb"): "a\nx\nB",
        ("a\nb", "A\nb", "a\nx\nb"): "A\nx\nb",
        ("a", "a\nb\n", "a\nc\n"): "a\nc\nb\n",
    }
    assert page.evaluate(BOTH, [list(case) for case in both]) == list(both.values())

    rng = random.Random(1)
    cases: list[list[str]] = []
    expected: list[str] = []
    for _ in range(RANDOM_CASES):
        lines = rng.choices("abc", k=rng.randrange(1, 8))
        base, other = "\n".join(lines), edited(rng, lines)
        # If one side is unchanged, or both made the same change, the changed text wins.
        cases += [[base, other, base], [base, base, other], [base, other, other]]
        expected += [other] * 3
    assert page.evaluate(MERGE, cases) == expected

    differences = {
        ("a\nb\n", "a\nc\n"): [" a", "\N{MINUS SIGN}removed: b", "+added: c"],
        ("a\nb", "a\nc"): [" a", "\N{MINUS SIGN}removed: b", "+added: c"],
        ("a", "a\n"): ["\N{MINUS SIGN}removed: a", "\\ No newline at end of value", "+added: a"],
        ("", "a"): ["+added: a"],
        ("a\n", "a\n\n"): [" a", "+added:  "],
    }  # fmt: skip
    assert page.evaluate(DIFFERENCES, list(differences)) == list(differences.values())

    ends: list[list[Any]] = [
        ["a\r\nb\nc\r\n", "a\nb\nX\nc\n"],
        ["a\r\nb", "a\nc\nd"],
        ["a", "a\nb"],
    ]
    assert page.evaluate(LINE_ENDINGS, ends) == ["a\r\nb\nX\r\nc\r\n", "a\r\nc\r\nd", "a\nb"]
    stored = ["".join(rng.choices(["a", "\n", "\r\n", "\r"], k=8)) for _ in range(RANDOM_CASES)]
    assert page.evaluate(LINE_ENDINGS, [[text] for text in stored]) == stored

    formats = {
        '{"a": 1': "json", "[1, 2]": "json", "[section]\na = 1": "text", "host=db1": "text",
        "a: 1\nb: 2": "yaml", "# why\n- a\n- b": "yaml", "Note: read\nthis text first": "text",
        "a\0b": "hex", "": "text",
    }  # fmt: skip
    assert page.evaluate(FORMATS, list(formats)) == list(formats.values())


def test_short_diff_names_what_changed(page: Page) -> None:
    long = "word " * 40
    cases = [
        ('{"a": 1, "b": 2}', '{"a": 1, "b": 3}', '"b": 2 → 3'),
        ('{"a": 1}', '{"a": 1, "b": 12345678901234567891}', '"b": 12345678901234567891'),
        ('{"a": 1}', '{\n  "a": 1\n}', "only formatting changed"),
        ("a: 1\nb: 1\nc: 1\n", "a: 2\nb: 2\nc: 2\n", "a: 1 → 2 b: 1 → 2 and 1 more line"),
        ("a:\n  b: 1\n", "a:\nb: 1\n", "b: 1 (whitespace)"),
        (f"{long}x", f"{long}y", "…word word word word x → …word word word word y"),
        ("", "x", "(empty) → x"),
        (None, "a:\n  b: 1\n", "a: b: 1"),
        ("x", "x", "same value"),
        ("\0", "\0\0", "binary, 1 byte → 2 bytes"),
        ("x", "x" * 100_000, "1 byte → 98 KiB"),
    ]
    script = """async (cases) => {
      const { shortDiff } = await import("/ui/parts/short_diff.js");
      const bytes = (text) => (text === null ? null : new TextEncoder().encode(text));
      return cases.map((values) => shortDiff(...values.slice(0, 2).map(bytes)).textContent.trim());
    }"""
    assert page.evaluate(script, [list(case) for case in cases]) == [case[2] for case in cases]

"""Unfinished lines are lexed as bash would, and completions survive its quoting."""

import os
import subprocess

import pytest

from kvstore.cli.completion.bash_lexer import Typed, read, written

BREAKS = " \t\n\"'><=;|&(:"
"""The default value of COMP_WORDBREAKS."""
TEXTS = (
    "plain/key", "two words", "it's", 'say "x"', "a:b=c", "$HOME `id` $(id)", "back\\slash", "a!b",
    "~", "*?[a]{b,c}", "größe", "\x1b[31m\n\t", os.fsdecode(b"\xff\xfe"), "\u202eright",
    "#no", "-x",
)  # fmt: skip


@pytest.mark.parametrize(
    ("line", "words", "word", "fixed_prefix", "quote"),
    [
        ("kvstore get ", ["kvstore", "get"], "", "", ""),
        ("kvstore get co", ["kvstore", "get"], "co", "", ""),
        ("kvstore get a:b/c", ["kvstore", "get"], "a:b/c", "a:", ""),
        ("kvstore --endpoints=a:1", ["kvstore"], "--endpoints=a:1", "--endpoints=a:", ""),
        (r"kvstore get a\:b\ c", ["kvstore", "get"], "a:b c", "", ""),
        ("kvstore get 'it is", ["kvstore", "get"], "it is", "", "'"),
        ("kvstore get a:b'c d", ["kvstore", "get"], "a:bc d", "a:b", "'"),
        ("kvstore get \"a:b\\\"", ["kvstore", "get"], 'a:b"', "", '"'),
        ("kvstore get \"a b\"c", ["kvstore", "get"], "a bc", "", ""),
        ("kvstore get $'a\\tb\\xff", ["kvstore", "get"], os.fsdecode(b"a\tb\xff"), "", "$'"),
        ("kvstore get a\\", ["kvstore", "get"], "a", "", ""),
        ("kvstore get \"a\\", ["kvstore", "get"], "a", "", '"'),
        ("kvstore --user=$WHO get ${WHO}/", ["kvstore", "--user=ann", "get"], "ann/", "", ""),
        ("kvstore get '$WHO' \"$WHO", ["kvstore", "get", "$WHO"], "ann", "", '"'),
        ("kvstore get $ANONYMOUS/", ["kvstore", "get"], "$ANONYMOUS/", "", ""),
    ],
)  # fmt: skip
def test_line_is_split_up_to_the_cursor(monkeypatch, line, words, word, fixed_prefix, quote):
    monkeypatch.setenv("WHO", "ann")
    monkeypatch.delenv("ANONYMOUS", raising=False)
    assert read(line, BREAKS) == Typed(words, word, fixed_prefix, quote, is_file=False)


def test_redirection_target_is_not_an_argument():
    at = read("kvstore get a >out b 2> er", BREAKS)
    assert (at.words, at.word, at.is_file) == (["kvstore", "get", "a", "b"], "er", True)
    assert not read("kvstore get a >out ", BREAKS).is_file
    assert read("kvstore put a <", BREAKS).is_file


@pytest.mark.parametrize("quote", ["", "'", '"', "$'"])
def test_escaped_completion_round_trips_through_bash(quote):
    end = quote[-1:]
    words = [f"x{quote}{written(text, quote)}{end}" for text in TEXTS]
    script = f"printf '%s\\0' {' '.join(words)}"
    # History expansion applies only to interactive input.
    result = subprocess.run(["bash", "-c", os.fsencode(script)], capture_output=True, check=True)
    assert result.stdout.split(b"\0")[:-1] == [b"x" + os.fsencode(text) for text in TEXTS]
    assert all(word.isprintable() for word in words)
    for text, word in zip(TEXTS, words, strict=True):
        assert os.fsencode(read(word, BREAKS).word) == b"x" + os.fsencode(text)

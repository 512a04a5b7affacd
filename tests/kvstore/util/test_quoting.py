"""An advised command gives a shell exactly the words that it was built from."""

import os
import shutil
import subprocess

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.changes.rollouts import next_steps
from kvstore.documents.required_layers import describe_missing
from kvstore.health.rollout_checks import check_rollouts
from kvstore.util.quoting import command, escape_controls, escape_line, prefix_argument

pytestmark = pytest.mark.skipif(not shutil.which("bash"), reason="bash is not installed")

SPECIAL = [*" '\"\\$*?!~#&;|<>(){}[]`-=\n\t\r\x01\x1b\x7f\x85\u202eéa1"]
WORDS = st.one_of(
    st.binary(),
    st.text().map(str.encode),
    st.lists(st.sampled_from(SPECIAL)).map("".join).map(str.encode),
).map(lambda word: word.replace(b"\0", b""))
ODD_PREFIX = b"R&D tools/it's\\$HOME\n\xff/"


def words_of(line: str, locale: str = "C.UTF-8") -> list[bytes]:
    """Return the words that bash makes of a line, with history expansion as at a prompt."""
    script = f"set -o history -H\nprintf '%s\\0' {line}\n".encode()
    environment = {"PATH": os.environ["PATH"], "LC_ALL": locale, "HISTFILE": ""}
    done = subprocess.run(["bash"], input=script, env=environment, capture_output=True, check=True)
    return done.stdout.split(b"\0")[:-1]


@settings(deadline=None)
@given(st.lists(WORDS, min_size=1), st.sampled_from(["C", "C.UTF-8"]))
@example([b"", b"-n", b"*", b"~", b"a\\b", b"\n!!", b"\x01a", b"\xc3", ODD_PREFIX], "C")
def test_shell_gets_exactly_the_words(words: list[bytes], locale: str) -> None:
    line = command(*words)
    assert line.isprintable()
    assert escape_line(line) == escape_controls(line) == line
    assert command(*(word.decode("utf-8", "surrogateescape") for word in words)) == line
    assert words_of(line, locale) == words


def test_ordinary_words_are_unchanged() -> None:
    line = "kvstore del --prefix config/shop-1/db.host --endpoints=http://a:2379,http://b:2379"
    assert command(*line.split()) == line


def test_long_prefix_is_replaced_instead_of_truncated() -> None:
    assert prefix_argument(b"a" * 200) == "a" * 200
    assert prefix_argument(b"a" * 201) == "PREFIX"


def test_advice_names_an_unusual_prefix_exactly() -> None:
    rollout = t.Rollout(prefix=ODD_PREFIX, state=t.RolloutState.PAUSED)
    (problem,) = check_rollouts(t.RolloutStatusResponse(rollouts=[rollout]))
    missing = describe_missing([ODD_PREFIX], "--optional {word}")
    assert f"add --optional {command(ODD_PREFIX)}, or" in missing
    for advice in (next_steps(rollout), problem.command, missing):
        assert ODD_PREFIX in words_of(advice[advice.rindex("kvstore ") :])

"""Strategies for documents that are hard to write as YAML."""

from hypothesis import strategies as st

from tests.support.documents import TRICKY, numbers

FRAGMENTS = (
    *TRICKY,
    *"-?:,[]{}#&*!|>'\"%@`~=<. _+eExob019yYnN\\\t\n\r\0\xa0\u200d\u3000",
    *("---", "...", "\n\n", "\n ", " \n", ".inf", ".NaN", "True", "Off", "1:30", "2001-1-1"),
    *(" 1:02:03", "0x1F", "<<<<<<< ", "word", "a line of ordinary text, forty characters\n"),
)
strings = st.lists(
    st.sampled_from(FRAGMENTS) | st.text(st.characters(codec="utf-8"), max_size=2), max_size=6
).map("".join)
names = strings.filter(lambda name: not name.startswith("\xa0")) | st.just("k" * 1001)
values = st.recursive(
    strings | st.none() | st.booleans() | st.integers() | numbers,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(names, inner, max_size=3),
    max_leaves=8,
)
documents = st.dictionaries(names, values, max_size=3)

"""A repeated query string is parsed once, in bounded memory."""

import pytest

from kvstore.errors import KvError
from kvstore.member.api.rest.keys import KeyQuery
from kvstore.member.api.rest.query import CACHED_LENGTH_MAX, CACHED_QUERIES_MAX, QueryParser


def test_queries_are_cached_up_to_the_count_limit() -> None:
    parse = QueryParser(KeyQuery).parse
    first = parse("revision=0")
    assert [parse(f"revision={n}").revision for n in range(CACHED_QUERIES_MAX)] == [
        *range(CACHED_QUERIES_MAX)
    ]
    assert parse("revision=0") is first
    parse("prefix")
    assert parse("revision=0") is not first


def test_long_and_invalid_queries_are_not_cached() -> None:
    parse, longest = QueryParser(KeyQuery).parse, "prefix&from=".ljust(CACHED_LENGTH_MAX, "a")
    assert parse(longest) is parse(longest)
    assert parse(longest + "a") is not parse(longest + "a")
    for _ in range(2):
        with pytest.raises(KvError):
            parse("revision=x")

"""Tests that templates never change how a request head is read."""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import Request, head_end, read_request
from kvstore.shared.http.head_templates import TEMPLATE_BYTES_MAX, TEMPLATES_MAX, HeadTemplates

HEAD = b"POST /a?b HTTP/1.1\r\nB3: 1\r\nHost: a\r\nX-Request-Id: 2\r\nContent-Length: 3\r\n\r\n"
USER_HEAD = b"GET / HTTP/1.1\r\nCookie: a; b\r\nHost: a\r\nAuthorization: c d\r\n\r\n"
LINES = [
    b"traceparent: $",
    b"Traceparent:$",
    b"traceparent: ",
    b"tracestate: $ ",
    b"X-Request-ID: $",
    b"b3: $",
    b" b3: $",
    b"Authorization: Bearer $",
    b"cookie: a=$; b=$",
    b"Cookie:  $",
    b"X-Empty:",
    b"X-Other: b3: $",
    b"Host: $",
    b"Content-Length: $",
    b"Transfer-Encoding: chunked",
    b"Connection: close, upgrade",
    b"Upgrade: websocket",
    b"Expect: 100-continue",
]
VALUES = st.sampled_from([b"1", b"22", b"", b"a b", b"1\r\nb3: 2", b"?#%"]) | st.binary(max_size=3)


def outcome(read: Callable[[bytes], Request], raw: bytes) -> Request | tuple[int, str]:
    try:
        return replace(read(raw[: head_end(raw)]), template=None)
    except HttpError as error:
        return error.status, str(error)


@given(
    st.sampled_from([b"GET /$ HTTP/1.1", b"PUT /$ HTTP/1.0", b"GET http://b/$ HTTP/1.1"]),
    st.lists(st.sampled_from(LINES), max_size=5),
    st.lists(VALUES, max_size=4),
)
def test_similar_heads_equal_parsed_ones(
    start: bytes, lines: list[bytes], values: list[bytes]
) -> None:
    heads = HeadTemplates()
    for value in (b"0", b"9", *values):
        raw = b"\r\n".join([start, *lines, b"Host: a\r\n\r\n"]).replace(b"$", value)
        assert outcome(heads.read, raw) == outcome(read_request, raw)


@pytest.mark.parametrize("head", [HEAD, USER_HEAD])
def test_no_inserted_byte_escapes_validation(head: bytes) -> None:
    for position in range(len(head)):
        heads = HeadTemplates()
        heads.read(head)
        for code in range(256):
            raw = head[:position] + bytes([code]) + head[position:]
            assert outcome(heads.read, raw) == outcome(read_request, raw)


@pytest.mark.parametrize(
    ("old", "new", "is_shared"),
    [
        (b"/a?b", b"/c", True),
        (b"Id: 2", b"Id: 345", True),
        (b"POST", b"PUT", False),
        (b"Host: a", b"Host: b", False),
    ],
)
def test_only_target_and_ids_may_differ(old: bytes, new: bytes, is_shared: bool) -> None:
    heads = HeadTemplates()
    assert (heads.read(HEAD).template is heads.read(HEAD.replace(old, new)).template) == is_shared


@pytest.mark.parametrize("value", [b"a; b", b"c d"])
def test_users_share_the_parsing_but_not_the_identity(value: bytes) -> None:
    heads = HeadTemplates()
    first = heads.read(USER_HEAD).template
    for number in range(TEMPLATES_MAX + 1):
        assert heads.read(USER_HEAD.replace(value, b"%d" % number)).template != first
    assert heads.read(USER_HEAD.replace(b"/ ", b"/other ")).template == first


def test_templates_are_bounded() -> None:
    heads = HeadTemplates()
    assert heads.read(HEAD.replace(b"?b", b"b" * TEMPLATE_BYTES_MAX)).template is None
    first = heads.read(HEAD).template
    for number in range(TEMPLATES_MAX):
        heads.read(HEAD.replace(b"Host: a", b"Host: %d" % number))
    assert heads.read(HEAD).template is not first

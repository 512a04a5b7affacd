"""Path normalization."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.path_normalization import (
    PathError,
    escaped,
    normal_path,
    split_target,
    with_slashes,
)


@pytest.mark.parametrize(
    ("path", "normal"),
    [
        (b"/", b"/"),
        (b"/a/b", b"/a/b"),
        (b"/a/b/", b"/a/b/"),
        (b"//a///b//", b"/a/b/"),
        (b"/a/./b/../c", b"/a/c"),
        (b"/a/b/..", b"/a/"),
        (b"/a/..", b"/"),
        (b"/%61%2Db%7e", b"/a-b~"),
        (b"/%2e%2E/".replace(b"/%2e%2E", b"/x/%2e%2E"), b"/"),
        (b"/caf%c3%a9", b"/caf%C3%A9"),
        ("/café".encode(), b"/caf%C3%A9"),
        (b'/{a}|"b"', b"/%7Ba%7D%7C%22b%22"),
        (b"/a%252Fb", b"/a%252Fb"),
        (b"/a%2fb%2F//%2F", b"/a%2Fb%2F/%2F"),
        (b"/a/b%2Fc/..", b"/a/"),
        (b"/a;b=1,2:@!$&'()*+=", b"/a;b=1,2:@!$&'()*+="),
        (b"/...", b"/..."),
        (b"/a%5cb\\c", b"/a%5Cb%5Cc"),
        (b"/;jsessionid=1", b"/;jsessionid=1"),
        (b"/a/b/..//;jsessionid=1", b"/a/;jsessionid=1"),
        (b"/.well-known/x", b"/.well-known/x"),
    ],
)
def test_path_is_normalized(path: bytes, normal: bytes) -> None:
    assert normal_path(path) == normal
    assert split_target(path + b"?x=/../%2F#\xff") == (normal, b"?x=/../%2F#\xff")


@pytest.mark.parametrize(
    ("target", "reason"),
    [
        (b"", "must begin with /"),
        (b"*", "must begin with /"),
        (b"http://shop/", "must begin with /"),
        (b"/a/..%2Fb", "next to %2F"),
        (b"/a%2f%2e", "next to %2F"),
        (b"/a%2F..;/b", "name before ;"),
        (b"/a%2F;/b", "name before ;"),
        (b"/a/..%5cb", "or a backslash"),
        (b"/a%5cb%2fc", "both %2F and a backslash"),
        (b"/a/;b%2Fc", "name before ;"),
        (b"/a/..;", "name before ;"),
        (b"/a%00", "NUL byte"),
        (b"/a\\..\\b", "or a backslash"),
        (b"/a b", "%20"),
        (b"/a\x00", "%00"),
        (b"/a\r\nb", "%0D"),
        (b"/a#b", "unescaped #"),
        (b"/100%", "%25"),
        (b"/%zz", "%25"),
        (b"/..", "escapes the root"),
        (b"/a/%2e%2e/../b", "escapes the root"),
        (b"/a/..;/b", "name before ;"),
        (b"/a/;b/c", "name before ;"),
        (b"/?a b", "%20"),
        (b"/?a\x7f", "%20"),
    ],
)
def test_ambiguous_target_is_rejected(target: bytes, reason: str) -> None:
    with pytest.raises(PathError) as caught:
        split_target(target)
    assert reason in str(caught.value)


_PATHS = st.lists(
    st.sampled_from(
        [b"/", b".", b"..", b"a", b"%", b"%2e", b"%41", b"%2f", b"%3b", b";", b"\xc3", b"\\"]
    ),
    max_size=8,
).map(lambda parts: b"/" + b"".join(parts))


@given(_PATHS)
def test_normalization_is_idempotent_and_removes_dot_segments(path: bytes) -> None:
    try:
        normal = normal_path(path)
    except PathError:
        return
    assert normal_path(normal) == normal
    assert split_target(path) == split_target(normal) == (normal, b"")
    assert not {b".", b".."} & set(normal.split(b"/"))
    assert b"//" not in normal
    # Decoding %2F leaves nothing to resolve except repeated slashes.
    assert with_slashes(normal) == re.sub(b"(/|%2F|%5C)+", b"/", normal)


@given(st.text(min_size=1, max_size=5).filter(lambda name: not {"/", "\0", "\\"} & set(name)))
def test_escaped_name_is_normalized(name: str) -> None:
    if name not in (".", "..") and not name.startswith((".;", "..;")):
        assert normal_path(b"/" + escaped(name)) == b"/" + escaped(name)

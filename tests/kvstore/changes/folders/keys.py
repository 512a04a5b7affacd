"""Strategies for realistic keys, and for keys that are awkward as file names."""

from hypothesis import strategies as st

MARKUP = b"<img src=x onerror=alert(1)>"
NASTY = (
    *(b"..", b"../../etc/passwd", b"a/../b", b"./a", b"a/.", b"/etc/hosts", b"a/", b"/", b"//"),
    *(b"a//b", b"a", b"a/b", b"a/b/c", b"A", b"A/b", b"README", b"readme", b"ReadMe", MARKUP),
    *(b"\x1b]0;x\x07", b"\0", b"\n", b"\xff\xfe", b"caf\xc3\xa9", b"cafe\xcc\x81", b".\xcc\x81"),
    *(b"con", b"CON.txt", b"com1", b"nul .x", b"a.", b"a ", b"x~", b"#x#", b".git/config"),
    *(b".GIT", b"git~1", b".kvstore.yaml", b"%", b"%41", b"100%", b"%value", b"%exact"),
    *(b"a%exact", b"a/%value", b"x" * 300, b"a/" * 700 + b"b", b"d/" + b"\xff" * 90),
    *(b"Thumbs.db", b"db.bak", b"\xe2\x84\xaa", b"k", b"K", b"\xc3\x89", b"\xc3\xa9"),
    *(b"C:\\x", b"a:b", b"a\\b", b'"', b"*?|"),
)

_FRAGMENTS = st.sampled_from(
    (
        *(b"a", b"A", b"b", b"/", b"/", b".", b"%", b"~", b" ", b"con", b"%value", b"%exact"),
        *(b"\xc3\xa9", b"\xc3\x89", b"\xcc\x81", b"\xff", b"\n", b"-", b"1", b"="),
    )
)
KEYS = st.one_of(
    st.lists(_FRAGMENTS, max_size=6).map(b"".join), st.sampled_from(NASTY), st.binary(max_size=12)
)
"""Keys without their prefix, so one may be empty."""

TEXTS = st.text(
    st.one_of(st.sampled_from("a \t\n\r:#-'\"\\{é"), st.characters(exclude_categories=["Cs"])),
    max_size=20,
)
VALUES = st.one_of(TEXTS.map(str.encode), st.binary(max_size=12))

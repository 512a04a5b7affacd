"""Expected results of parsing transaction lines, checked against our parser and etcdctl."""

from typing import Final

# The text after `put KEY` in a transaction, mapped to the value that etcdctl stores.
VALUES: Final = {
    '{"port":80}': b'{"port":80}',
    '[{"a":"b"},"c"]': b'[{"a":"b"},"c"]',
    r"C:\temp\new": rb"C:\temp\new",
    r"^\d+$": rb"^\d+$",
    "it's": b"it's",
    "rock'n'roll": b"rock'n'roll",
    'a"b"c': b'a"b"c',
    "`back`": b"`back`",
    "#comment": b"#comment",
    "$HOME": b"$HOME",
    "-- -1": b"-1",
    "é": "é".encode(),
    "a\u00a0b": "a\u00a0b".encode(),
    "a\u2028b": "a\u2028b".encode(),
    "a\x1c": b"a\x1c",
    "'single \\n \"quotes\"'": rb'single \n "quotes"',
    "''": b"",
    '""': b"",
    '"a b"': b"a b",
    '"a\tb"': b"a\tb",
    r'"a\nb\t\a\b\f\r\v"': b"a\nb\t\a\b\f\r\v",
    r'"\"x\" \\ y"': b'"x" \\ y',
    r'"{\"port\": 80}"': b'{"port": 80}',
    r'"\x00\xff\101\377"': b"\x00\xffA\xff",
    r'"\u00e9\U0001f600"': "é\U0001f600".encode(),
    '"it\'s"': b"it's",
    "x   ": b"x",
    "x\u00a0": b"x",
}

# The operand of `value("KEY") = …`, mapped to the value that etcdctl compares with.
OPERANDS: Final = {
    r'"\u00e9"': "é".encode(),
    '"é"': "é".encode(),
    r'"a\nb"': b"a\nb",
    r'"\x00\xff"': b"\x00\xff",
    r'"\101"': b"A",
    r'`\n "raw"`': rb'\n "raw"',
    '"it\'s"': b"it's",
    '""': b"",
}

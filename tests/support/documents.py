"""Strategies for merged documents, and checks of their formats."""

import json
import os
import subprocess
from functools import cache, partial
from typing import Any

from hypothesis import strategies as st

from kvstore.documents.layers import Layer
from kvstore.schemas.document import build_document
from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.validator import PolicyValidator
from kvstore.types import Policy

TRICKY = (
    *("${x}", "$(echo x)", "`echo x`", "no", "on", "010", "0o7", "1e3", "1_000", "12:30", "~", ""),
    *("null", "a\nb\n", "a\r\nb", "\nX=1", "größe 😀", "\x85\u2028\ufeff\x7f", " a ", "#a", "!a"),
    *("it's", '"', "\\", "\\\\", "\\n", "\\u0041", "a: b", "[1]", "{}", "<<", "=", "2026-01-01"),
)
characters = st.characters(codec="utf-8", exclude_characters="\0")
strings = st.lists(st.sampled_from(TRICKY) | st.text(characters, max_size=4), max_size=3).map(
    "".join
)
numbers = st.floats(allow_nan=False, allow_infinity=False)

documents = st.recursive(
    st.none() | st.booleans() | st.integers() | numbers | strings,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(strings, inner, max_size=3),
    max_leaves=8,
)


def built(
    layers: dict[str, dict[str, Any]],
    schemas: dict[str, Any],
    name: str = "json",
    hints: Any = None,
) -> bytes:
    limit = TimeLimit(60)
    policies = [
        Policy(prefix.encode(), schema="" if schema is None else json.dumps(schema))
        for prefix, schema in schemas.items()
    ]
    encoded = [(prefix.encode(), as_bytes(values)) for prefix, values in layers.items()]
    validator_of = cache(partial(PolicyValidator, limit=limit))
    return build_document(
        [Layer.of(*each, hints or {}) for each in encoded],
        policies,
        name,
        validator_of,
        limit,
        has_secrets=False,
    )


def as_bytes(values: dict[str, str]) -> dict[bytes, bytes]:
    encode = partial(str.encode, errors="surrogateescape")
    return {encode(key): encode(value) for key, value in values.items()}


def sourced(body: bytes) -> dict[str, str]:
    script = b"set -a\n" + body + b"exec env -0"
    done = subprocess.run(["sh"], input=script, env={}, capture_output=True, check=True)
    pairs = (os.fsdecode(each).split("=", 1) for each in done.stdout.split(b"\0")[:-1])
    return {name: value for name, value in pairs if name not in ("PWD", "OLDPWD", "SHLVL", "_")}


def check_flat(flat: dict[str, str], expected: dict[str, Any]) -> None:
    assert flat.keys() == expected.keys()
    for name, value in expected.items():
        assert (flat[name] if isinstance(value, str) else json.loads(flat[name] or "null")) == value

"""Syntax checks for values whose key ends in ``.json``, ``.yaml`` or ``.yml``."""

import json
import re
import sys
from collections.abc import Iterator, Mapping
from typing import Final

from kvstore.util.quoting import escape_bytes
from kvstore.util.yaml_reader import YamlError, read_yaml

_DOTTED_NAME: Final = re.compile(rb"\.[^/.]+\.[^/.]+\Z|\.(?:Json|Yaml)\Z")
"""A name such as ``System.Text.Json``, which is a logger rather than a file if it holds a word."""


def syntax_warnings(values: Mapping[bytes, bytes]) -> Iterator[str]:
    """Yield a warning for each value that does not parse. It never quotes the value."""
    for key, value in values.items():
        if value.isalpha() and _DOTTED_NAME.search(key):
            continue
        name = key.lower()
        if name.endswith(b".json") and (problem := _json_problem(value)):
            yield f"{escape_bytes(key)} is not valid JSON: {problem}"
        elif name.endswith((b".yaml", b".yml")) and (problem := _yaml_problem(value)):
            yield f"{escape_bytes(key)} is not valid YAML: {problem}"


def _json_problem(value: bytes) -> str:
    constants: list[str] = []
    try:
        json.loads(value, parse_int=str, parse_constant=constants.append)
    except UnicodeDecodeError:
        return "it is not UTF-8"
    except (ValueError, RecursionError) as error:
        return str(error)
    return "NaN and Infinity are not allowed" if constants else ""


def _yaml_problem(value: bytes) -> str:
    try:
        # Aliases are not expanded here, so their size does not matter.
        read_yaml(value.decode(), alias_bytes_max=sys.maxsize, is_secret=True)
    except UnicodeDecodeError:
        return "it is not UTF-8 text"
    except YamlError as error:
        return f"line {error.line}: {error}"
    return ""

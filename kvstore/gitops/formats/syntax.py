"""Syntax checks for values whose key ends in ``.json``, ``.yaml`` or ``.yml``."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

import yaml

from kvstore.clientutil.quoting import escape_bytes
from kvstore.gitops.formats.nested import DEPTH_MAX
from kvstore.gitops.yaml_file import yaml_events
from kvstore.util.yaml_hints import yaml_hint


def syntax_warnings(values: Mapping[bytes, bytes]) -> Iterator[str]:
    """Yield a warning for each value that does not parse. It never quotes the value."""
    for key, value in values.items():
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
    depth = 0
    anchors = set()
    try:
        for event in yaml_events(value.decode()):
            depth += isinstance(event, yaml.CollectionStartEvent)
            depth -= isinstance(event, yaml.CollectionEndEvent)
            if depth > DEPTH_MAX:
                return f"nested more than {DEPTH_MAX} levels deep"
            if not isinstance(event, yaml.AliasEvent):
                anchors.add(getattr(event, "anchor", None))
            elif event.anchor not in anchors:
                return "undefined alias: a string that starts with * needs quotes"
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        return f"line {line}: {yaml_hint(error.problem or '') or 'syntax error'}"
    except (yaml.YAMLError, UnicodeDecodeError):
        return "it is not UTF-8 text"
    return ""

"""The ``--config-file`` parser, which reads YAML or JSON into strings with line numbers.

Scalars are kept as written. The setting's type, not YAML, decides what ``012345``, ``12:30`` or
``no`` means (see ``kvstore.member.config.parse``).
"""

import difflib
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NoReturn

from kvstore.errors import ConfigError
from kvstore.member.config.parse import RawValue
from kvstore.util import yaml_reader
from kvstore.util.text_encoding import decode_text
from kvstore.util.yaml_reader import Node, Scalar, Sequence, YamlError

_TLS_KEYS: Final = (
    *("cert-file", "key-file", "client-cert-file", "client-key-file"),
    *("ca-file", "client-cert-auth", "trusted-ca-file"),
)
SECTIONS: Final = {
    "client-transport-security": {
        **{key: key for key in _TLS_KEYS},
        "crl-file": "client-crl-file",
        "allowed-hostname": "client-cert-allowed-hostname",
        "auto-tls": "auto-tls",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "peer-transport-security": {
        **{key: f"peer-{key}" for key in _TLS_KEYS},
        "crl-file": "peer-crl-file",
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "auto-tls": "peer-auto-tls",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {
        "reuse-port": "socket-reuse-port",
        "reuse-address": "socket-reuse-address",
    },
}
"""The nested sections of the file, each mapping its keys to the equivalent flags."""


def read_settings(data: bytes, path: str, flag_of: Mapping[str, str]) -> dict[str, RawValue]:
    """Parse a configuration file and return its settings by flag.

    Args:
        data: The file's contents.
        path: The file name, for error messages.
        flag_of: The flag for each top-level key.

    Raises:
        ConfigError: The file is not valid YAML or JSON, or contains an unknown setting. The message
            includes the line number.
    """
    return _SettingsFile(decode_text(data, f"--config-file {path}"), path).settings(flag_of)


class _SettingsFile:
    """A configuration file being parsed."""

    def __init__(self, text: str, path: str) -> None:
        self._text = text
        self._path = path

    def settings(self, flag_of: Mapping[str, str]) -> dict[str, RawValue]:
        root = self._read()
        if root is None:
            return {}
        if not isinstance(root, yaml_reader.Mapping):
            self._fail(root.line, "expected 'setting: value' lines")
        values: dict[str, RawValue] = {}
        empty_section = ""
        names = {**flag_of, **{section: section for section in SECTIONS}}
        for name, (line, node) in self._entries(root, names, "").items():
            if name in SECTIONS.get(empty_section, ()):
                # Otherwise a peer certificate would silently become the client certificate.
                self._fail(line, f"{name} must be indented to belong to {empty_section}")
            empty_section = ""
            if name not in SECTIONS:
                self._put(values, flag_of[name], name, line, node)
            elif node.is_null:
                empty_section = name
            else:
                self._read_section(values, name, line, node)
        return values

    def _read_section(
        self, values: dict[str, RawValue], section: str, line: int, node: Node
    ) -> None:
        if not isinstance(node, yaml_reader.Mapping):
            self._fail(line, f"{section} must contain indented 'setting: value' lines")
        flags = SECTIONS[section]
        for name, (entry_line, entry) in self._entries(node, flags, section).items():
            self._put(values, flags[name], f"{section}: {name}", entry_line, entry)

    def _entries(
        self, section: yaml_reader.Mapping, known: Mapping[str, str], title: str
    ) -> dict[str, tuple[int, Node]]:
        """Return a section's entries by lowercase name, because etcd ignores case."""
        entries: dict[str, tuple[int, Node]] = {}
        for key, value in section.entries:
            name = key.text.lower()
            if name in entries:
                first = entries[name][0]
                self._fail(key.line, f"{name} is already set on line {first}; remove one of them")
            entries[name] = key.line, value
        unknown = []
        for name, (line, _) in entries.items():
            if name not in known:
                matches = difflib.get_close_matches(name, known, 1)
                hint = f"; did you mean {matches[0]}?" if matches else ""
                unknown.append(f"{name} (line {line}{hint})")
        if unknown:
            advice = f"valid settings are {', '.join(known)}"
            if not title:
                advice = "settings are named after the flags in 'kvstore serve --help'"
            where = f"{title} in {self._path}" if title else f"--config-file {self._path}"
            raise ConfigError(f"{where}: unknown settings {', '.join(unknown)}; {advice}")
        return entries

    def _put(
        self, values: dict[str, RawValue], flag: str, name: str, line: int, node: Node
    ) -> None:
        source = f"{name} in {self._path}, line {line}"
        value = self._raw_value(node, source)
        # As in etcd, an empty value means unset: templates leave unset values empty.
        if not value:
            return
        if flag in values and values[flag].value != value:
            raise ConfigError(f"{source}: conflicts with {values[flag].source}; remove one of them")
        values[flag] = RawValue(source, value, is_in_file=True)

    def _raw_value(self, node: Node, source: str) -> str | list[str]:
        """Return a scalar as a string, or a sequence as a list of strings."""
        if isinstance(node, Sequence):
            if all(isinstance(item, Scalar) for item in node.items):
                strings = [self._raw_value(item, source) for item in node.items]
                return [text for text in strings if isinstance(text, str) and text]
        elif isinstance(node, Scalar):
            if node.tag not in ("", "!") and not node.tag.startswith(yaml_reader.TAG):
                raise ConfigError(f"{source}: unsupported YAML tag {node.tag}; remove it")
            return "" if node.is_null else node.text
        raise ConfigError(
            f"{source}: expected a value, not a mapping; check the indentation of the next lines"
        )

    def _read(self) -> Node | None:
        try:
            return yaml_reader.only_document(yaml_reader.read_yaml(self._text))
        except YamlError as error:
            line, problem = error.line, f"invalid YAML: {error}"
        if self._text.lstrip().startswith("{"):
            with suppress(RecursionError):
                try:
                    json.loads(self._text)
                except json.JSONDecodeError as error:
                    line, problem = error.lineno, f"invalid JSON: {error.msg}"
        raise ConfigError(f"--config-file {self._path}, line {line}: {problem}")

    def _fail(self, line: int, problem: str) -> NoReturn:
        hint = yaml_reader.space_hint(self._text, line)
        message = f"--config-file {self._path}, line {line}: {problem}"
        raise ConfigError(f"{message}: {hint}" if hint else message)

"""The stored definition of a service, which names the layers of its configuration.

A definition is an ordinary key, ``service-definitions/NAME``::

    {"layers": ["config/shop/", "hosts/{host}/"], "promoted": "config/shop/", "formats": ["json"]}
"""

import re
from typing import Final

import msgspec

from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.types.kv import PutRequest
from kvstore.types.policy import SYSTEM_PREFIX
from kvstore.types.reports import FILES_FORMAT, INSTANCE_PREFIX_BYTES_MAX, INSTANCE_PREFIXES_MAX
from kvstore.util.quoting import command, escape_bytes, escape_text

DEFINITIONS: Final = b"service-definitions/"
HOST: Final = "{host}"
"""In a layer, this stands for the name of each instance's machine."""
FORMATS: Final = ("json", "yaml", "properties", "env", "dotenv", "dotnet", FILES_FORMAT)
NAME_LENGTH_MAX: Final = 128
DEFINITION_BYTES_MAX: Final = 64 * 1024

_VARIABLE_FORMATS: Final = ("env", "dotenv")
_SEPARATORS: Final = ("", "_", "__")
_NAME: Final = re.compile(rf"\w[\w.:-]{{0,{NAME_LENGTH_MAX - 1}}}", re.ASCII)
"""The name of a service or a host. It has no slash, so it stays in its folder."""
_NAME_RULE: Final = (
    f"use up to {NAME_LENGTH_MAX} letters, digits and the characters _ . : -, and start with a "
    "letter, a digit or _"
)


class Definition(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The layers that a service reads, and how it reads them.

    Attributes:
        layers: The prefixes. A later one overrides an earlier one.
        optional: The layers that may have no keys. A layer with ``HOST`` always may.
        promoted: The layer that a promotion copies, if any.
        formats: The formats in which the service reads its merged document.
        env_separator: The text that joins the levels of a variable's name, unless the default.
        keep_case: Whether the variables of ``run`` keep the case of their keys.
        expand: Whether ``run`` replaces each ``${NAME}`` in its variables.
    """

    layers: tuple[str, ...]
    optional: tuple[str, ...] = ()
    promoted: str = ""
    formats: tuple[str, ...] = ("json",)
    env_separator: str = ""
    keep_case: bool = False
    expand: bool = False

    def layers_on(self, host: str) -> list[bytes]:
        """Return the layers of an instance. Without a host, omit those that need one."""
        layers = (each for each in self.layers if host or HOST not in each)
        return [each.replace(HOST, host).encode() for each in layers]

    def optional_on(self, host: str) -> list[bytes]:
        """Return those of ``layers_on`` that may have no keys."""
        optional = tuple(each for each in self.layers if each in self.optional or HOST in each)
        return Definition(optional).layers_on(host)

    @property
    def has_host_layers(self) -> bool:
        """Whether the layers depend on an instance's machine."""
        return any(HOST in each for each in self.layers)

    def separator_of(self, format_name: str) -> str:
        """Return ``env_separator`` for a format of variables, and an empty string for others."""
        return self.env_separator if format_name in _VARIABLE_FORMATS else ""

    def folders(self) -> list[bytes]:
        """Return, for each layer, the prefix that contains it on every host."""
        return [each.partition(HOST)[0].encode() for each in self.layers]

    def problem(self) -> str:
        """Return why this is not a valid definition, or an empty string."""
        if not 1 <= len(self.layers) <= INSTANCE_PREFIXES_MAX:
            return f"expected 1 to {INSTANCE_PREFIXES_MAX} layers, got {len(self.layers)}"
        for layer in self.layers:
            if problem := _layer_problem(layer):
                return f"the layer {_quoted(layer)} {problem}"
            if self.layers.count(layer) > 1:
                return f"the layer {_quoted(layer)} is listed twice"
        if all(HOST in each for each in self.layers):
            return f"every layer has {HOST}; add one that all instances read"
        for layer in self.optional:
            if layer not in self.layers:
                return f"the optional layer {_quoted(layer)} is not one of the layers; list it too"
        if self.promoted and (self.promoted not in self.layers or HOST in self.promoted):
            return f"the promoted layer {_quoted(self.promoted)} must be a layer without {HOST}"
        if not self.formats or not set(self.formats).issubset(FORMATS):
            return f"the formats must be one or more of {', '.join(FORMATS)}"
        if self.env_separator not in _SEPARATORS:
            return "env_separator must be _ or __"
        return ""


def _layer_problem(layer: str) -> str:
    folder, host, rest = layer.partition(HOST)
    if not layer.isprintable() or not 1 <= len(layer.encode()) <= INSTANCE_PREFIX_BYTES_MAX:
        return f"must be printable text of 1 to {INSTANCE_PREFIX_BYTES_MAX} bytes"
    # Otherwise, shop would match shopping/, and the host web1 would match web10/.
    if layer[-1].isalnum() or not layer[-1].isascii() or (host and not layer.endswith("/")):
        return "must end with a slash"
    if "{" in folder + rest or "}" in folder + rest:
        return f"may have only one placeholder, which is {HOST}"
    if host and "/" not in folder:
        return f"must have {HOST} inside a folder, as in hosts/{HOST}/"
    if layer.encode().startswith(SYSTEM_PREFIX):
        return "is reserved"
    return ""


def _quoted(text: str) -> str:
    return f"'{escape_text(text[:INSTANCE_PREFIX_BYTES_MAX])}'"


def service_name_problem(name: str) -> str:
    """Return why a service of this name cannot have a definition, or an empty string."""
    return "" if _NAME.fullmatch(name) else f"invalid service name {_quoted(name)}; {_NAME_RULE}"


def checked_host(host: str) -> str:
    """Return a name that can replace ``HOST``. An empty one omits the layers that need it.

    Raises:
        KvError: The name is invalid.
    """
    if host and not _NAME.fullmatch(host):
        raise KvError(Code.INVALID_ARGUMENT, f"invalid host name {_quoted(host)}; {_NAME_RULE}")
    return host


def host_of(layer: str, key: bytes) -> str:
    """Return the host that a key or a folder names in place of a layer's ``HOST``, if any."""
    folder, _, rest = (each.encode() for each in layer.partition(HOST))
    name, slash, _ = key.removeprefix(folder).partition(b"/")
    suffix = rest.partition(b"/")[0]
    if not (key.startswith(folder) and slash and name.endswith(suffix)):
        return ""
    host = name.removesuffix(suffix).decode(errors="replace")
    return host if _NAME.fullmatch(host) else ""


def definition_key(name: str) -> bytes:
    """Return the key of a service's definition."""
    return DEFINITIONS + name.encode()


def checked_key(name: str) -> bytes:
    """Return the key of the definition that a reader names.

    Raises:
        KvError: The name is invalid.
    """
    if problem := service_name_problem(name):
        raise KvError(Code.INVALID_ARGUMENT, problem)
    return definition_key(name)


def encode_definition(definition: Definition) -> bytes:
    """Return the value to store, without the empty fields."""
    fields = msgspec.structs.asdict(definition)
    return msgspec.json.encode({name: value for name, value in fields.items() if value})


def read_definition(value: bytes) -> Definition:
    """Parse a stored definition.

    Raises:
        ConfigError: The value is not a valid definition.
    """
    try:
        return _parsed(value)
    except ValueError as error:
        raise ConfigError(f"invalid service definition: {error}") from None


def _parsed(value: bytes) -> Definition:
    if len(value) > DEFINITION_BYTES_MAX:
        raise ValueError(f"it exceeds {DEFINITION_BYTES_MAX} bytes")
    try:
        definition = msgspec.json.decode(value, type=Definition)
    except (ValueError, RecursionError) as error:
        raise ValueError(escape_text(str(error)[:INSTANCE_PREFIX_BYTES_MAX])) from None
    if problem := definition.problem():
        raise ValueError(problem)
    return definition


def written_definition(put: PutRequest) -> Definition | None:
    """Return the definition that a put stores, or None if it has no value to check.

    Raises:
        KvError: INVALID_DEFINITION.
    """
    if put.key == DEFINITIONS and not put.value:
        return None  # A folder marker.
    problem = service_name_problem(put.key.removeprefix(DEFINITIONS).decode(errors="replace"))
    if put.lease:
        problem = "a definition must not expire; store it without a lease or TTL"
    if not problem:
        try:
            return None if put.ignore_value else _parsed(put.value)
        except ValueError as error:
            problem = str(error)
    raise ErrorKind.INVALID_DEFINITION.detailed(f"{escape_bytes(put.key)}: {problem}")


def stored_definition(name: str, value: bytes | None) -> Definition:
    """Parse the definition that a reader has asked for. None is a missing key.

    Raises:
        KvError: UNDEFINED_SERVICE, with the command that defines it.
    """
    add = command("kvstore", "service", "add", name)
    if value is None:
        problem = f"{name}; check the spelling, or define it: {add}"
    else:
        try:
            return read_definition(value)
        except ConfigError as error:
            problem = f"{name} has an {error}; define it again: {add} --replace"
    raise ErrorKind.UNDEFINED_SERVICE.detailed(problem)


def denied_hint(name: str) -> str:
    """Return the advice for a reader that may not read a service's definition."""
    return (
        f"reading service {name} needs read permission on {definition_key(name).decode()}; "
        f"{command('kvstore', 'token', 'create', 'NAME', '--service', name)} grants it"
    )


def optional_advice(name: str) -> str:
    """Return the end of "If a layer may be empty, add", with ``{word}`` for the layer."""
    add = command("kvstore", "service", "add", name, "--optional")
    return f"it to the optional ones with `{add} {{word}}`"

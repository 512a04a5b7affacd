"""Sandboxed Jinja templates that read keys and service instances."""

import hashlib
import re
import time
import traceback
from collections.abc import Mapping, Sized
from pathlib import Path
from typing import Any, Final

import jinja2
import msgspec
from jinja2 import meta, nodes
from jinja2.runtime import Context
from jinja2.sandbox import ImmutableSandboxedEnvironment

from kvstore.client import Instance, Item
from kvstore.client.models import quote_key
from kvstore.documents.values import parse_document, without_newline
from kvstore.file_advice import why_unreadable
from kvstore.tools.programs.feed import Rejected, log
from kvstore.tools.programs.host_names import HostNames
from kvstore.types.prefixes import SERVICES, SERVICES_TEXT
from kvstore.types.service_health import INVALID, select_passing
from kvstore.types.service_instance import stored_instance
from kvstore.util.text_encoding import TextError, decode_text

OUTPUT_BYTES_MAX: Final = 16 * 1024 * 1024
RENDER_SECONDS_MAX: Final = 10.0
POWER_BITS_MAX: Final = 4096

_ADDRESS: Final = re.compile(r"[\w.:/\[\]%@+~=?&-]+")
"""Excludes the spaces, quotes, braces and semicolons that could add directives to a file."""
_LOADS: Final[tuple[type[nodes.Stmt], ...]] = (
    nodes.Include,
    nodes.Extends,
    nodes.Import,
    nodes.FromImport,
)
_CHECKSUM: Final = "kvstore-checksum-5f0c9a7e"
"""Stands for the checksum until the rest of the output is known."""
_REQUIRED = sentinel("_REQUIRED")


class _Sandbox(ImmutableSandboxedEnvironment):
    """Jinja's sandbox, with limits on the work that a stored number can cause."""

    intercepted_binops = frozenset({"*", "**"})
    deadline = 0.0

    def check_deadline(self) -> None:
        if time.monotonic() > self.deadline:
            raise ValueError(f"rendering took more than {RENDER_SECONDS_MAX:g}s")

    def call(self, context: Context, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        self.check_deadline()
        return super().call(context, function, *args, **kwargs)

    def call_binop(self, context: Context, operator: str, left: Any, right: Any) -> Any:
        if operator == "**":
            if isinstance(left, int) and left.bit_length() * right > POWER_BITS_MAX:
                raise ValueError("the result of ** is too large")
        else:
            for items, count in ((left, right), (right, left)):
                is_repeat = isinstance(items, Sized) and isinstance(count, int)
                if is_repeat and len(items) * count > OUTPUT_BYTES_MAX:
                    raise ValueError("the result of * is too large")
        return super().call_binop(context, operator, left, right)

    def getattr(self, obj: Any, attribute: str) -> Any:
        # Jinja prefers methods, so a field named "items" or "values" would print as one.
        if isinstance(obj, dict) and attribute in obj:
            return obj[attribute]
        return super().getattr(obj, attribute)


class Template:
    """A compiled template file.

    Attributes:
        path: The file.
        service_prefixes: The prefixes of the services that the template uses.
        uses_keys: Whether it refers to ``key`` or ``keys``.
        read_keys: The relative keys that the last rendering has read.
        host_names: The lookups for ``service(NAME, resolvable=true)``.

    Raises:
        Rejected: The file cannot be read or has a syntax error.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.read_keys: set[str] = set()
        self.host_names = HostNames()
        try:
            source = decode_text(path.read_bytes(), str(path))
        except OSError as error:
            raise Rejected(f"cannot read {path}: {why_unreadable(error)}") from error
        except TextError as error:
            raise Rejected(str(error)) from error
        self._sandbox = _Sandbox(
            undefined=jinja2.StrictUndefined,
            keep_trailing_newline=True,
            newline_sequence="\r\n" if "\r\n" in source else "\n",
            finalize=_printable,
        )
        self._sandbox.filters["parse"] = parse_document
        self._sandbox.globals["checksum"] = _CHECKSUM
        try:
            tree = self._sandbox.parse(source)
            self.service_prefixes = _service_prefixes(tree)
            self.uses_keys = bool(meta.find_undeclared_variables(tree) & {"key", "keys"})
            if load := next(tree.find_all(_LOADS), None):
                raise Rejected(f"{path}:{load.lineno}: a template cannot load other files")
            self._template = self._sandbox.from_string(tree)
        except jinja2.TemplateSyntaxError as error:
            raise Rejected(f"{path}:{error.lineno}: {error.message}") from error

    def render(
        self,
        keys: Mapping[bytes, bytes],
        instances: Mapping[bytes, bytes],
        statuses: Mapping[bytes, str] | None = None,
    ) -> bytes:
        """Return the file's content.

        Args:
            keys: The values, by relative key.
            instances: The values under ``service_prefixes``, by full key.
            statuses: The statuses of the instances that have health checks.

        Raises:
            Rejected: A key is missing, the template failed, or the output is too large.
        """
        self.host_names.reset()
        data = _Data(keys, instances, statuses or {}, self.host_names)
        self.read_keys = data.read_keys
        output = bytearray()
        self._sandbox.deadline = time.monotonic() + RENDER_SECONDS_MAX
        try:
            for text in self._template.generate(key=data.key, keys=data.keys, service=data.service):
                self._sandbox.check_deadline()
                output += text.encode(errors="surrogateescape")
                if len(output) > OUTPUT_BYTES_MAX:
                    break
            else:
                return bytes(output)
        except Exception as error:  # a template can raise anything
            frames = traceback.extract_tb(error.__traceback__)
            lines = [f":{each.lineno}" for each in frames if each.filename == "<template>"]
            is_name = isinstance(error, jinja2.UndefinedError) and "is undefined" in str(error)
            hint = '; read a key with key("NAME")' if is_name else ""
            raise Rejected(f"{self.path}{''.join(lines[-1:])}: {error}{hint}") from error
        raise Rejected(f"{self.path}: the output exceeds the limit of 16 MiB")


def with_checksum(output: bytes) -> tuple[bytes, str]:
    """Fill in the variable ``checksum`` of a template's output, and also return its value."""
    checksum = hashlib.sha256(output).hexdigest()[:16]
    return output.replace(_CHECKSUM.encode(), checksum.encode()), checksum


class _Instance(Instance, frozen=True, kw_only=True):
    """An instance, with the parts of its address that a proxy's configuration needs.

    Attributes:
        host_port: ``host:port``, even if ``address`` has a scheme or omits the default port.
        uses_tls: Whether its scheme or protocol is ``https`` or ``grpcs``.
    """

    host_port: str = ""
    uses_tls: bool = False


class _Data:
    """The functions that a template calls."""

    def __init__(
        self,
        keys: Mapping[bytes, bytes],
        instances: Mapping[bytes, bytes],
        statuses: Mapping[bytes, str],
        host_names: HostNames,
    ) -> None:
        self._host_names = host_names
        self.read_keys: set[str] = set()
        self._resolvable: dict[str, list[_Instance]] = {}
        self._keys = {_text(key): without_newline(_text(value)) for key, value in keys.items()}
        self._services: dict[str, list[_Instance]] = {}
        for key, value in sorted(instances.items()):
            instance = Instance.of(Item(key, value.strip(), 0, 0, 0), statuses.get(key, ""))
            parsed = stored_instance(key, value)
            if not _ADDRESS.fullmatch(instance.address):
                log(f"skipping the instance {quote_key(key)}, whose address is invalid")
            elif instance.status == INVALID or parsed is None:
                log(f"skipping the invalid instance {quote_key(key)}; see 'kvstore gateway status'")
            else:
                name = _text(key).removeprefix(SERVICES_TEXT).partition("/")[0]
                fields = msgspec.structs.asdict(instance)
                self._services.setdefault(name, []).append(
                    _Instance(**fields, host_port=parsed.address, uses_tls=bool(parsed.tls_name))
                )

    def key(self, name: str, default: Any = _REQUIRED) -> Any:
        value = self._keys.get(name, default)
        self.read_keys.add(name)
        if value is _REQUIRED:
            raise ValueError(
                f"key {name!r} does not exist under the prefix; create it, or give key() a default"
            )
        return value

    def keys(self, prefix: str = "") -> dict[str, str]:
        names = [key for key in self._keys if key.startswith(prefix)]
        self.read_keys.update(names)
        return {key.removeprefix(prefix): self._keys[key] for key in names}

    def service(self, name: str, *, resolvable: bool = False) -> list[_Instance]:
        if resolvable and name not in self._resolvable:
            self._resolvable[name] = self._without_unresolved(name)
        instances = (self._resolvable if resolvable else self._services).get(name, [])
        return select_passing(instances, [each.status for each in instances], or_failing=True)

    def _without_unresolved(self, service: str) -> list[_Instance]:
        instances = self._services.get(service, [])
        hosts = {each.name: each.host_port.rpartition(":")[0] for each in instances}
        unresolved = self._host_names.unresolved(hosts.values())
        if unresolved.issuperset(hosts.values()):
            # DNS itself may be down. The file's check then fails, and the previous file stays.
            return instances
        for name, host in hosts.items():
            if host in unresolved:
                log(
                    f"warning: skipping the instance {service}/{name}, because {host} does not "
                    "resolve on this machine; register an IP address, or fix DNS"
                )
        return [each for each in instances if hosts[each.name] not in unresolved]


def _service_prefixes(tree: nodes.Template) -> list[bytes]:
    """Return one prefix per service, or all of ``services/`` if a name is computed."""
    uses = [name for name in tree.find_all(nodes.Name) if name.name == "service"]
    calls = [call for call in tree.find_all(nodes.Call) if call.node in uses and call.args]
    names = [call.args[0].value for call in calls if isinstance(call.args[0], nodes.Const)]
    if len(names) < len(uses):
        return [SERVICES]
    return sorted({f"{SERVICES_TEXT}{name}/".encode() for name in names})


def _printable(value: Any) -> Any:
    if callable(value) and not isinstance(value, jinja2.Undefined):
        raise TypeError("cannot print a function; call it, or check that the field exists")
    return value


def _text(data: bytes) -> str:
    return data.decode(errors="surrogateescape")

"""The service and check definitions that clients register."""

import encodings.idna  # noqa: F401 - its first use may find no free file descriptor
import re
from typing import Annotated, Any, Final, Literal
from urllib.parse import SplitResult, urlsplit

import msgspec

from kvstore.agent.errors import AgentError, unsupported
from kvstore.agent.request import parse_seconds
from kvstore.types.service_instance import WEIGHT_MAX

CHECKS_MAX: Final = 32
"""The maximum number of checks per service."""
DEFINITION_BYTES_MAX: Final = 64 * 1024

type CheckStatus = Literal["passing", "warning", "critical"]
type _Count = Annotated[int, msgspec.Meta(ge=0, le=WEIGHT_MAX)]
_TOKEN: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""A method or header name (RFC 9110 §5.6.2)."""
_FEATURES: Final = {
    **dict.fromkeys(("script", "args", "scriptargs", "shell"), "script checks"),
    "dockercontainerid": "Docker script checks",
    **dict.fromkeys(("connect", "proxy", "kind"), "Connect"),
}
_DEFAULTS: Final = {"namespace": "default", "partition": "default", "outputmaxsize": 4096}
"""Unsupported fields, with the value that changes nothing."""


class Definition(msgspec.Struct, omit_defaults=True):
    """The base class of request bodies. Fields are named as in Consul's API."""


class CheckDefinition(Definition):
    """A health check. Durations are Go durations or nanoseconds."""

    CheckID: str = ""
    ID: str = ""
    Name: str = ""
    ServiceID: str = ""
    Notes: str = ""
    Status: CheckStatus = "critical"
    HTTP: str = ""
    Method: str = "GET"
    Header: dict[str, list[str]] = {}
    Body: str = ""
    DisableRedirects: bool = False
    TCP: str = ""
    GRPC: str = ""
    GRPCUseTLS: bool = False
    TLSServerName: str = ""
    TLSSkipVerify: bool = False
    TTL: str | int = ""
    Interval: str | int = ""
    Timeout: str | int = ""
    DeregisterCriticalServiceAfter: str | int = ""
    SuccessBeforePassing: _Count = 0
    FailuresBeforeWarning: _Count = 0
    FailuresBeforeCritical: _Count = 0

    @property
    def kind(self) -> str:
        """The check's ``Type``. Maintenance is a check that nothing runs."""
        kinds = (name for name in ("HTTP", "TCP", "GRPC", "TTL") if getattr(self, name))
        return next(kinds, "maintenance").lower()

    def seconds(self, name: str) -> float:
        """Return one of the durations, or 0 if it is not set."""
        return parse_seconds(name, getattr(self, name))

    def target(self) -> SplitResult:
        """Return the address to probe. The path of a gRPC target is the service to check."""
        text = self.HTTP or f"tcp://{self.TCP or self.GRPC}"
        try:
            url = urlsplit(text.replace("://:", "://localhost:", 1))
            host, port = (url.hostname or "").encode("idna"), url.port
            is_complete = url.scheme in ("http", "https") if self.HTTP else port
            if host and is_complete and url.netloc.isprintable() and " " not in url.netloc:
                return url
        except ValueError:
            pass
        expected = "an http or https URL" if self.HTTP else "host:port"
        raise AgentError(f"Invalid check: {self.kind.upper()} must be {expected}")

    def validate(self) -> None:
        """Raise ``AgentError`` unless the check can run."""
        if sum(map(bool, (self.HTTP, self.TCP, self.GRPC, self.seconds("TTL")))) != 1:
            raise AgentError("Invalid check: set exactly one of HTTP, TCP, GRPC and TTL")
        if (self.kind == "ttl") == bool(self.seconds("Interval")):
            raise AgentError("Invalid check: HTTP, TCP and GRPC need an Interval, and TTL has none")
        self.seconds("Timeout")
        self.seconds("DeregisterCriticalServiceAfter")
        if self.kind != "ttl":
            self.target()
        values = "".join(*values for values in self.Header.values())
        if not (all(map(_TOKEN.fullmatch, (self.Method, *self.Header))) and values.isprintable()):
            raise AgentError("Invalid check: Method or Header contains an invalid character")
        if {"content-length", "transfer-encoding"} & set(map(str.lower, self.Header)):
            raise AgentError("Invalid check: Header must not set the length; it follows from Body")


class ServiceWeights(Definition, omit_defaults=False):
    """An instance's share of traffic in each status."""

    Passing: _Count = 1
    Warning: _Count = 1


class TaggedAddress(Definition, omit_defaults=False):
    """An additional address of an instance."""

    Address: str = ""
    Port: int = 0


class ServiceDefinition(Definition):
    """A service instance."""

    ID: str = ""
    Name: str = ""
    Tags: list[str] = []
    Address: str = ""
    TaggedAddresses: dict[str, TaggedAddress] = {}
    Port: int = 0
    Meta: dict[str, str] = {}
    Weights: ServiceWeights = msgspec.field(default_factory=ServiceWeights)
    EnableTagOverride: bool = False
    Check: CheckDefinition | None = None
    Checks: list[CheckDefinition] = []


class CheckUpdate(Definition):
    """The new status of a TTL check."""

    Status: CheckStatus
    Output: str = ""


_NESTED: Final[dict[str, type[Definition]]] = {"Check": CheckDefinition, "Weights": ServiceWeights}


def parse_body[D: Definition](body: bytes, kind: type[D]) -> D:
    """Parse a request body.

    Raises:
        AgentError: The body is invalid, or uses an unsupported field.
    """
    if len(body) > DEFINITION_BYTES_MAX:
        raise AgentError(f"the definition exceeds {DEFINITION_BYTES_MAX} bytes", 413)
    try:
        return msgspec.convert(_normalized(msgspec.json.decode(body), kind), kind)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise AgentError(f"Request decode failed: {error}") from None


def _normalized(value: Any, kind: type[Definition]) -> Any:
    """Match field names as Consul does, and drop the zero values that clients send when unset."""
    if not isinstance(value, dict):
        return value
    names = {name.lower(): name for name in kind.__struct_fields__}
    fields: dict[str, Any] = {}
    for given, entry in value.items():
        folded = given.replace("_", "").lower()
        name = names.get(folded)
        if name is None:
            is_default = _is_zero(entry) or entry == _DEFAULTS.get(folded)
            if not is_default or (folded == "connect" and _has_sidecar(entry)):
                feature = _FEATURES.get(folded)
                raise unsupported(f"{feature} ({given})" if feature else f"the field {given!r}")
        elif name == "Checks" and isinstance(entry, list):
            fields[name] = [_normalized(each, CheckDefinition) for each in entry]
        elif name == "TaggedAddresses" and isinstance(entry, dict):
            fields[name] = {tag: _normalized(each, TaggedAddress) for tag, each in entry.items()}
        elif entry or (name == "Warning" and entry == 0):
            nested = _NESTED.get(name)
            fields[name] = _normalized(entry, nested) if nested else entry
    return fields


def _is_zero(value: object) -> bool:
    return all(map(_is_zero, value.values())) if isinstance(value, dict) else not value


def _has_sidecar(connect: object) -> bool:
    """Return whether a sidecar is requested, for which an empty object is enough."""
    return isinstance(connect, dict) and {} in connect.values()


def parse_service(body: bytes) -> tuple[ServiceDefinition, list[CheckDefinition]]:
    """Parse a registration into the service and its checks, with their default IDs and names."""
    service = parse_body(body, ServiceDefinition)
    if not service.Name:
        raise AgentError("Missing service name")
    if "/" in service.Name:
        raise AgentError(f"the service name {service.Name!r} must not contain a slash")
    service.ID = service.ID or service.Name
    checks = [
        check for check in (service.Check, *service.Checks) if check and check != CheckDefinition()
    ]
    service.Check, service.Checks = None, []
    for number, check in enumerate(checks, 1):
        check.validate()
        suffix = f":{number}" if len(checks) > 1 else ""
        check.CheckID = check.CheckID or check.ID or f"service:{service.ID}{suffix}"
        check.Name = check.Name or f"Service '{service.Name}' check"
    if len({check.CheckID for check in checks}) < len(checks):
        raise AgentError("Invalid check: each CheckID must be unique")
    return service, checks


def parse_check(body: bytes) -> CheckDefinition:
    """Parse a check that is registered on its own."""
    check = parse_body(body, CheckDefinition)
    if not check.Name:
        raise AgentError("Missing check name")
    check.validate()
    if not check.ServiceID:
        raise unsupported("node checks", "set ServiceID")
    check.CheckID = check.CheckID or check.ID or check.Name
    return check

"""Tracing settings from OpenTelemetry's ``OTEL_*`` environment variables.

As the specification requires, an invalid value is ignored with a warning: these variables are
often set for every program on a machine.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import SplitResult, unquote, urlsplit

import msgspec

from kvstore.shared.tracing.sampling import SHARE_DEFAULT, Sampler, sampler

SERVICE_NAME_DEFAULT: Final = "kvstore-gateway"
ENDPOINT_DEFAULT: Final = "http://localhost:4318"
TRACES_PATH: Final = "/v1/traces"
"""The OTLP/HTTP path for traces."""
SAMPLER_DEFAULT: Final = sampler(SHARE_DEFAULT, keeps_errors=True)
_INTEGER_MAX: Final = 2**31 - 1
_OTLP: Final = "OTEL_EXPORTER_OTLP_"
_SAMPLERS: Final = ("always_on", "always_off", "traceidratio")
_UNSUPPORTED: Final = (
    "OTEL_ATTRIBUTE_COUNT_LIMIT",
    "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT",
    "OTEL_BSP_EXPORT_TIMEOUT",
    "OTEL_CONFIG_FILE",
    "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT",
    "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT",
    "OTEL_SPAN_LINK_COUNT_LIMIT",
)
_TOKEN: Final = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_HEADER_VALUE: Final = re.compile(r"[\t -~]*")


class TracingSettings(msgspec.Struct, frozen=True):
    """The sampling and export settings.

    Attributes:
        sampler: Decides which traces are recorded.
        endpoint: The export URL, or empty if export is disabled.
        headers: Sent with each export. They may contain credentials, so never log them.
        resource: The resource attributes, including ``service.name``.
        timeout_seconds: The time limit for one export.
        certificate: The CA file for verifying the collector, or empty for the system's CAs.
        client_certificate: The PEM certificate for mutual TLS; empty for none.
        client_key: Its PEM key; empty if the certificate file contains it.
        is_compressed: Whether exports are compressed.
        is_protobuf: Whether exports are encoded as Protocol Buffers instead of JSON.
        queue_size: The maximum number of spans that wait for export.
        batch_size: The maximum number of spans in one export.
        batch_seconds: How long the first span of a batch waits for others.
        warnings: The variables that were ignored, and why.
        hint: The advice that is logged when export fails.
    """

    sampler: Sampler
    endpoint: str
    headers: tuple[tuple[str, str], ...]
    resource: dict[str, str]
    timeout_seconds: float
    certificate: str
    client_certificate: str
    client_key: str
    is_compressed: bool
    is_protobuf: bool
    queue_size: int
    batch_size: int
    batch_seconds: float
    warnings: tuple[str, ...]
    hint: str = (
        "Set OTEL_EXPORTER_OTLP_ENDPOINT to use another collector, "
        "or OTEL_TRACES_EXPORTER=none to disable export"
    )

    @property
    def is_configured(self) -> bool:
        """Whether the variables name a collector or a sampler."""
        return bool(self.endpoint) or self.sampler != SAMPLER_DEFAULT


class _Variables:
    """A reader of environment variables that collects warnings. Empty values count as unset."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self.warnings: list[str] = []

    def get(self, name: str, default: str = "") -> str:
        return self._environment.get(name, "").strip() or default

    def otlp(self, option: str) -> list[str]:
        """Return the variables that set an exporter option, the trace-specific one first."""
        return [name for name in (f"{_OTLP}TRACES_{option}", _OTLP + option) if self.get(name)]

    def first(self, names: Sequence[str]) -> str:
        return self.get(names[0]) if names else ""

    def names(self, name: str) -> set[str]:
        """Return the entries of a comma-separated list in lowercase."""
        return set(self.get(name).lower().replace(",", " ").split())

    def choice(self, names: Sequence[str], choices: Sequence[str]) -> str:
        """Return the first valid value in lowercase, or "" if there is none."""
        for name in filter(self.get, names):
            if (value := self.get(name).lower()) in choices:
                return value
            self.warn(name, f"expected one of {', '.join(choices)}")
        return ""

    def integer(self, names: Sequence[str], default: int, *, minimum: int = 0) -> int:
        """Return the first valid value, or the default."""
        for name in filter(self.get, names):
            text = self.get(name)
            if re.fullmatch("[0-9]{1,10}", text) and minimum <= int(text) <= _INTEGER_MAX:
                return int(text)
            self.warn(name, f"expected an integer from {minimum} to {_INTEGER_MAX}, without a unit")
        return default

    def warn(self, name: str, problem: str) -> None:
        """Record a warning without the value, which may be a credential."""
        self.warnings.append(f"ignoring {name}: {problem}")

    def pairs(self, name: str, value: str) -> dict[str, str]:
        """Parse percent-encoded ``key=value`` pairs, discarding all if one is invalid."""
        pairs: dict[str, str] = {}
        for part in value.split(","):
            key, equals, text = part.partition("=")
            if not part.strip():
                continue
            if not equals or not key.strip():
                self.warn(name, "expected comma-separated key=value pairs")
                return {}
            try:
                pairs[unquote(key.strip(), errors="strict")] = unquote(
                    text.strip(), errors="strict"
                )
            except UnicodeDecodeError:
                self.warn(name, "the percent-encoded bytes are not valid UTF-8")
                return {}
        return pairs


def read_environment(
    environment: Mapping[str, str], service_name: str = SERVICE_NAME_DEFAULT
) -> TracingSettings:
    """Read the settings. ``service_name`` applies if the variables do not set one."""
    variables = _Variables(environment)
    resource = variables.pairs(
        "OTEL_RESOURCE_ATTRIBUTES", variables.get("OTEL_RESOURCE_ATTRIBUTES")
    )
    name = variables.get("OTEL_SERVICE_NAME") or resource.get("service.name")
    endpoint = _endpoint(variables)
    if endpoint:
        _warn_unsupported(variables)
    protocol = variables.choice(variables.otlp("PROTOCOL"), ("http/protobuf", "http/json"))
    queue_size = variables.integer(["OTEL_BSP_MAX_QUEUE_SIZE"], 4096, minimum=1)
    batch_size = variables.integer(["OTEL_BSP_MAX_EXPORT_BATCH_SIZE"], 512, minimum=1)
    # A timeout of 0 means no timeout.
    timeout_ms = variables.integer(variables.otlp("TIMEOUT"), 10_000) or _INTEGER_MAX
    return TracingSettings(
        sampler=_sampler(variables),
        endpoint=endpoint,
        headers=_headers(variables),
        resource=resource | {"service.name": name or service_name},
        timeout_seconds=timeout_ms / 1000,
        certificate=variables.first(variables.otlp("CERTIFICATE")),
        client_certificate=variables.first(variables.otlp("CLIENT_CERTIFICATE")),
        client_key=variables.first(variables.otlp("CLIENT_KEY")),
        is_compressed=variables.choice(variables.otlp("COMPRESSION"), ("gzip", "none")) == "gzip",
        is_protobuf=protocol == "http/protobuf",
        queue_size=queue_size,
        batch_size=min(batch_size, queue_size),
        batch_seconds=variables.integer(["OTEL_BSP_SCHEDULE_DELAY"], 1000) / 1000,
        warnings=tuple(variables.warnings),
    )


def _warn_unsupported(variables: _Variables) -> None:
    for name in filter(variables.get, _UNSUPPORTED):
        variables.warn(name, "kvstore does not support it")
    if variables.names("OTEL_PROPAGATORS") - {"tracecontext", "baggage"}:
        variables.warn(
            "OTEL_PROPAGATORS",
            "W3C, B3 and Jaeger headers are always read, and each backend selects its own formats",
        )


def _sampler(variables: _Variables) -> Sampler:
    choices = (*_SAMPLERS, *(f"parentbased_{name}" for name in _SAMPLERS))
    name = variables.choice(["OTEL_TRACES_SAMPLER"], choices)
    if not name:
        return SAMPLER_DEFAULT
    share = _share(variables) if name.endswith("traceidratio") else name.endswith("always_on")
    return sampler(share, follows_caller=name.startswith("parentbased_"))


def _share(variables: _Variables) -> float:
    text = variables.get("OTEL_TRACES_SAMPLER_ARG", "1")
    try:
        share = float(text)
    except ValueError:
        share = -1
    if not 0 <= share <= 1:
        variables.warn("OTEL_TRACES_SAMPLER_ARG", "expected a number from 0 to 1, such as 0.01")
        return 1.0
    return share


def _endpoint(variables: _Variables) -> str:
    if variables.choice(["OTEL_SDK_DISABLED"], ("true", "false")) == "true":
        return ""
    exporters = variables.names("OTEL_TRACES_EXPORTER")
    names = variables.otlp("ENDPOINT")
    if "none" in exporters or not (exporters or names):
        # Unlike an SDK, export nothing unless asked to: most machines have no collector.
        return ""
    if exporters - {"otlp"}:
        variables.warn("OTEL_TRACES_EXPORTER", "only otlp and none are supported")
    url = variables.first(names) or ENDPOINT_DEFAULT
    if f"{_OTLP}TRACES_ENDPOINT" not in names:
        base, mark, query = url.partition("?")
        url = base.rstrip("/") + TRACES_PATH + mark + query
    if problem := url_problem(url):
        variables.warn(names[0], f"{problem}. No spans are exported")
        return ""
    return url


def url_problem(url: str) -> str:
    """Return the problem with a collector URL, or "" if it is valid."""
    try:
        parts: SplitResult = urlsplit(url)
        has_port = parts.port != 0
    except ValueError:
        return "not a valid URL"
    if parts.scheme not in ("http", "https") or not parts.hostname or not has_port:
        return f"expected a URL such as {ENDPOINT_DEFAULT}"
    if parts.username is not None:
        return "put credentials in OTEL_EXPORTER_OTLP_HEADERS"
    if not url.isascii() or not url.isprintable() or " " in url:
        return "the URL contains characters that must be percent-encoded"
    return ""


def _headers(variables: _Variables) -> tuple[tuple[str, str], ...]:
    for name in variables.otlp("HEADERS"):
        headers = variables.pairs(name, variables.get(name))
        if not all(_TOKEN.fullmatch(k) and _HEADER_VALUE.fullmatch(v) for k, v in headers.items()):
            variables.warn(name, "a name or value contains characters not allowed in a header")
        elif headers:
            return tuple(headers.items())
    return ()

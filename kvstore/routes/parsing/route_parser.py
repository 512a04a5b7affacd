"""The parser for route documents under ``gateway/routes/``, in YAML or JSON.

::

    host: shop.example.com
    path: /api/*
    service: shop

``docs/reference/gateway.md`` lists the fields.
"""

import json
import re
from collections.abc import Callable, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final

from kvstore.errors import ConfigError
from kvstore.routes.callers.headers import ALWAYS_SET, is_claim_header
from kvstore.routes.parsing.condition_parser import (
    FIELD_NAME,
    read_conditions,
    read_fields,
    read_methods,
)
from kvstore.routes.parsing.respond_parser import read_respond
from kvstore.routes.parsing.response_parser import read_response_policy
from kvstore.routes.path_normalization import ENCODED_SLASH
from kvstore.routes.sections import Section, reading
from kvstore.routes.services.instances import WEIGHT_MAX
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.matchers import Fields, PathPattern, read_path
from kvstore.routes.table.policy import (
    EVERY_CONSUMER,
    Policy,
    RateLimit,
    RetryPolicy,
    Rules,
    Timeouts,
)
from kvstore.routes.table.routes import GatewayRoute, Rewrite, RouteTarget
from kvstore.types.prefixes import ROUTES, ROUTES_TEXT
from kvstore.util.durations import nanoseconds
from kvstore.util.sizes import size_bytes

ANYONE: Final = "anyone"
"""The ``allow`` of a route that needs no credentials."""

TARGETS_MAX: Final = 100
RETRIES_MAX: Final = 10
SECONDS_MAX: Final = 24 * 3600
REQUESTS_MAX: Final = 10**9

_REWRITE_HOST: Final = re.compile(r"[A-Za-z0-9._-]+(:[0-9]{1,5})?|\[[0-9A-Fa-f:.]+\](:[0-9]{1,5})?")

_PARAMETER: Final = re.compile(rb"(\{[^{}]+\})")

# Set by the gateway, or hop-by-hop (RFC 9110 §7.6.1).
_NOT_SET_BY_ROUTES: Final = frozenset(
    {
        *ALWAYS_SET,
        b"connection",
        b"content-length",
        b"keep-alive",
        b"proxy-connection",
        b"te",
        b"trailer",
        b"traceparent",
        b"tracestate",
        b"transfer-encoding",
        b"upgrade",
    }
)


FIELDS: Final = (
    *("host", "path", "methods", "headers", "service", "targets", "sticky", "rewrite"),
    *("encoded_slashes", "timeouts", "retry", "rate_limit", "body_limit", "allow"),
    *("cors", "response_headers", "buffer", "by_name", "map_urls", "respond"),
)
"""The top-level fields of a route."""

_FORWARDING_FIELDS: Final = (
    *("by_name", "sticky", "rewrite", "timeouts", "retry", "body_limit", "buffer", "map_urls"),
)

_SECTION_EXAMPLES: Final = {
    "respond": "{status: 503, body: Back soon}",
    "timeouts": "{connect: 2s, response: 30s}",
    "retry": "{times: 2}",
    "rate_limit": "{requests: 10, per: 1s}",
    "allow": "{consumers: [reports], groups: [internal]}",
    "cors": "{origins: ['https://shop.example.com']}",
}


def read_route(name: str, data: bytes, source: str = "") -> GatewayRoute:
    """Parse a route document.

    Raises:
        ConfigError: The document is invalid. The message gives the line and the reason.
    """
    with reading(name, data, source or ROUTES_TEXT + name) as document:
        return _route(name, document)


def _route(name: str, document: Section) -> GatewayRoute:
    _reject_empty(document)
    document.only(FIELDS)
    conditions = read_conditions(document)
    targets = _targets(document)
    sticky = _key(document, "sticky", "address", "header:NAME", "cookie:NAME")
    rewrite, host, headers, without = _rewrite(document, conditions.path)
    keeps_slashes = _keeps_slashes(document, conditions.path, rewrite)
    lines, template = _header_lines(headers, conditions.path)
    admits_anyone = document.plain("allow") == (ANYONE,)
    rules, addresses = (None, None) if admits_anyone else _allow(document)
    policy = Policy(
        host,
        lines,
        without,
        _nested(document, "timeouts", _timeouts) or Timeouts(),
        _nested(document, "retry", _retry) or RetryPolicy(),
        _size(document, "body_limit"),
        _nested(document, "rate_limit", _rate_limit),
        rules,
        read_response_policy(_section(document, "cors"), _section(document, "response_headers")),
        document.boolean("buffer"),
        maps_urls=document.boolean("map_urls") is not False,
    )
    is_by_name = bool(document.boolean("by_name"))
    if document.has("by_name") and not is_by_name:
        document.reject("by_name", "expected true; to restrict calls by name, also add allow")
    respond = None
    if section := _section(document, "respond"):
        replaced = policy.response.removed if policy.response else frozenset()
        respond = read_respond(section, conditions.path, replaced)
    document.end()
    route = GatewayRoute(
        name,
        conditions,
        targets,
        sticky,
        rewrite,
        policy,
        keeps_slashes,
        is_by_name,
        template,
        admits_anyone,
        addresses,
        respond,
        has_targets=document.has("targets"),
        has_map_urls=document.has("map_urls"),
    )
    if is_by_name:
        _check_by_name(document, route)
    return route


def lacks_conditions(name: str, data: bytes) -> bool:
    """Return whether a valid route has none of ``host``, ``path`` and ``by_name``."""
    with reading(name, data, ROUTES_TEXT + name) as document:
        return not any(map(document.has, ("host", "path", "by_name")))


def allow_text(rules: Rules | None, addresses: Addresses | None = None) -> str:
    """Format an ``allow`` as a line of a route document."""
    lists = {"consumers": rules.consumers, "groups": rules.groups} if rules else {}
    lists["addresses"] = frozenset(addresses.networks if addresses else ())
    fields = (
        f"{field}: [{', '.join(map(_quoted, sorted(names)))}]"
        for field, names in lists.items()
        if names
    )
    return f"allow: {{{', '.join(fields)}}}"


def _quoted(name: str) -> str:
    is_plain = re.fullmatch(r"\w[\w.-]*", name) and name.lower() != "null"
    return name if is_plain else json.dumps(name, ensure_ascii=False)


def _check_by_name(document: Section, route: GatewayRoute) -> None:
    for name in ("host", "path", "methods", "headers", "encoded_slashes"):
        if document.has(name):
            document.reject(
                name, "a route with by_name applies to every call by name; remove one of the fields"
            )
    if route.rewrite:
        document.reject("rewrite", "a route with by_name cannot change the path; remove path")
    if len(route.services) > 1:
        document.reject("targets", "with by_name, all targets must be versions of one service")


def _header_lines(headers: Fields, pattern: PathPattern) -> tuple[bytes, tuple[bytes | int, ...]]:
    """Return the constant header lines, and the template of those with path parameters."""
    indexes = {b"{%b}" % name.encode(): index for name, index in pattern.names}
    constant = b""
    template: list[bytes | int] = []
    for field in headers:
        line = b"%b: %b\r\n" % field
        chunks = _PARAMETER.split(line)
        # The caller chooses the path, so no part of it may pass for a verified claim.
        if indexes.keys().isdisjoint(chunks) or is_claim_header(field[0]):
            constant += line
        else:
            template += [indexes.get(chunk, chunk) for chunk in chunks]
    return constant, tuple(template)


def changed_routes(
    changes: Mapping[bytes, bytes | None],
) -> tuple[dict[str, GatewayRoute | None], list[str]]:
    """Parse changed keys into routing table updates and a list of errors.

    An invalid route is omitted from the updates, so its last valid version stays in effect.
    """
    routes: dict[str, GatewayRoute | None] = {}
    problems = []
    for key, value in changes.items():
        if key.startswith(ROUTES):
            name = key[len(ROUTES_TEXT) :].decode(errors="replace")
            try:
                routes[name] = None if value is None else read_route(name, value)
            except ConfigError as error:
                problems.append(str(error))
    return routes, problems


def _reject_empty(section: Section) -> None:
    """Reject fields without a value: ``allow:`` or ``allow: []`` would admit every client."""
    for name in section.empty_fields():
        section.reject(name, "provide a value or remove the field")


def _targets(document: Section) -> tuple[RouteTarget, ...]:
    service, entries = document.text("service"), document.sections("targets")
    if document.has("respond") and not (service or entries):
        for name in filter(document.has, _FORWARDING_FIELDS):
            document.reject(name, "it needs a service; add one, or remove the field")
        return ()
    if bool(service) == bool(entries):
        document.reject("service", "specify exactly one of service and targets")
    if service:
        return (RouteTarget(_service(document, service)),)
    if len(entries) > TARGETS_MAX:
        document.reject("targets", f"at most {TARGETS_MAX} targets are allowed")
    targets: list[RouteTarget] = []
    for entry in entries:
        _reject_empty(entry)
        headers = read_fields(entry, "headers")
        target = RouteTarget(
            _service(entry, entry.text("service")),
            entry.text("version"),
            _integer(entry, "weight", 0 if headers else 1, 0, WEIGHT_MAX),
            headers,
        )
        entry.end()
        for other in targets:
            if other.service == target.service and (
                not (other.version and target.version) or other.version == target.version
            ):
                # Otherwise one target's instances would get requests meant for the other.
                entry.reject(
                    "version",
                    f"two targets select the same instances of {target.service}; give each a "
                    "different version",
                )
        targets.append(target)
    if not any(target.weight for target in targets):
        document.reject("targets", "at least one target must have a weight above 0")
    return tuple(targets)


def _service(section: Section, name: str) -> str:
    if not name or "/" in name or not name.isprintable():
        section.reject("service", f"expected a service name without '/', not {name!r}")
    return name


def _rewrite(
    document: Section, pattern: PathPattern
) -> tuple[Rewrite | None, bytes | None, Fields, frozenset[bytes]]:
    """Return the path rewrite, the host, the headers to add and the headers to remove."""
    section = _section(document, "rewrite")
    if section is None:
        return None, None, (), frozenset()
    path, host = section.text("path"), section.text("host")
    if host and not _REWRITE_HOST.fullmatch(host):
        section.reject("host", f"expected a host name with an optional port, not {host!r}")
    headers = read_fields(section, "headers")
    removed = [name.lower().encode() for name in section.strings("remove_headers")]
    for name in (*removed, *(name for name, _ in headers)):
        field = "headers" if name in dict(headers) else "remove_headers"
        if name == b"host":
            section.reject(field, "set the Host header with rewrite.host instead")
        if name in _NOT_SET_BY_ROUTES:
            section.reject(field, f"{name.decode()} is managed by the gateway; remove it")
        if field == "headers" and name in removed:
            section.reject(field, f"{name.decode()} is both set and removed; setting it is enough")
    try:
        rewrite = read_rewrite(path, pattern) if path else None
    except ValueError as error:
        section.reject("path", str(error))
    section.end()
    return rewrite, host.encode() or None, headers, frozenset([*removed, *dict(headers)])


def read_rewrite(text: str, pattern: PathPattern) -> Rewrite:
    """Parse a rewrite path: literals, parameters of the route's path, and ``*`` for the rest.

    Raises:
        ValueError: The rewrite is invalid or does not fit the route's path.
    """
    template = read_path(text)
    if template.is_open and not pattern.is_open:
        raise ValueError(f"{text!r} ends in *, but the route's path {pattern.text!r} does not")
    indexes = dict(pattern.names)
    unknown = [name for name, _ in template.names if name not in indexes]
    if unknown:
        raise ValueError(f"the route's path {pattern.text!r} has no {{{unknown[0]}}}")
    at = {index: indexes[name] for name, index in template.names}
    chunks: list[bytes | int] = []
    for index, part in enumerate(template.parts):
        chunks += [b"/", at[index] if part is None else part]
    return Rewrite(text, tuple(chunks), len(pattern.parts) if template.is_open else None)


def _keeps_slashes(document: Section, path: PathPattern, rewrite: Rewrite | None) -> bool | None:
    text = document.text("encoded_slashes")
    if text not in ("", "keep", "reject", "refuse"):  # "refuse" is an alias of "reject".
        document.reject("encoded_slashes", f"expected keep or reject, not {text!r}")
    for name, chunks in (("path", path.parts), ("rewrite", rewrite.chunks if rewrite else ())):
        if any(isinstance(chunk, bytes) and ENCODED_SLASH in chunk for chunk in chunks):
            if text not in ("", "keep"):
                document.reject(name, "a path with %2F requires encoded_slashes: keep")
            return True
    return text == "keep" if text else None


def _timeouts(section: Section) -> Timeouts:
    response_field = "response"
    if section.has("answer"):
        if section.has("response"):
            section.reject("answer", "this is an alias of response; specify only one of them")
        response_field = "answer"
    default = Timeouts()
    return Timeouts(
        _seconds(section, "connect") or default.connect,
        _seconds(section, response_field) or default.response,
        _seconds(section, "idle") or default.idle,
        _seconds(section, "total"),
    )


def _retry(section: Section) -> RetryPolicy:
    default = RetryPolicy()
    return RetryPolicy(
        _integer(section, "times", default.times, 0, RETRIES_MAX),
        read_methods(section) or default.methods,
    )


def _rate_limit(section: Section) -> RateLimit:
    requests = _integer(section, "requests", 0, 1, REQUESTS_MAX)
    if not requests:
        section.reject("requests", "required; set it to the number of requests per period")
    by = _key(section, "by", "consumer", "address", "header:NAME")
    return RateLimit(
        requests,
        _seconds(section, "per") or 1.0,
        _integer(section, "burst", requests, 1, REQUESTS_MAX),
        by,
    )


def _allow(document: Section) -> tuple[Rules | None, Addresses | None]:
    if any(isinstance(each, str) for each in document.plain("allow")):
        example = _SECTION_EXAMPLES["allow"]
        document.reject("allow", f"unless it is {ANYONE}, expected a mapping such as {example}")
    section = _section(document, "allow")
    if section is None:
        return None, None
    rules = Rules(frozenset(section.strings("consumers")), frozenset(section.strings("groups")))
    networks = [_network(section, text) for text in section.strings("addresses")]
    section.end()
    names_callers = bool(rules.consumers or rules.groups)
    if not (names_callers or networks):
        document.reject(
            "allow",
            f"specify consumers, groups or addresses; the consumer '{EVERY_CONSUMER}' matches all "
            "consumers",
        )
    return rules if names_callers else None, Addresses.of(networks) if networks else None


def _network(section: Section, text: str) -> IPv4Network | IPv6Network:
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        section.reject(
            "addresses", f"expected an IP address or a network such as 10.0.0.0/8, not {text!r}"
        )
    address = text.partition("/")[0]
    if ip_network(address)[0] != network[0]:
        section.reject("addresses", f"{text} has host bits; write {network} or {address}")
    if isinstance(network, IPv6Network) and (mapped := network[0].ipv4_mapped):
        return ip_network((mapped, network.prefixlen - 96))
    return network


def _section(document: Section, name: str) -> Section | None:
    if section := document.section(name, _SECTION_EXAMPLES.get(name, "")):
        _reject_empty(section)
    return section


def _nested[T](document: Section, name: str, parse: Callable[[Section], T]) -> T | None:
    """Parse an optional section, and reject its unknown fields."""
    section = _section(document, name)
    if section is None:
        return None
    parsed = parse(section)
    section.end()
    return parsed


def _key(section: Section, name: str, *forms: str) -> str:
    text = section.text(name)
    kind, colon, key = text.partition(":")
    is_known = f"{kind}:NAME" in forms and FIELD_NAME.fullmatch(key) if colon else kind in forms
    if text and not is_known:
        section.reject(name, f"expected {' or '.join(forms)}, not {text!r}")
    return text.lower() if kind == "header" else text


def _integer(section: Section, name: str, default: int, minimum: int, maximum: int) -> int:
    text = section.text(name)
    if not text:
        return default
    if not re.fullmatch(r"[0-9]{1,12}", text, re.ASCII) or not minimum <= int(text) <= maximum:
        section.reject(name, f"expected an integer from {minimum} to {maximum}, not {text!r}")
    return int(text)


def _seconds(section: Section, name: str) -> float | None:
    text = section.text(name)
    if not text:
        return None
    duration_ns = nanoseconds(text)
    if not duration_ns or duration_ns > SECONDS_MAX * 10**9:
        unit = f", not {text!r}"
        if text.isdecimal():
            unit = f"; {text} needs a unit"
        section.reject(
            name, f"expected a duration above 0 and up to 24h, such as 500ms or 30s{unit}"
        )
    return duration_ns / 1e9


def _size(section: Section, name: str) -> int | None:
    text = section.text(name)
    if not text:
        return None
    size = size_bytes(text)
    # 10M is ambiguous here, because nginx reads it as 10MiB.
    if not size or text[-1] in "kKmMgG":
        section.reject(name, f"expected a size such as 512KiB, 10MiB or 10MB, not {text!r}")
    return size

"""The parser for service instances registered under ``services/``.

Gateways route by it. Members and clients use it to reject what gateways would ignore.

The key is ``services/<service>/<instance>``. The instance name may contain slashes, as with etcd's
Go package ``client/v3/naming/endpoints``. The value is in one of these common formats:

====================================================  ==========================================
``10.0.0.7:8080``                                     a bare address
``https://10.0.0.7:8443``                             the same, over TLS
``{"Op":0,"Addr":"10.0.0.7:8080","Metadata":{…}}``    etcd's Go package
``{"address":"10.0.0.7:8080","weight":2,…}``          this project's client, commands and REST API
====================================================  ==========================================
"""

import ipaddress
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import msgspec

from kvstore.types.health_check import OPTIONS, CheckOptions, read_options, stored_health
from kvstore.types.health_check import TCP as TCP
from kvstore.util.text_encoding import decode_stored

PROTOCOLS: Final = ("http", "h2c", "grpc", TCP)
WEIGHT_MAX: Final = 1_000_000
SELECTORS: Final = ("tag", "version", "zone")
"""The fields by which REST and DNS select instances."""
MARK: Final = "drained"
MANUAL: Final = "by hand"
"""The metadata entry of an operator's drain, and its value. Re-registration preserves it."""
ORIGINAL: Final = "drained_from"
"""The entry with the value before that drain, if removing the mark would not restore it."""
AGENT_STATE: Final = "consul"
"""The metadata entry in which ``kvstore agent`` keeps an instance's node and checks."""
CACHED_MAX: Final = 16_384
CACHED_BYTES_MAX: Final = 1024

_PORT_MAX: Final = 65535
_PROTOCOL_ALIASES: Final = {
    "": "http",
    "http/1.1": "http",
    "http1": "http",
    "h2": "h2c",
    "http2": "h2c",
}
_TLS_PROTOCOLS: Final = {"https": "http", "grpcs": "grpc"}
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_BOOLEANS: Final = {"true": True, "false": False}
_PATH: Final = re.compile(r"/[!-~]*")
_HOST: Final = re.compile(r"(?!.{254})[A-Za-z0-9_][A-Za-z0-9_-]{0,62}(?:\.[A-Za-z0-9_-]{1,63})*\.?")
"""Python cannot resolve names with an empty label or one longer than 63 characters."""
_WILDCARD: Final = re.compile(r"\*|0+(?:\.0+){0,3}|\[[0:]*:[0:]*\]|\[::ffff:0(?::0|\.0\.0\.0)\]")
_MULTICAST: Final = re.compile(r"2(?:2[4-9]|3\d)(?:\.\d+){3}|255(?:\.255){3}|\[ff[0-9a-f]{2}:.*\]")
_NUMERIC: Final = re.compile(r"[\d.]+")


class ServiceInstance(msgspec.Struct, frozen=True, gc=False):
    """One running instance of a service.

    Attributes:
        name: The instance name, unique within the service.
        address: ``host:port``, with an IPv6 host in brackets.
        protocol: ``http`` (the default) for HTTP/1.1, or ``h2c`` or ``grpc`` for HTTP/2. gRPC
            requests always use HTTP/2. A ``tcp`` instance is published in DNS but never proxied.
        weight: The relative share of requests; 0 means none.
        health: The health check path, ``tcp`` to check only that it accepts connections, or empty.
        draining: Whether it is finishing its requests and accepts no new ones.
        tls_name: The name that its certificate must match, or empty for plaintext.
        check: The options of the health check.
    """

    service: str
    name: str
    address: str
    protocol: str = "http"
    weight: int = 1
    zone: str = ""
    version: str = ""
    tags: tuple[str, ...] = ()
    health: str = ""
    metadata: Mapping[str, str] = {}
    draining: bool = False
    tls_name: str = ""
    check: CheckOptions = CheckOptions()


def selectable_values(instance: ServiceInstance, selector: str) -> tuple[str, ...]:
    """Return the values for which one of ``SELECTORS`` selects an instance."""
    values = instance.tags if selector == "tag" else (getattr(instance, selector),)
    return tuple(filter(None, values))


def parse_instance(service: str, name: str, text: str) -> ServiceInstance:
    """Parse the value of an instance's key.

    Raises:
        ValueError: Gateways cannot use the instance. The message names the fix.
    """
    return _instance(service, name, *_with_metadata(_fields(text)))


def stored_instance(key: bytes, value: bytes) -> ServiceInstance | None:
    """Parse a key under ``services/`` and its value, or return None if gateways ignore it."""
    try:
        _, service, name = key.decode().split("/", 2)
        instance = parse_instance(service, name, decode_stored(value, "the value"))
    except ValueError, RecursionError:
        return None
    return instance if service and name else None


def stored_address(key: bytes, value: bytes) -> str:
    """Return an instance's ``host:port``, or an empty string if it is invalid."""
    return _summary(key, value)[0]


def normalized(key: bytes, value: bytes) -> bytes:
    """Return a registration of any format in this project's JSON, or an invalid one as it is."""
    return _summary(key, value)[1]


def _summary(key: bytes, value: bytes) -> tuple[str, bytes]:
    is_small = len(key) + len(value) <= CACHED_BYTES_MAX
    return (_cached_summarize if is_small else _summarize)(key, value)


def _summarize(key: bytes, value: bytes) -> tuple[str, bytes]:
    instance = stored_instance(key, value)
    if instance is None:
        return "", value
    fields, _ = _with_metadata(own := _fields(decode_stored(value, "the value")))
    # Omit the fields that were not given, and keep the spellings that imply TLS.
    record: dict[str, object] = {"address": _raw_address(fields)}
    for name in ("weight", "zone", "version", "tags", "metadata", "draining"):
        if name in fields:
            record[name] = getattr(instance, name)
    record |= {name: _text(fields, name) for name in ("protocol", "health") if name in fields}
    for name in OPTIONS:
        if instance.health and name in own:
            record[name] = getattr(instance.check, name.removeprefix("health_"))
    return instance.address, msgspec.json.encode(record)


_cached_summarize: Final = lru_cache(CACHED_MAX)(_summarize)


def _fields(text: str) -> dict[str, Any]:
    text = text.strip()
    return _object(text) if text[:1] in ("{", '"') else {"address": text}


def _object(text: str) -> dict[str, Any]:
    """Parse a JSON value and lowercase its field names, because Go writes ``Addr``."""
    try:
        value = msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"the value is not JSON: {error}") from None
    if isinstance(value, dict):
        return {name.lower(): entry for name, entry in value.items() if entry is not None}
    if isinstance(value, str):
        return {"address": value}
    raise ValueError('the value must be an address or an object such as {"address":"host:port"}')


def _with_metadata(fields: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the fields, including those in the metadata, and the metadata."""
    metadata = fields.get("metadata", {})
    if not isinstance(metadata, dict):
        return fields, {"metadata": metadata}
    metadata.pop(ORIGINAL, None)
    # With etcd's Go package, metadata is the only place for a weight or version.
    return {field.lower(): entry for field, entry in metadata.items()} | fields, metadata


def _instance(
    service: str, name: str, fields: dict[str, Any], metadata: dict[str, Any]
) -> ServiceInstance:
    scheme, address = _parse_address(_raw_address(fields))
    declared = _text(fields, "protocol").lower()
    protocol = _TLS_PROTOCOLS.get(declared or scheme, declared or scheme)
    protocol = _PROTOCOL_ALIASES.get(protocol, protocol)
    if protocol not in PROTOCOLS:
        raise ValueError(
            f"the protocol must be {', '.join(PROTOCOLS[:-1])} or {PROTOCOLS[-1]}, not {protocol!r}"
        )
    health = _health(fields, address)
    return ServiceInstance(
        service,
        name,
        address,
        protocol,
        _weight(fields.get("weight", 1)),
        _text(fields, "zone"),
        _text(fields, "version"),
        _tags(fields.get("tags", ())),
        health,
        {str(field): _as_text(entry) for field, entry in metadata.items()},
        _draining(fields.get("draining", False)),
        _tls_name(fields, address)
        if scheme in _TLS_PROTOCOLS or declared in _TLS_PROTOCOLS
        else "",
        read_options(fields if health else {}),
    )


def _tls_name(fields: dict[str, Any], address: str) -> str:
    """Return the name to verify, since many certificates cover a host name but not the address."""
    name = _text(fields, "server_name") or address.rpartition(":")[0]
    return _checked_host(name).strip("[]").removesuffix(".")


def _raw_address(fields: dict[str, Any]) -> str:
    for name in ("address", "addr", "host", "ip"):
        if value := _text(fields, name):
            port = _text(fields, "port")
            return f"{value}:{port}" if port and not value.endswith(f":{port}") else value
    raise ValueError('missing address; expected {"address":"host:port"}')


def _parse_address(text: str) -> tuple[str, str]:
    scheme, _, rest = text.rpartition("://")
    host, colon, port = rest.removesuffix("/").rpartition(":")
    if scheme.lower() in _DEFAULT_PORTS and (not colon or rest.endswith("]")):
        host, port = rest.removesuffix("/"), str(_DEFAULT_PORTS[scheme.lower()])
    if "/" in host + port:
        raise ValueError(f"the address {text!r} must not have a path; use a route to add one")
    if not host or not port:
        raise ValueError(f"the address must be host:port, such as 10.0.0.7:8080, not {text!r}")
    if not (port.isascii() and port.isdigit() and 0 < int(port[:9]) <= _PORT_MAX):
        raise ValueError(f"the port must be a number from 1 to {_PORT_MAX}, not {port!r}")
    return scheme.lower(), f"{_checked_host(host)}:{int(port)}"


def is_wildcard(host: str) -> bool:
    """Return whether a host, with IPv6 in brackets, means "all interfaces" to a listener."""
    return bool(_WILDCARD.fullmatch(host))


def _checked_host(host: str) -> str:
    is_ipv6 = host.startswith("[") and host.endswith("]")
    if is_ipv6:
        host = f"[{ipaddress.IPv6Address(host[1:-1])}]"
    if is_wildcard(host):
        # A program registered its bind address. Each caller would connect to itself.
        raise ValueError(f"{host} is a wildcard address; register the machine's own address")
    if _MULTICAST.fullmatch(host):
        raise ValueError(
            f"{host} is a multicast or broadcast address; register the machine's own address"
        )
    if is_ipv6:
        return host
    if re.fullmatch(r"[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*", host):
        raise ValueError(f"an IPv6 address needs brackets: [{host}]:port")
    # No host name is all digits (RFC 1123 §2.1).
    if not _HOST.fullmatch(host) or (_NUMERIC.fullmatch(host) and not _is_ipv4(host)):
        raise ValueError(f"{host!r} is not a valid host name or IP address")
    return host


def _is_ipv4(host: str) -> bool:
    """Return whether ``inet_aton`` accepts digits and dots, which allows octal and ``127.1``."""
    try:
        *octets, rest = (int(each, 8 if each[:1] == "0" else 10) for each in host.split("."))
    except ValueError:
        return False
    return max(octets, default=0) < 256 and len(octets) < 4 and rest < 256 ** (4 - len(octets))


def _text(fields: Mapping[str, Any], name: str) -> str:
    value = fields.get(name, "")
    # Reject floats, because 1.10 would become 1.1.
    if isinstance(value, str) or type(value) is int:
        return str(value).strip()
    raise ValueError(f"{name} must be a quoted string, not {_as_text(value)}")


def _weight(value: Any) -> int:
    text = str(value)
    if not isinstance(value, int | float | str) or not re.fullmatch(r"\d{1,9}(?:\.0)?", text):
        raise ValueError(f"weight must be a non-negative integer, not {_as_text(value)}")
    return min(int(float(text)), WEIGHT_MAX)


def _tags(value: Any) -> tuple[str, ...]:
    if isinstance(value, list | tuple) and all(isinstance(tag, str) for tag in value):
        return tuple(value)
    raise ValueError(f'tags must be a list of strings, such as ["blue"], not {_as_text(value)}')


def _health(fields: Mapping[str, Any], address: str) -> str:
    value = _text(fields, "health") or stored_health(fields)
    if value == TCP:
        return TCP
    # Some registries store the full URL.
    path = value.removeprefix(f"http://{address}").removeprefix(f"https://{address}")
    if path and not _PATH.fullmatch(path):
        raise ValueError(
            f"health must be a path on the instance, such as /healthz, or tcp, not {value!r}"
        )
    return path


def _draining(value: Any) -> bool:
    flag = _BOOLEANS.get(str(value).lower())
    if flag is None:
        raise ValueError(f"draining must be true or false, not {_as_text(value)}")
    return flag


def _as_text(value: Any) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()

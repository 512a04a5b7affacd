"""The collector URL that ``--distributed-tracing-address`` specifies."""

from typing import Final
from urllib.parse import urlsplit

from kvstore.errors import ConfigError
lazy from kvstore.shared.tracing.settings import TRACES_PATH, url_problem

ADDRESS_DEFAULT: Final = "localhost:4318"
MILLION: Final = 1_000_000
_GRPC_PORT: Final = ":4317"
_HTTP_PORT: Final = ":4318"


def collector_url(address: str) -> str:
    """Return the OTLP/HTTP URL for an address: ``host:port`` as in etcd, ``host``, or a URL.

    Raises:
        ConfigError: The address is invalid.
    """
    is_url = "://" in address
    url = (address if is_url else f"http://{address}").rstrip("/")
    if problem := url_problem(url):
        raise ConfigError(f"--distributed-tracing-address: {problem}, or {ADDRESS_DEFAULT}")
    scheme, _, rest = url.partition("://")
    if "/" in rest:
        return url
    if rest.endswith(_GRPC_PORT):
        # This is etcd's OTLP/gRPC port. Collectors accept HTTP on the next one.
        rest = rest.removesuffix(_GRPC_PORT) + _HTTP_PORT
    elif not is_url and urlsplit(url).port is None:
        rest = rest.removesuffix(":") + _HTTP_PORT
    return f"{scheme}://{rest}{TRACES_PATH}"

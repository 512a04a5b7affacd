"""The document types under ``gateway/`` and their names on the command line.

A route is ``shop`` or ``routes/shop``. The others are ``consumers/reports`` and ``issuers/staff``.
"""

from collections.abc import Callable, Mapping
from pathlib import PurePath
from typing import Final

from kvstore.errors import ConfigError
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.parsing.route_parser import read_route
from kvstore.types.prefixes import CONSUMERS_TEXT, GATEWAY_TEXT, ISSUERS_TEXT, ROUTES_TEXT

READERS: Final[Mapping[str, Callable[[str, bytes, str], object]]] = {
    ROUTES_TEXT: read_route,
    CONSUMERS_TEXT: read_consumer,
    ISSUERS_TEXT: read_issuer,
}
"""The parser for each key prefix."""

SUFFIXES: Final = (".yaml", ".yml", ".json")


def key_of(name: str) -> str:
    """Return the store key for a document name.

    Raises:
        ValueError: The name is invalid.
    """
    folder, slash, last = name.removeprefix(GATEWAY_TEXT).rpartition("/")
    prefix = f"{GATEWAY_TEXT}{folder}/" if slash else ROUTES_TEXT
    if prefix not in READERS or not last:
        kinds = ", ".join(name_of(prefix) + "NAME" for prefix in READERS)
        raise ValueError(f"invalid document name {name!r}; expected {kinds}, or NAME for a route")
    return prefix + last


def name_of(key: str) -> str:
    """Return the command-line name for a store key."""
    return key.removeprefix(GATEWAY_TEXT)


def key_of_file(path: PurePath) -> str:
    """Return the store key for a file, which is a route unless its directory names another type."""
    prefix = f"{GATEWAY_TEXT}{path.parent.name}/"
    return (prefix if prefix in READERS else ROUTES_TEXT) + path.stem


def check(key: str, data: bytes, source: str) -> None:
    """Validate a document as a gateway would.

    Raises:
        ConfigError: The document is invalid. The message gives the source, line and reason.
    """
    prefix = key[: key.rindex("/") + 1]
    READERS[prefix](key.removeprefix(prefix), data, source)


def validation_error(key: bytes, data: bytes) -> str:
    """Return why a stored document is invalid, or an empty string if it is valid."""
    name = key.decode(errors="replace")
    for prefix, read in READERS.items():
        if name.startswith(prefix):
            try:
                read(name.removeprefix(prefix), data, name)
            except ConfigError as error:
                return str(error)
            return ""
    return f"{name} is not a gateway document"

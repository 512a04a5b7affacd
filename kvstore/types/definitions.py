"""The stored definition of a service, which names the layers of its configuration.

A definition is an ordinary key, ``service-definitions/NAME``::

    {"layers": ["config/shop/", "hosts/{host}/"], "promoted": "config/shop/", "formats": ["json"]}
"""

from typing import Final

import msgspec

from kvstore.errors import ConfigError

DEFINITIONS: Final = b"service-definitions/"
HOST: Final = "{host}"
"""In a layer, this stands for the name of each instance's machine."""


class Definition(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The layers that a service reads, and how it reads them.

    Attributes:
        layers: The prefixes. A later one overrides an earlier one.
        optional: The layers that may have no keys. A layer with ``HOST`` always may.
        promoted: The layer that a promotion copies, if any.
        formats: The formats in which the service reads its merged document.
        env_separator: The text that joins the levels of a variable's name, unless the default.
    """

    layers: tuple[str, ...]
    optional: tuple[str, ...] = ()
    promoted: str = ""
    formats: tuple[str, ...] = ("json",)
    env_separator: str = ""

    def layers_on(self, host: str) -> list[bytes]:
        """Return the layers of an instance. Without a host, omit those that need one."""
        layers = (each for each in self.layers if host or HOST not in each)
        return [each.replace(HOST, host).encode() for each in layers]

    def optional_on(self, host: str) -> list[bytes]:
        """Return those of ``layers_on`` that may have no keys."""
        optional = tuple(each for each in self.layers if each in self.optional or HOST in each)
        return Definition(optional).layers_on(host)


def definition_key(name: str) -> bytes:
    """Return the key of a service's definition."""
    return DEFINITIONS + name.encode()


def read_definition(value: bytes) -> Definition:
    """Parse a stored definition.

    Raises:
        ConfigError: The value is not a valid definition.
    """
    try:
        return msgspec.json.decode(value, type=Definition)
    except msgspec.DecodeError as error:
        raise ConfigError(f"invalid service definition: {error}") from None

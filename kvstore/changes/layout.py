"""The layout of a service's keys, which specifies where an environment keeps its own values.

=======================  ===============================================
``config/NAME/``         the configuration, which a promotion copies
``config/NAME-local/``   the environment's own values, such as addresses
``secrets/NAME/``        its secrets
=======================  ===============================================

Each environment is a service with its own name, such as ``shop`` and ``shop-staging``.
"""

import re
from typing import Final

from kvstore.types.definitions import Definition

_CONFIGURATION: Final = re.compile(rb"config/([^/]+/)")
_FOLDER: Final = re.compile(rb"(?:config|secrets)/([^/]+)/")
_LOCAL: Final = b"-local/"
_SECRETS: Final = b"secrets/"

TOP_FOLDERS: Final = (b"config/", _SECRETS)
BASE_LAYER: Final = "config/base/"
"""The values that all services share."""


def own_layers(service: str) -> tuple[str, str, str]:
    """Return the layers of a service's configuration, own values and secrets, in that order."""
    return f"config/{service}/", f"config/{service}-local/", f"secrets/{service}/"


def config_of_secrets(prefix: bytes) -> bytes:
    """Return ``config/shop/`` for ``secrets/shop/``, and nothing for any other kind of prefix."""
    is_layer = prefix.startswith(_SECRETS) and prefix.endswith(b"/")
    return b"config/" + prefix.removeprefix(_SECRETS) if is_layer else b""


def local_layer(folder: bytes) -> bytes:
    """Return the layer of an environment's own values, given that of its configuration."""
    return folder.removesuffix(b"/") + _LOCAL


def secrets_layer(folder: bytes) -> bytes | None:
    """Return the layer of an environment's secrets, or None for a folder outside the layout."""
    match = _CONFIGURATION.fullmatch(folder)
    return None if match is None else _SECRETS + match[1]


def folder_of(key: bytes) -> bytes:
    """Return ``config/shop/`` for ``config/shop/db/pin``, and nothing outside the layout."""
    match = _FOLDER.match(key)
    return b"" if match is None else match[0]


def layouts_of(key: bytes) -> list[tuple[bytes, bytes, bytes]]:
    """Return the three layers of each service that a key or a folder may belong to."""
    if (match := _FOLDER.match(key)) is None:
        return []
    names = [match[1]]
    if not is_secrets_layer(key) and match[0].endswith(_LOCAL):
        names.append(match[1].removesuffix(b"-local"))
    return [(b"config/%b/" % it, b"config/%b-local/" % it, b"secrets/%b/" % it) for it in names]


def service_of(folder: bytes) -> bytes:
    """Return ``shop`` for ``config/shop/``, and nothing for a folder outside the layout."""
    match = _CONFIGURATION.fullmatch(folder)
    return b"" if match is None else match[1].removesuffix(b"/")


def is_secrets_layer(folder: bytes) -> bool:
    """Check whether a folder holds secrets."""
    return folder.startswith(_SECRETS)


def is_own_layer(folder: bytes) -> bool:
    """Check whether a folder holds an environment's own values or secrets."""
    return _LOCAL in folder or is_secrets_layer(folder)


def main_layer(name: str, definition: Definition) -> str:
    """Return the layer of a service's configuration, or an empty string if that is unknown."""
    standard = own_layers(name)[0]
    return definition.promoted or (standard if standard in definition.layers else "")


def unpromoted_layers(name: str, definition: Definition) -> list[str]:
    """Return the layers in which an environment differs from its service's other ones."""
    layers, main = definition.layers, main_layer(name, definition)
    later = layers[layers.index(main) + 1 :] if main else ()
    return [it for it in layers if it != main and (it in later or is_own_layer(it.encode()))]

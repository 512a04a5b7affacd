"""Finds the layers of the two environments in a promotion.

An environment's layers are those of its service's definition, or else those of the layout
(``changes/layout.py``). A member reads the definitions with its own access, so that they are the
same for every caller.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from kvstore.changes.host import Host
from kvstore.changes.layout import is_own_layer, local_layer, secrets_layer, service_of
from kvstore.changes.reads import read_range
from kvstore.documents.keys import completed_prefix
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.types.definitions import DEFINITIONS, Definition, read_definition
from kvstore.util.quoting import escape_bytes


class Environment(NamedTuple):
    """The layers that an environment's service or instance reads.

    Attributes:
        folder: The layer that is promoted.
        own: The layers of its own values and secrets, which override that one.
        shared: The other layers, such as ``config/base/``.
        is_defined: Whether the layers come from a definition.
    """

    folder: bytes
    own: Sequence[bytes]
    shared: Sequence[bytes] = ()
    is_defined: bool = False

    @classmethod
    def of(cls, folder: bytes, layers: Sequence[bytes]) -> Environment:
        """Divide a list of layers that includes the folder."""
        earlier = layers[: layers.index(folder)]
        shared = [each for each in earlier if not is_own_layer(each)]
        return cls(folder, [each for each in layers if each not in (folder, *shared)], shared)


async def find_environments(
    host: Host, source: bytes, target: bytes
) -> tuple[Environment, Environment]:
    """Return the environments of two folders, or of two services that have definitions.

    Raises:
        KvError: The two are not suitable for a promotion.
    """
    definitions = await _read_definitions(host)
    are_services = source in definitions and target in definitions
    # A folder may be named without its slash, and a later definition must not redirect that.
    if are_services and not await _read_any(host, source + b"/"):
        first, second = (_of_service(each, definitions[each]) for each in (source, target))
    else:
        first, second = (_of_folder(completed_prefix(it), definitions) for it in (source, target))
    _check_folders(first.folder, second.folder)
    return first, second


async def _read_definitions(host: Host) -> dict[bytes, Definition]:
    """Return the valid definitions by their services' names."""
    definitions = {}
    for key, value in (await _read_any(host, DEFINITIONS)).items():
        with suppress(ConfigError):
            definitions[key.removeprefix(DEFINITIONS)] = read_definition(value)
    return definitions


async def _read_any(host: Host, prefix: bytes) -> Mapping[bytes, bytes]:
    """Return a prefix's keys. Outside a member, there are none unless the caller may read them."""
    if (stored := await host.read_unauthorized(prefix)) is not None:
        return stored
    try:
        listing = await read_range(host.send, prefix)
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
        return {}
    return {key: item.value for key, item in listing.items.items()}


def _of_service(name: bytes, definition: Definition) -> Environment:
    if (folder := definition.promoted.encode()) not in definition.layers_on(""):
        problem = f"service {escape_bytes(name)} has no promoted layer; name two folders instead"
        raise ErrorKind.INVALID_PREFIX.detailed(problem)
    return _of_definitions(folder, [definition])


def _of_folder(folder: bytes, definitions: Mapping[bytes, Definition]) -> Environment:
    """Prefer the service that the folder is named after, since other teams may read it too."""
    named = definitions.get(service_of(folder))
    if named is not None and folder in named.layers_on(""):
        return _of_definitions(folder, [named])
    promoting = [each for each in definitions.values() if each.promoted.encode() == folder]
    if promoting := [each for each in promoting if folder in each.layers_on("")]:
        return _of_definitions(folder, promoting)
    return Environment(folder, list(filter(None, (local_layer(folder), secrets_layer(folder)))))


def _of_definitions(folder: bytes, definitions: Sequence[Definition]) -> Environment:
    parts = [Environment.of(folder, each.layers_on("")) for each in definitions]
    own = dict.fromkeys(*each.own for each in parts)
    shared = dict.fromkeys(*each.shared for each in parts)
    return Environment(folder, list(own), list(shared), is_defined=True)


def _check_folders(source: bytes, target: bytes) -> None:
    if not (source.endswith(b"/") and target.endswith(b"/")):
        problem = "a promotion needs two folders, such as config/shop-staging/ and config/shop/"
    elif source.startswith(target) or target.startswith(source):
        problem = "the source and the target of a promotion must not overlap"
    elif own := [each for each in (source, target) if is_own_layer(each)]:
        problem = (
            f"{escape_bytes(own[0])} holds an environment's own values or secrets, which are never "
            "promoted; to copy them, use 'kvstore cp --prefix'"
        )
    else:
        return
    raise ErrorKind.INVALID_PREFIX.detailed(problem)

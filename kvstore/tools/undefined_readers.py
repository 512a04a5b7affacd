"""Finds the observed readers of ``/v1/config`` that writes are not checked for.

A definition *covers* a reader if it has the same layers in the same order on some host, and the
reader's format. ``doctor`` and ``upgrade status`` give the ``service add`` for the others,
unless their keys are gone, because that command would bring a retired service back.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import count
from typing import Final, NamedTuple

from kvstore.changes.layout import BASE_LAYER, is_own_layer, service_of
from kvstore.client import Store, prefix_end
from kvstore.client.lowlevel import run
from kvstore.errors import ConfigError
from kvstore.types import RangeRequest, calls
from kvstore.types.definitions import (
    DEFINITIONS,
    HOST,
    Definition,
    host_of,
    read_definition,
    service_name_problem,
)
from kvstore.types.readers import ConfigReader
from kvstore.util.quoting import command

_NAME_CHARACTERS_MAX: Final = 64
_HOST_FOLDER: Final = re.compile(rb"\Ahosts/\w[\w.:-]*/")


class UndefinedReaders(NamedTuple):
    """The uncovered readers of one list of layers, and the command that covers them.

    Attributes:
        unknown: The steps for the settings that the list of readers does not record.
        service: The service that has these layers and lacks only the readers' formats, if any.
    """

    layers: tuple[bytes, ...]
    readers: list[ConfigReader]
    command: str
    unknown: list[str]
    service: str


def find_undefined(store: Store, readers: Sequence[ConfigReader]) -> list[UndefinedReaders]:
    """Group the readers that no definition covers, unless their layers cannot have one.

    Raises:
        KvError: The definitions cannot be read.
    """
    by_layers: dict[tuple[bytes, ...], list[ConfigReader]] = {}
    for reader in readers:
        layers = tuple(each.decode(errors="surrogateescape") for each in reader.prefixes)
        if b"(hidden)" not in reader.prefixes and not Definition(layers).problem():
            by_layers.setdefault(tuple(reader.prefixes), []).append(reader)
    definitions = _read_definitions(store) if by_layers else {}
    matches = {
        prefixes: {name: it for name, it in definitions.items() if _has_layers(it, prefixes)}
        for prefixes in sorted(by_layers)
    }
    has_keys = cache(partial(_has_keys, store))
    matches = {
        prefixes: matching
        for prefixes, matching in matches.items()
        if matching or not _is_retired(prefixes, by_layers[prefixes], has_keys)
    }
    templates = Counter(_on_any_host(each) for each, matching in matches.items() if not matching)
    services: dict[tuple[bytes, ...], dict[tuple[bytes, ...], list[ConfigReader]]] = {}
    for prefixes, matching in matches.items():
        # A reader without a format merges the layers itself.
        formats = {*("", *each.formats) for each in matching.values()}
        if uncovered := [each for each in by_layers[prefixes] if each.format not in formats]:
            template = _on_any_host(prefixes)
            service = template if not matching and templates[template] > 1 else prefixes
            services.setdefault(service, {})[prefixes] = uncovered
    names, result = set(definitions), []
    for prefixes, lists in services.items():
        own = [*each for each in lists.values()]
        defined = next(iter(matches.get(prefixes, ())), "")
        names.add(name := defined or _new_name(prefixes, names))
        words: list[str | bytes] = ["kvstore", "service", "add", name]
        unknown = []
        if not defined:
            optional = _served_without_keys(prefixes, own, has_keys)
            words += [*("--prefix", each) for each in prefixes]
            words += [*("--optional", each) for each in optional]
            unknown = _unknown_layers(prefixes, own, services)
        words += [*("--format", it) for it in sorted({each.format for each in own} - {""})]
        if any(each.format in ("env", "dotenv") for each in own):
            unknown.append("add --env-separator if the URL has env_separator")
        add = command(*words)
        result += [UndefinedReaders(*each, add, unknown, defined) for each in lists.items()]
    return result


def describe_unknown(unknown: Iterable[str]) -> str:
    """Return a sentence, after a space, about what the commands may lack, or an empty string."""
    steps = "; ".join(dict.fromkeys(unknown))
    return steps and f" The list of readers does not record whole URLs, so check them: {steps}."


def _on_any_host(layers: Sequence[bytes]) -> tuple[bytes, ...]:
    """Replace the name in each layer under ``hosts/``, if the result can be a definition."""
    template = tuple(_HOST_FOLDER.sub(f"hosts/{HOST}/".encode(), each) for each in layers)
    hosts = {match[0] for each in layers if (match := _HOST_FOLDER.match(each))}
    is_valid = len(hosts) == 1 and not Definition(tuple(map(bytes.decode, template))).problem()
    return template if is_valid else tuple(layers)


def _has_keys(store: Store, layer: bytes) -> bool:
    request = RangeRequest(layer, prefix_end(layer), limit=1, keys_only=True)
    return bool(run(store.transport.invoke(calls.RANGE, request)).kvs)


def _is_retired(
    layers: Sequence[bytes], readers: Sequence[ConfigReader], has_keys: Callable[[bytes], bool]
) -> bool:
    """Return whether a service's own layers have no keys: all of them, or one that it requires."""
    # Hosts' folders would take one read for each machine of a fleet.
    own = [it for it in layers if it != BASE_LAYER.encode() and not _HOST_FOLDER.match(it)]
    if all(each.required and each.format for each in readers):
        return not all(map(has_keys, own))
    return bool(own) and not any(map(has_keys, own))


def _served_without_keys(
    layers: Sequence[bytes], readers: Sequence[ConfigReader], has_keys: Callable[[bytes], bool]
) -> list[bytes]:
    """Return the empty layers, if a reader that has optional ones gets its document."""
    if all(each.required or each.failed for each in readers):
        return []
    return [each for each in layers if HOST.encode() not in each and not has_keys(each)]


def _unknown_layers(
    layers: tuple[bytes, ...],
    readers: Sequence[ConfigReader],
    services: Iterable[tuple[bytes, ...]],
) -> list[str]:
    unknown = []
    if not all(each.required for each in readers):
        unknown.append("add --optional for any other layer that the URL names as optional")
    if any(HOST.encode() in each for each in layers):
        unknown.append(f"{HOST} stands for each reader's folder under hosts/")
    elif layers[1:] and any(each != layers and each[:-1] == layers[:-1] for each in services):
        unknown.append(f"if lists differ only by host, define one service with {HOST} instead")
    return unknown


def _read_definitions(store: Store) -> Mapping[str, Definition]:
    definitions = {}
    for item in store.items(DEFINITIONS.decode()):
        with suppress(ConfigError):
            name = item.key_bytes.removeprefix(DEFINITIONS).decode(errors="replace")
            if not service_name_problem(name):
                definitions[name] = read_definition(item.value)
    return definitions


def _has_layers(definition: Definition, layers: Sequence[bytes]) -> bool:
    templates = [each for each in definition.layers if HOST in each]
    hosts = {"", *(host_of(template, layer) for template in templates for layer in layers)}
    return any(definition.layers_on(host) == list(layers) for host in hosts)


def _new_name(layers: Sequence[bytes], taken: Collection[str]) -> str:
    """Name a service after its own folder in the layout, or else after its last layer."""
    layers = [each for each in layers if HOST.encode() not in each]
    own = (each for each in layers if each != BASE_LAYER.encode() and not is_own_layer(each))
    folder = next(filter(None, map(service_of, own)), layers[-1].rstrip(b"/").rpartition(b"/")[2])
    name = (
        re.sub(rb"[^\w.-]", b"-", folder).decode()[:_NAME_CHARACTERS_MAX].strip(".-") or "service"
    )
    numbered = (f"{name}-{number}" for number in count(2))
    return name if name not in taken else next(each for each in numbered if each not in taken)

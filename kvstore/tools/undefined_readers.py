"""Finds the observed readers of ``/v1/config`` that writes are not checked for.

A definition *covers* a reader if it has the same layers in the same order on some host, and the
reader's format. ``doctor`` and ``upgrade status`` give the ``service add`` for the others.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Final, NamedTuple

from kvstore.changes.layout import BASE_LAYER, is_own_layer, service_of
from kvstore.client import Store
from kvstore.errors import ConfigError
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


class UndefinedReaders(NamedTuple):
    """The uncovered readers of one list of layers, and the command that covers them."""

    layers: tuple[bytes, ...]
    readers: list[ConfigReader]
    command: str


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
    names, result = set(definitions), []
    for prefixes, own in sorted(by_layers.items()):
        matching = {name: it for name, it in definitions.items() if _has_layers(it, prefixes)}
        # A reader without a format merges the layers itself.
        formats = {*("", *each.formats) for each in matching.values()}
        if not (uncovered := [each for each in own if each.format not in formats]):
            continue
        names.add(name := next(iter(matching), "") or _new_name(prefixes, names))
        words: list[str | bytes] = ["kvstore", "service", "add", name]
        words += [] if matching else [*("--prefix", each) for each in prefixes]
        words += [*("--format", it) for it in sorted({each.format for each in uncovered} - {""})]
        result.append(UndefinedReaders(prefixes, uncovered, command(*words)))
    return result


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
    own = (each for each in layers if each != BASE_LAYER.encode() and not is_own_layer(each))
    folder = next(filter(None, map(service_of, own)), layers[-1].rstrip(b"/").rpartition(b"/")[2])
    name = (
        re.sub(rb"[^\w.-]", b"-", folder).decode()[:_NAME_CHARACTERS_MAX].strip(".-") or "service"
    )
    numbered = (f"{name}-{number}" for number in count(2))
    return name if name not in taken else next(each for each in numbered if each not in taken)

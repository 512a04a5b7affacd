"""Rejects a promotion after which the target would lack a value that only it can supply.

The target needs each property that the source has in its own layers, or has masked. For an own
value, such as a log level, any of the target's layers will do. A secret must be the target's own,
because a promoted or shared default is no substitute for a password. If a default that
the target overrides moves to another folder, the target needs its own value for the new name too.

A member reads the layers that the caller may not, so the outcome is the same for every caller.
Only the names in the error differ.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.changes.errors import conflict, some_keys
from kvstore.changes.host import Host
from kvstore.changes.layout import is_secrets_layer
from kvstore.changes.reads import read_listing
from kvstore.changes.sources.environments import Environment
from kvstore.documents.keys import is_folder_marker
from kvstore.documents.layers import Layer
from kvstore.documents.parsing.leaves import members_of
from kvstore.documents.properties import property_of
from kvstore.documents.values import ParseError, parse_document
from kvstore.errors import ErrorKind, KvError
from kvstore.util.quoting import counted, escape_bytes

_ALLOW_ADVICE: Final = (
    ". If the target does not need one, pass --allow-missing NAME, or 'allow_missing' over REST "
    "and in Python"
)

type Names = dict[bytes, bytes]
"""A key's name without its prefix, by its ``property_of``."""


class Outcome(NamedTuple):
    """The properties of the promoted layer.

    Attributes:
        masked: Those that are masked in either environment, and therefore not promoted.
        withheld: The masked ones for which the source has a real value.
        kept: Those for which the target keeps a real value of its own.
        promoted: All that the target has afterward.
        replaced: Those that the target loses, unless it gains none.
        moved: The new names of those that keep their value and their name's last part.
    """

    masked: Collection[bytes]
    withheld: Names
    kept: Collection[bytes]
    promoted: Collection[bytes]
    replaced: Collection[bytes]
    moved: Names


class _Need(NamedTuple):
    """A property that the target needs. The caller may not learn the name of a hidden one."""

    name: bytes
    is_secret: bool
    is_hidden: bool = False


type _Needs = dict[bytes, _Need]


class _Override(NamedTuple):
    """One of the target's own values. Its key is empty if the caller may not read it."""

    property: bytes
    key: bytes


class MissingValues:
    """Compares the other layers of two environments. It reads each layer at most once."""

    def __init__(self, host: Host, source: Environment, target: Environment) -> None:
        self._host = host
        self._source = source
        self._target = target
        self._layers: dict[bytes, tuple[Names, bool]] = {}

    async def check(self, outcome: Outcome, allowed: Collection[bytes]) -> None:
        """Raise a ``KvError`` if a value is missing, unless its name is allowed to be."""
        needs = await self._needs(outcome)
        for each in (*map(property_of, allowed), *outcome.kept):
            needs.pop(each, None)
        needs = _without(needs, outcome.promoted, is_own=False)
        needs = await self._lacking_in(self._target, needs)
        if needs := await self._lacking_in_instances(needs):
            problem = self._describe(needs.values())
            error = conflict(ErrorKind.MISSING_VALUES, f"nothing was written: {problem}")
            if not all(each.is_hidden for each in needs.values()):
                error.advise(_ALLOW_ADVICE)
            raise error

    async def check_overrides(self, outcome: Outcome, allowed: Collection[bytes]) -> list[t.Notice]:
        """Warn about the target's overrides whose defaults may have been renamed.

        Raises:
            KvError: A default has moved, and the target does not override its new name.
        """
        if not (overrides := await self._overrides(outcome.replaced)):
            return []
        renamed = {it: property_of(name) for it, name in outcome.moved.items()}
        own = await self._overrides(set(renamed.values()))
        settled = {*(each.property for each in own), *map(property_of, allowed)}
        unsettled = {it for it, new in renamed.items() if new not in settled}
        if lost := [each for each in overrides if each.property in unsettled]:
            names = sorted({outcome.moved[each.property] for each in lost if each.key})
            problem = (
                f"nothing was written: {_describe_overrides(lost)} would have no effect, because "
                f"the default moves to {some_keys(names) if names else 'another folder'}. Copy "
                "each override to its new name, and delete the old key after the promotion"
            )
            error = conflict(ErrorKind.MISSING_VALUES, problem)
            if names:
                error.advise(_ALLOW_ADVICE)
            raise error
        text = (
            f"this deletes the default of {_describe_overrides(overrides)}, and adds other keys; "
            "if that is a rename, move each override to its new name, or delete it"
        )
        return [t.Notice.warning(t.NoticeKind.READER, text)]

    async def _overrides(self, properties: Collection[bytes]) -> list[_Override]:
        """Find the target's own values for some properties."""
        overrides = []
        for layer in self._target.own if properties else ():
            try:
                names, is_hidden = await self._read(layer)
            except KvError as error:
                # The caller may only preview the promotion, or the engine runs in a command.
                if ErrorKind.PERMISSION_DENIED.matches(error):
                    continue
                raise
            overrides += [
                _Override(it, b"" if is_hidden else layer + name)
                for it, name in names.items()
                if it in properties
            ]
        return overrides

    async def _needs(self, outcome: Outcome) -> _Needs:
        needs = {it: _Need(name, is_secret=True) for it, name in outcome.withheld.items()}
        for layer in self._source.own:
            names, is_hidden = await self._read(layer)
            if is_hidden:
                await self._check_unguessable(layer)
            for it, name in names.items():
                is_secret = is_secrets_layer(layer) or it in outcome.masked
                known = needs.get(it, _Need(name, is_secret, is_hidden))
                needs[it] = _Need(
                    name if known.is_hidden else known.name,
                    is_secret=known.is_secret or is_secret,
                    is_hidden=known.is_hidden and is_hidden,
                )
        return needs

    async def _check_unguessable(self, hidden: bytes) -> None:
        """Deny a caller that could guess the source's names by storing secrets in the target."""
        secrets = list(filter(is_secrets_layer, self._target.own))
        if not secrets or await self._host.forbidden(secrets) != set(secrets):
            raise _denied(f"needs read permission on {escape_bytes(hidden)}")

    async def _lacking_in(self, environment: Environment, needs: _Needs) -> _Needs:
        for layer in (*environment.shared, *environment.own):
            is_own = layer in environment.own
            if any(is_own or not each.is_secret for each in needs.values()):
                names, _ = await self._read(layer)
                needs = _without(needs, names, is_own=is_own)
        return needs

    async def _lacking_in_instances(self, needs: _Needs) -> _Needs:
        """Omit the properties that all of the target's running instances get from their layers."""
        folder = self._target.folder
        lists = await self._host.instance_layers(folder) if needs else ()
        # An instance of the source may read the target's configuration below its own.
        lists = [each for each in lists if folder in each and self._source.folder not in each]
        lacking: _Needs = {}
        for layers in lists:
            undecided = {it: need for it, need in needs.items() if it not in lacking}
            lacking |= await self._lacking_in(Environment.of(folder, layers), undecided)
        return lacking if lists else needs

    async def _read(self, layer: bytes) -> tuple[Names, bool]:
        """Return the properties of a layer, and whether it has some that the caller may not read.

        Only a caller that may change the target learns anything about those.
        """
        if layer not in self._layers:
            names, is_hidden = await _read_names(self._host, layer)
            if is_hidden and await self._host.forbidden([self._target.folder]):
                raise _denied(f"needs write permission on {escape_bytes(self._target.folder)}")
            self._layers[layer] = names, is_hidden
        return self._layers[layer]

    def _describe(self, missing: Collection[_Need]) -> str:
        names = sorted(each.name for each in missing if not each.is_hidden)
        if not names:
            noun = "secret" if all(each.is_secret for each in missing) else "value"
            return (
                f"the target lacks {counted(len(missing), noun)} that the source has; to see the "
                "names, repeat this as a user who may read all of the source's layers"
            )
        own = self._target.own
        places = [f"under {escape_bytes(it)}" for it in own if not is_secrets_layer(it)][:1]
        places += [f"as a secret under {escape_bytes(it)}" for it in own if is_secrets_layer(it)][
            :1
        ]
        return (
            f"the target has no value for {some_keys(names)}, and secrets and an environment's own "
            f"values are never promoted. Store each {', or '.join(places) or 'in its own layer'}"
        )


def _describe_overrides(overrides: Collection[_Override]) -> str:
    keys = [each.key for each in overrides if each.key]
    parts = [some_keys(keys)] if keys else []
    if hidden := len(overrides) - len(keys):
        parts.append(f"{counted(hidden, 'override')} that you may not read")
    return " and ".join(parts)


def _without(needs: _Needs, present: Collection[bytes], *, is_own: bool) -> _Needs:
    """Omit the needs that a layer's properties meet."""
    return {
        it: need
        for it, need in needs.items()
        if it not in present or (need.is_secret and not is_own)
    }


async def _read_names(host: Host, prefix: bytes) -> tuple[Names, bool]:
    try:
        listing, _ = await read_listing(host, prefix)
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
        hidden = await host.read_unauthorized(prefix)
        if hidden is None:
            raise _denied(f"needs read permission on {escape_bytes(prefix)}") from None
        names = names_of(layer_of(prefix, hidden, {}).values)
        return names, bool(names)
    stored = {key: item.value for key, item in listing.items.items()}
    return names_of(layer_of(prefix, stored, {}).values), False


def layer_of(prefix: bytes, stored: Mapping[bytes, bytes], hints: Mapping[bytes, str]) -> Layer:
    """Return keys by their names, without type markers and the marks of empty folders."""
    values = {key.removeprefix(prefix): value for key, value in stored.items()}
    layer = Layer.of(prefix, values, {key.removeprefix(prefix): it for key, it in hints.items()})
    values = {
        name: value
        for name, value in layer.values.items()
        if not is_folder_marker(name, value) or (name and name in layer.hints)
    }
    return Layer(prefix, values, {name: it for name, it in layer.hints.items() if name in values})


def names_of(values: Mapping[bytes, bytes]) -> Names:
    """Return the properties of some keys, including those in a file that is stored whole."""
    names = [name for name in values if name]
    if whole := values.get(b""):
        with suppress(ParseError, UnicodeDecodeError):
            document = parse_document(whole.decode())
            if isinstance(document, dict):
                names += [leaf.name for leaf in members_of(document, ())]
    return {property_of(name): name for name in names}


def _denied(requirement: str) -> KvError:
    error = ErrorKind.PERMISSION_DENIED.error()
    error.hint = f"this promotion {requirement}"
    return error

"""Turns the options of ``service add`` into a definition, its layers' marks and a secret policy."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.empty_layers import MARKERS_MAX
from kvstore.changes.errors import contended
from kvstore.changes.layout import BASE_LAYER, own_layers
from kvstore.changes.permissions import forbidden_keys
from kvstore.changes.secrets_layer import mask, plan_masking
from kvstore.changes.send import Send
from kvstore.changes.taken_layers import check_not_taken
from kvstore.documents.keys import completed_prefix
from kvstore.documents.required_layers import has_keys
from kvstore.documents.variable_names import SEPARATOR
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.definitions import (
    HOST,
    Definition,
    checked_key,
    encode_definition,
    read_definition,
)
from kvstore.types.prefixes import prefix_end
from kvstore.types.reports import FILES_FORMAT
from kvstore.util.quoting import command, some_of

ATTEMPTS_MAX: Final = 16
"""How often to plan again after a concurrent change to the definition or to a mark."""

_REPLACE: Final = "--replace ('replace' in the API)"


class DefinitionOptions(NamedTuple):
    """The parts of a definition that its writer names. The others stay as they are stored.

    Attributes:
        layers: All layers in order, including the stored ones.
        optional: More layers that may have no keys.
        formats: More formats.
        promoted: The promoted layer, or an empty string for none.
        replaces: Ignore the stored definition.
        suggested: The layers that the console filled in, so the writer has not named them.
    """

    layers: Sequence[str] = ()
    optional: Sequence[str] = ()
    formats: Sequence[str] = ()
    promoted: str | None = None
    env_separator: str | None = None
    keep_case: bool | None = None
    expand: bool | None = None
    replaces: bool = False
    suggested: Collection[str] = ()


class DefinitionPlan(NamedTuple):
    """A definition, and the change that stores it.

    Attributes:
        marked: The layers that the change marks as empty on purpose.
        masked: The layers that get a secret policy, once the batch is written.
        batch: The writes, which require the stored definition to be unchanged.
    """

    definition: Definition
    is_new: bool
    marked: list[str]
    masked: list[str]
    warnings: list[str]
    batch: t.BatchRequest


async def plan_definition(send: Send, name: str, options: DefinitionOptions) -> DefinitionPlan:
    """Combine the options with the stored definition, or else with the standard layout.

    Raises:
        KvError: The result is invalid or lacks a stored layer, its standard layout has another
            service's layer, or the caller may not read a layer.
    """
    key = checked_key(name)
    record = next(iter((await send(calls.RANGE, t.RangeRequest(key))).kvs), None)
    stored = None if record is None or options.replaces else _stored(name, record.value)
    definition = _combined(name, stored, options)
    if problem := definition.problem():
        raise ErrorKind.INVALID_DEFINITION.detailed(problem)
    before = _layers_of(record)
    gained = [it for it in own_layers(name) if it in definition.layers and it not in before]
    versions = {key: record.mod_revision if record else 0}
    suggested = [it for it in definition.layers if it in options.suggested and it not in before]
    if unnamed := suggested if options.layers else gained:
        versions |= await check_not_taken(send, name, unnamed)

    required = [it for it in definition.layers if it not in definition.optional and HOST not in it]
    empty = [layer for layer in required if await _is_empty(send, layer)]
    if stored is None and not options.layers and BASE_LAYER in empty:
        empty.remove(BASE_LAYER)
        definition = replace(definition, optional=(BASE_LAYER, *definition.optional))
    # A layer that has lost its keys must stay an error.
    known = () if stored is None else stored.layers
    own = [it.encode() for it in empty if it in own_layers(name) and it not in known]
    forbidden = await forbidden_keys(send, own)
    marks = [layer for layer in own if layer not in forbidden]
    warnings = [_empty_warning(layer) for layer in empty if layer.encode() not in marks]
    secrets = own_layers(name)[-1]
    masked, unmasked = await plan_masking(send, secrets) if secrets in gained else ([], [])

    puts = [t.PutRequest(layer) for layer in marks]
    value = encode_definition(definition)
    if record is None or record.value != value:
        puts.append(t.PutRequest(key, value))
    versions |= dict.fromkeys(marks, 0)
    batch = t.BatchRequest(
        [t.Compare(target=t.CompareTarget.MOD, key=k, mod_revision=v) for k, v in versions.items()],
        [t.RequestOp(request_put=put) for put in puts],
    )
    marked = [layer.decode() for layer in marks]
    return DefinitionPlan(definition, record is None, marked, masked, warnings + unmasked, batch)


async def store_definition(
    send: Send,
    name: str,
    options: DefinitionOptions,
    write: Callable[[t.BatchRequest], Awaitable[t.ChangeResponse]],
    *,
    dry_run: bool,
) -> tuple[DefinitionPlan, t.ChangeResponse]:
    """Plan and write a definition, and plan again if another write comes in between.

    The secret policy follows the write, so that a rejected definition leaves none behind.

    Raises:
        KvError: See ``plan_definition``. The write was rejected, or the conflicts did not end.
    """
    for _ in range(ATTEMPTS_MAX):
        plan = await plan_definition(send, name, options)
        response = await write(plan.batch)
        if response.result is None or response.result.succeeded:
            for layer in () if dry_run else plan.masked:
                await mask(send, layer)
            return plan, response
    raise contended(checked_key(name))


def _layers_of(record: t.KeyValue | None) -> tuple[str, ...]:
    try:
        return read_definition(record.value).layers if record else ()
    except ConfigError:
        return ()


def _stored(name: str, value: bytes) -> Definition:
    try:
        return read_definition(value)
    except ConfigError as error:
        message = f"service {name} has an {error}; overwrite it with {_REPLACE}"
        raise KvError(Code.FAILED_PRECONDITION, message) from None


def _combined(name: str, stored: Definition | None, options: DefinitionOptions) -> Definition:
    own = own_layers(name)
    layers = tuple(map(_completed, options.layers))
    if stored is None:
        # Each shared value would become a file in the program's folder.
        shared = () if FILES_FORMAT in options.formats else (BASE_LAYER,)
        layers = layers or (*shared, *own)
        formats = () if options.formats else Definition(layers).formats
        stored = Definition(layers, promoted=own[0] if own[0] in layers else "", formats=formats)
    elif layers and (dropped := [each for each in stored.layers if each not in layers]):
        raise KvError(
            Code.FAILED_PRECONDITION,
            f"service {name} also reads {some_of(dropped)}; list all of its layers, or define it "
            f"from scratch with {_REPLACE}",
        )
    separator = stored.env_separator if options.env_separator is None else options.env_separator
    return Definition(
        layers or stored.layers,
        tuple(dict.fromkeys([*stored.optional, *map(_completed, options.optional)])),
        stored.promoted if options.promoted is None else _completed(options.promoted),
        tuple(dict.fromkeys([*stored.formats, *options.formats])),
        "" if separator == SEPARATOR else separator,
        keep_case=stored.keep_case if options.keep_case is None else options.keep_case,
        expand=stored.expand if options.expand is None else options.expand,
    )


def _completed(layer: str) -> str:
    if layer.endswith(HOST):
        return layer + "/"
    return completed_prefix(layer.encode(errors="surrogatepass")).decode(errors="surrogatepass")


async def _is_empty(send: Send, layer: str) -> bool:
    prefix = layer.encode()
    try:
        # One key nearly always decides, and values may be large.
        for limit in (1, MARKERS_MAX):
            page = await send(calls.RANGE, t.RangeRequest(prefix, prefix_end(prefix), limit))
            if has_keys((each.key.removeprefix(prefix), each.value) for each in page.kvs):
                return False
            if not page.more:
                return True
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            error.hint = f"the writer of a definition must be able to read its layer {layer}"
        raise
    return False


def _empty_warning(layer: str) -> str:
    return (
        f"{layer} has no keys, so instances cannot start; store its keys, make it optional, or "
        f"mark it as empty on purpose: {command('kvstore', 'put', layer, '')}"
    )

"""Plans the promotion of one environment's configuration to another.

A property is an environment's *own* if its local layer or its layer of secrets has it
(``changes/layout.py``), or if its value is masked. The target gets the source's keys and loses its
others, except for each property that is either environment's own, in any spelling. The target must
already have a value for each of those that the source has.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import conflict, some_keys
from kvstore.changes.exemptions import of_desired_state
from kvstore.changes.host import Host
from kvstore.changes.layout import is_own_layer, local_layer, secrets_layer
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import read_listing
from kvstore.changes.rollouts import PrefixActivity
from kvstore.documents.hints import NO_HINT
from kvstore.documents.keys import completed_prefix, is_folder_marker
from kvstore.documents.layers import Layer
from kvstore.documents.parsing.leaves import members_of
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.planning.hint_plan import PlanOptions
from kvstore.documents.planning.listing import Listing
from kvstore.documents.planning.planner import plan_changes
from kvstore.documents.planning.source import SourceKeys
from kvstore.documents.properties import property_of
from kvstore.documents.values import ParseError, parse_document
from kvstore.errors import ErrorKind, KvError
from kvstore.util.quoting import counted, escape_bytes

type _Names = dict[bytes, bytes]
"""A key's name without its prefix, by its ``property_of``."""


class _Environment(NamedTuple):
    """The layers of one environment.

    Attributes:
        configuration: The layer that is promoted.
        leased: Its names that have a lease, such as locks.
        own: The properties that are never promoted, as far as the caller may read them.
        present: The properties for which any of its layers has a real value.
        secrets: The properties in its layer of secrets.
        is_hidden: Whether the caller may not read that layer. Its names must then not be shown.
    """

    configuration: Layer
    leased: set[bytes]
    own: _Names
    present: _Names
    secrets: _Names
    is_hidden: bool


async def plan_promotion(host: Host, request: t.ChangeRequest, promote: t.PromoteSource) -> Draft:
    """Compare the source with the request's prefix, which is the target.

    Raises:
        KvError: A prefix is unsuitable, or the target lacks a value that only it can supply.
    """
    origin, prefix = completed_prefix(promote.source), completed_prefix(request.prefix)
    _check_folders(origin, prefix)
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = await PrefixActivity.read(host.send, prefix)
    listing, stores_hints = await read_listing(host, prefix)
    promoted, _ = await read_listing(host, origin, promote.revision or listing.revision)
    if promoted.warnings:
        raise conflict(ErrorKind.INCOMPLETE_SOURCE, f"nothing was written: {promoted.warnings[0]}")
    policies = await Policies.read(host.send, prefix)
    source = await _read(host, origin, promoted, await Policies.read(host.send, origin))
    target = await _read(host, prefix, listing, policies)
    _, values, hints = source.configuration
    if values.keys() <= source.leased:
        raise conflict(
            ErrorKind.SOURCE_NOT_FOUND, f"there are no keys to promote under {escape_bytes(origin)}"
        )

    own = source.own | target.own
    own |= {property_of(name): name for name in values if policies.is_secret(prefix + name)}
    allowed = set(map(property_of, promote.allow_missing))
    needed = {it: name for it, name in source.present.items() if it in own and it not in allowed}
    if source.is_hidden or target.is_hidden:
        await _check_hidden_secrets(host, source, target, allowed)
    if target.is_hidden and not source.is_hidden:
        needed = {it: name for it, name in needed.items() if it not in source.secrets}
    _check_present(prefix, [name for it, name in needed.items() if it not in target.present])

    stored = target.configuration.values
    skipped = {name for name in (*values, *stored) if property_of(name) in own}
    untouched = skipped | source.leased | target.leased
    keys = SourceKeys(
        prefix,
        {name: value for name, value in values.items() if name not in untouched},
        hints={name: hint.encode() for name, hint in hints.items() if name not in untouched},
        untouched=untouched,
    )
    options = PlanOptions(prune=True, stores_hints=stores_hints)
    result = plan_changes(keys, listing, policies, options)
    notices = [*_notices(origin, prefix, skipped), *result.notices]
    result = result._replace(notices=notices)
    plan = Plan.of(prefix, listing.revision, result, policies, activity, prune=True)
    return Draft(plan, named=values.keys(), exemptions=of_desired_state(request, plan.changes))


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


async def _read(host: Host, prefix: bytes, listing: Listing, policies: Policies) -> _Environment:
    """Read the other layers of the environment whose configuration is listed."""
    stored = {key: item.value for key, item in listing.items.items()}
    layer = _layer(prefix, stored, listing.hints)
    leased = {key.removeprefix(prefix) for key, item in listing.items.items() if item.lease}
    local, is_hidden = await _read_names(host, local_layer(prefix))
    if is_hidden:
        raise _denied(f"needs read permission on {escape_bytes(local_layer(prefix))}")
    secrets: _Names = {}
    if (folder := secrets_layer(prefix)) is not None:
        secrets, is_hidden = await _read_names(host, folder)
    own = local if is_hidden else local | secrets
    present = dict(own)
    for name, value in layer.values.items():
        if t.is_secret_value(policies, prefix + name, value):
            own.setdefault(property_of(name), name)
            if is_placeholder(value, layer.hints.get(name, NO_HINT).kind):
                continue
        present |= _names({name: value})
    return _Environment(layer, leased, own, present, secrets, is_hidden)


async def _read_names(host: Host, prefix: bytes) -> tuple[_Names, bool]:
    """Return the properties of a layer, and whether it has some that the caller may not read."""
    try:
        listing, _ = await read_listing(host, prefix)
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
        hidden = await host.read_unauthorized(prefix)
        if hidden is None:
            raise _denied(f"needs read permission on {escape_bytes(prefix)}") from None
        names = _names(_layer(prefix, hidden, {}).values)
        return names, bool(names)
    stored = {key: item.value for key, item in listing.items.items()}
    return _names(_layer(prefix, stored, {}).values), False


def _layer(prefix: bytes, stored: Mapping[bytes, bytes], hints: Mapping[bytes, str]) -> Layer:
    """Return keys by their names, without type markers and the marks of empty folders."""
    values = {key.removeprefix(prefix): value for key, value in stored.items()}
    layer = Layer.of(prefix, values, {key.removeprefix(prefix): it for key, it in hints.items()})
    values = {
        name: value
        for name, value in layer.values.items()
        if not is_folder_marker(name, value) or (name and name in layer.hints)
    }
    return Layer(prefix, values, {name: it for name, it in layer.hints.items() if name in values})


def _names(values: Mapping[bytes, bytes]) -> _Names:
    """Return the properties of some keys, including those in a file that is stored whole."""
    names = [name for name in values if name]
    if whole := values.get(b""):
        with suppress(ParseError, UnicodeDecodeError):
            document = parse_document(whole.decode())
            if isinstance(document, dict):
                names += [leaf.name for leaf in members_of(document, ())]
    return {property_of(name): name for name in names}


def _check_present(target: bytes, missing: list[bytes]) -> None:
    if not missing:
        return
    places = f"under {escape_bytes(local_layer(target))}"
    if (secrets := secrets_layer(target)) is not None:
        places += f", or a secret under {escape_bytes(secrets)}"
    raise conflict(
        ErrorKind.MISSING_VALUES,
        f"nothing was written: the target has no value for {some_keys(sorted(missing))}, and "
        f"secrets and an environment's own values are never promoted. Store each {places}. If the "
        "target does not need one, pass --allow-missing NAME, or 'allow_missing' over REST and in "
        "Python",
    )


async def _check_hidden_secrets(
    host: Host, source: _Environment, target: _Environment, allowed: Collection[bytes]
) -> None:
    """Compare the layers of secrets for a caller, such as a pipeline, that may not read both.

    Only someone who may change the target learns the result. The source's names stay hidden, so
    the caller must not be able to guess them by storing secrets in the target.
    """
    origin, prefix = source.configuration.prefix, target.configuration.prefix
    if await host.forbidden([prefix]):
        raise _denied(f"needs write permission on {escape_bytes(prefix)}")
    present = set(target.secrets)
    if source.is_hidden:
        folder = secrets_layer(prefix)
        if folder is None or not await host.forbidden([folder]):
            raise _denied(f"needs read permission on {escape_bytes(secrets_layer(origin) or b'')}")
    else:
        present.update(target.present)
    missing = [name for it, name in source.secrets.items() if not (it in present or it in allowed)]
    if missing and source.is_hidden:
        raise conflict(
            ErrorKind.MISSING_VALUES,
            f"nothing was written: the target lacks {counted(len(missing), 'secret')} that the "
            "source has; to see the names, repeat this as a user who may read the secrets",
        )
    _check_present(prefix, missing)


def _notices(source: bytes, target: bytes, skipped: Collection[bytes]) -> Iterator[t.Notice]:
    if skipped:
        names = some_keys(sorted(skipped))
        text = f"not promoting secrets and the environments' own values: {names}"
        yield t.Notice.info(t.NoticeKind.SKIPPED, text)
    if outside := [each for each in (source, target) if secrets_layer(each) is None]:
        text = (
            f"no layer of secrets was checked for {some_keys(outside)}; only config/NAME/ has one, "
            "which is secrets/NAME/"
        )
        yield t.Notice.note(t.NoticeKind.UNCHECKED, text)


def _denied(requirement: str) -> KvError:
    error = ErrorKind.PERMISSION_DENIED.error()
    error.hint = f"this promotion {requirement}"
    return error

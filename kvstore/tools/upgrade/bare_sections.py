"""The check of the documents in which a bare ``db:`` hides a section only in 0.14.0."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, partial
from typing import Final

from kvstore import types as t
from kvstore.client.lowlevel import run
from kvstore.client.prefix_history import read_pages
from kvstore.documents.building import DocumentShape, parse_layers
from kvstore.documents.layers import Layer
from kvstore.documents.merging import Merge, Setting
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ErrorKind, KvError
from kvstore.tools.upgrade.cluster import Cluster, skipped_keys
from kvstore.tools.upgrade.findings import Affected, Result, Unchecked
from kvstore.types import calls
from kvstore.util.quoting import escape_bytes, escape_text, some_of

_NESTED_FORMATS: Final = ("json", "yaml", "dotnet")
_NESTED_READERS: Final = "each of these that reads JSON, YAML or typed settings"

type Reader = tuple[str, Sequence[bytes]]
"""The name of a client or an instance, and its layers."""
type Describe = Callable[[str, str, str], Affected]
"""Builds an item from its subject, its bare names and its readers."""


def documents_of_readers(cluster: Cluster) -> Iterator[Result]:
    """Find the documents that change for the clients of ``/v1/config``."""
    response = cluster.client.call(calls.CONFIG_READERS, t.ConfigReadersRequest())
    yield from skipped_keys(response.skipped)
    if response.missing_members:
        missing = escape_text(some_of(response.missing_members))
        yield Unchecked("", f"the readers of some members are unknown ({missing})")
    yield from _changed(cluster, _nested_clients(response), _after_upgrade)


def documents_of_instances(cluster: Cluster) -> Iterator[Result]:
    """Find the documents that change for the programs that merge their own layers."""
    response = cluster.client.call(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())
    yield from skipped_keys(response.skipped)
    yield from _changed(cluster, _nested_instances(response), _after_upgrade)


def documents_after_rollback(cluster: Cluster) -> Iterator[Result]:
    """Find the documents that a rollback changes for either kind of reader."""
    status = cluster.client.call(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())
    readers, skipped = _nested_instances(status), status.skipped
    if cluster.has_current_member:
        # A member that is down must not stop the rollback that may be its repair.
        response = cluster.client.call(calls.CONFIG_READERS, t.ConfigReadersRequest())
        readers, skipped = readers + _nested_clients(response), [*skipped, *response.skipped]
    yield from skipped_keys(skipped)
    yield from _changed(cluster, readers, _after_rollback)


def _nested_clients(response: t.ConfigReadersResponse) -> list[Reader]:
    nested = (each for each in response.readers if each.format in _NESTED_FORMATS)
    return [(each.display_name, each.prefixes) for each in nested]


def _nested_instances(response: t.RolloutStatusResponse) -> list[Reader]:
    return [(each.display_name, each.prefixes) for each in response.instances if _is_nested(each)]


def _is_nested(report: t.InstanceReport) -> bool:
    if report.format:
        return report.format in _NESTED_FORMATS
    # Variables do not change, and only ``run`` reports a program. Templates do not change either,
    # but their reports look like those of typed settings.
    return not report.program


def _after_upgrade(subject: str, places: str, readers: str) -> Affected:
    return Affected(
        subject,
        f"A name without a value will stop hiding the section of an earlier layer: {places}. "
        f"That section will reach {_NESTED_READERS}: {readers}.",
        "To keep hiding it, write null after the name, and apply the file with --force",
    )


def _after_rollback(subject: str, places: str, readers: str) -> Affected:
    return Affected(
        subject,
        f"A name without a value would hide the section of an earlier layer: {places}. "
        f"That section would no longer reach {_NESTED_READERS}: {readers}.",
        "To keep the section, delete that line, and apply the file with --prune",
    )


def _changed(cluster: Cluster, readers: Iterable[Reader], describe: Describe) -> Iterator[Result]:
    names: dict[tuple[bytes, ...], list[str]] = {}
    for name, prefixes in readers:
        if len(prefixes) > 1:
            names.setdefault(tuple(prefixes), []).append(escape_text(name))
    read_layer = cache(partial(_read_layer, cluster))
    for prefixes, users in sorted(names.items()):
        subject = "+".join(map(escape_bytes, prefixes))
        try:
            bare = _hiding_names(list(map(read_layer, prefixes)))
        except KvError as error:
            if not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
            yield Unchecked(subject, "this user may not read its layers; run the command as root")
            continue
        if bare:
            places = [f"'{escape_text(it.name)}:' in {escape_bytes(it.keys[0])}" for it in bare]
            yield describe(subject, some_of(places), some_of(list(dict.fromkeys(users))))


def _read_layer(cluster: Cluster, prefix: bytes) -> Layer:
    request = t.PrefixStateRequest(prefix, reveal=True)
    listing = Listing.of(run(read_pages(cluster.client.transport.invoke, request)))
    values = {key.removeprefix(prefix): item.value for key, item in listing.items.items()}
    hints = {key.removeprefix(prefix): hint for key, hint in listing.hints.items()}
    return Layer.of(prefix, values, hints)


def _hiding_names(layers: Sequence[Layer]) -> list[Setting]:
    """Return the bare names for which a written null would give another document."""
    try:
        parsed = parse_layers(layers, DocumentShape.of(), lambda: None)
        settings = parsed.stack.settings(lambda: None)
        bare = [each for layer in settings[1:] for each in layer if each.is_bare]
        if not bare:
            return []
        written = [[each._replace(is_bare=False) for each in layer] for layer in settings]
        before = {each.path for each in Merge(written).settings() if each.value is not None}
        after = {each.path for each in parsed.merge("json").settings() if each.value is not None}
    except ValueError:
        # The document is unreadable in both releases.
        return []
    regained = {path[:end] for path in after - before for end in range(1, len(path) + 1)}
    return [each for each in bare if each.path in regained]

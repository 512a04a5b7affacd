"""The check of the documents in which a bare ``db:`` stops hiding an earlier layer's section."""

from collections.abc import Iterable, Iterator, Sequence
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


def documents_of_readers(cluster: Cluster) -> Iterator[Result]:
    """Find the documents that change for the clients of ``/v1/config``."""
    response = cluster.client.call(calls.CONFIG_READERS, t.ConfigReadersRequest())
    yield from skipped_keys(response.skipped)
    if response.missing_members:
        missing = escape_text(some_of(response.missing_members))
        yield Unchecked("", f"the readers of some members are unknown ({missing})")
    nested = (each for each in response.readers if each.format in _NESTED_FORMATS)
    yield from _changed(cluster, ((each.display_name, each.prefixes) for each in nested))


def documents_of_instances(cluster: Cluster) -> Iterator[Result]:
    """Find the documents that change for the programs that merge their own layers."""
    response = cluster.client.call(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())
    yield from skipped_keys(response.skipped)
    # Typed settings and templates report no format, and neither do variables, which do not change.
    nested = (each for each in response.instances if each.format in ("", *_NESTED_FORMATS))
    yield from _changed(cluster, ((each.display_name, each.prefixes) for each in nested))


def _changed(cluster: Cluster, readers: Iterable[tuple[str, Sequence[bytes]]]) -> Iterator[Result]:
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
            yield Affected(
                subject,
                f"A name without a value will stop hiding the section of an earlier layer: "
                f"{some_of(places)}. In JSON, YAML and typed settings, that section will reach "
                f"{some_of(list(dict.fromkeys(users)))}.",
                "To keep hiding it, write null after the name, and apply the file with --force",
            )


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

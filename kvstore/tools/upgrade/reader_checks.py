"""The checks of the programs that read configuration."""

from collections.abc import Iterable, Iterator
from typing import Final

from kvstore import types as t
from kvstore.client import prefix_end
from kvstore.documents.required_layers import has_keys
from kvstore.errors import ErrorKind, KvError
from kvstore.tools.upgrade.cluster import Cluster, skipped_keys
from kvstore.tools.upgrade.findings import Affected, Result, Unchecked
from kvstore.types.prefixes import SERVICES
from kvstore.util.quoting import escape_bytes, escape_text, noun_with_names, some_of

_MARK: Final = "If it is empty on purpose, mark it as such; otherwise correct the reader's prefix"


def empty_layers_of_readers(cluster: Cluster) -> Iterator[Result]:
    """Find the layers without keys for which ``/v1/config`` will respond with 409."""
    response = cluster.readers
    yield from skipped_keys(response.skipped)
    if response.missing_members:
        missing = escape_text(some_of(response.missing_members))
        yield Unchecked("", f"the readers of some members are unknown ({missing})")
    users = (
        (each.display_name, each.prefixes)
        for each in response.readers
        # A member of the previous release already fails a read with ``required``.
        if each.format and (cluster.has_current_member or not each.required)
    )
    for layer, names in _empty_layers(cluster, users).items():
        problem = f"The layer has no keys, so /v1/config will respond with 409 to {some_of(names)}."
        yield Affected(escape_bytes(layer), problem, _MARK, cluster.write_command("put", layer, ""))


def empty_layers_of_instances(cluster: Cluster) -> Iterator[Result]:
    """Find the layers without keys with which a running instance will not start."""
    yield from skipped_keys(cluster.reports.skipped)
    instances = cluster.reports.instances
    certain = _empty_layers(
        cluster, ((it.name, it.prefixes) for it in instances if _requires_layers(it))
    )
    for layer, names in certain.items():
        problem = (
            f"The layer has no keys, so {noun_with_names('instance', names)} will not start, "
            "unless the layer is named as optional."
        )
        yield Affected(escape_bytes(layer), problem, _MARK, cluster.write_command("put", layer, ""))
    possible = ((it.name, it.prefixes) for it in instances if _is_unidentified(it))
    for layer, names in _empty_layers(cluster, possible).items():
        if layer not in certain:
            yield Unchecked(
                escape_bytes(layer),
                "the layer has no keys, which only a template accepts, and reports do not show "
                f"whether that is what runs in {noun_with_names('instance', names)}; to be safe, "
                f"run: {cluster.write_command('put', layer, '')}",
            )


def signals_with_variables(cluster: Cluster) -> Iterator[Result]:
    """Find the instances that may be ``run --signal`` without ``--file`` or ``--dir``."""
    yield from skipped_keys(cluster.reports.skipped)
    by_layers: dict[str, list[str]] = {}
    for each in filter(_is_unidentified, cluster.reports.instances):
        layers = "+".join(map(escape_bytes, each.prefixes))
        by_layers.setdefault(layers, []).append(escape_text(each.name))
    for layers, names in sorted(by_layers.items()):
        yield Unchecked(
            layers,
            f"the reports of {noun_with_names('instance', names)} fit 'kvstore run --signal' with "
            "variables, which will not start, but also a template or typed settings, which are not "
            "affected; for 'run', add '--file app.env --format env', and let the program read that "
            "file instead of $KVSTORE_ENV_FILE",
        )


def _requires_layers(report: t.InstanceReport) -> bool:
    """Return whether an instance is certainly not a template."""
    return bool(report.format or report.workers) or report.reload == t.RELOAD_RESTART


def _is_unidentified(report: t.InstanceReport) -> bool:
    """Return whether an instance may be ``run --signal``, a template or typed settings."""
    is_template = any(each.startswith(SERVICES) for each in report.prefixes)
    return report.reload == t.RELOAD_LIVE and not (is_template or _requires_layers(report))


def _empty_layers(
    cluster: Cluster, users: Iterable[tuple[str, list[bytes]]]
) -> dict[bytes, list[str]]:
    """Return the names of each empty layer's users, given each user's name and layers."""
    names: dict[bytes, set[str]] = {}
    for name, layers in users:
        for layer in filter(None, layers):
            names.setdefault(layer, set()).add(escape_text(name))
    return {layer: sorted(names[layer]) for layer in sorted(names) if _is_empty(cluster, layer)}


def _is_empty(cluster: Cluster, layer: bytes) -> bool:
    try:
        # Usually, the first key decides.
        first = cluster.client.get(layer, prefix_end(layer), limit=1)
        if has_keys((each.key, each.value) for each in first.kvs):
            return False
        items = cluster.store.items(layer) if first.more else ()
        return not has_keys((each.key_bytes, each.value) for each in items)
    except KvError as error:
        # The listing of the readers has reported that it was incomplete.
        if ErrorKind.PERMISSION_DENIED.matches(error):
            return False
        raise

"""The one list of what writes are checked for. It follows from stored keys, and never from reads.

=============  ===================================================  ========================
Reader         One for each                                         Key ranges that it reads
=============  ===================================================  ========================
a service      definition, format, and host with a layer of keys    ``service-definitions/``,
                                                                    and the hosts' folders
an instance    user, address, format and layers in a live report    the reports
the layout     ``config/NAME/`` with keys, unless a definition has  ``config/``, ``secrets/``
               its three layers
=============  ===================================================  ========================
"""

from collections.abc import Collection, Mapping
from functools import partial

from kvstore import types as t
from kvstore.member.rpc.prefix_index import PrefixIndex
from kvstore.member.rpc.readers.definitions import DefinitionIndex
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.readers.layout import folders_under, has_keys_under, layout_folders
from kvstore.member.rpc.records.rollouts import overlaps
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.types.definitions import HOST, Definition, host_of
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.changes.layout import layouts_of


class CheckedReaders:
    """Lists the defined services, the running instances, and the layout. It does not authorize."""

    def __init__(
        self, access: SystemAccess, definitions: DefinitionIndex, instances: InstanceReaders
    ) -> None:
        self._access = access
        self._definitions = definitions
        self._instances = instances
        self._applier = access.backend.applier
        self._defined = self._running = PrefixIndex()
        """The layers of the services, and those of the instances."""
        self._initials: tuple[bytes, ...] = ()
        """The first bytes of all layers, which rule out most keys in one call."""
        self._revision = 0
        """The revision at which these three are complete."""

    def may_be_read(self, key: bytes) -> bool:
        """Return whether a key may be in the layer of a service or an instance. A hot path."""
        store = self._applier.machine.store
        if store.revision != self._revision:
            defined, running = self._definitions.current_layers(), self._instances.current_layers()
            if defined is None or running is None:
                return True
            self._defined, self._running = defined, running
            self._initials = (*defined.initials, *running.initials)
            # Unpublished versions may hide the only definition or report.
            self._revision = 0 if store.dirty else store.revision
        return key.startswith(self._initials) and (
            self._defined.covers(key) or self._running.covers(key)
        )

    async def under(self, prefix: bytes, written: Collection[bytes] = ()) -> list[t.ConfigReader]:
        """List the readers of any key under a prefix, as if some more keys there were stored.

        Raises:
            KvError: The definitions or the reports cannot be read.
        """
        readers = []
        if definitions := await self._definitions.under(prefix):
            readers = await self._access.sliced(partial(self._of, definitions, prefix, written))
        readers += await self._instances.under(prefix, [])
        if written or any(layout_folders(self._access.store, prefix)):
            layout = partial(self._of_layout, definitions.values(), prefix, written)
            readers += await self._access.sliced(layout)
        return readers

    async def definitions(self, prefix: bytes) -> dict[str, Definition]:
        """Return the definitions that may have a layer above or below a prefix, by name."""
        return await self._definitions.under(prefix)

    async def file_layers(self, prefix: bytes) -> list[list[bytes]]:
        """List the layers of the services and instances that read a prefix's keys as files."""
        definitions = {
            name: definition
            for name, definition in (await self._definitions.under(prefix)).items()
            if t.FILES_FORMAT in definition.formats
        }
        lists = await self._instances.file_layers(prefix)
        if definitions:
            readers = await self._access.sliced(partial(self._of, definitions, prefix, ()))
            lists += [each.prefixes for each in readers]
        return lists

    async def host_folders(self, prefix: bytes) -> list[bytes]:
        """List the folders in which a new host's layer would add a reader of a prefix."""
        definitions = (await self._definitions.under(prefix)).values()
        shared = (
            each
            for each in definitions
            if each.has_host_layers and overlaps(prefix, each.layers_on(""))
        )
        layers = {layer for each in shared for layer in each.layers if HOST in layer}
        return sorted({layer.partition(HOST)[0].encode() for layer in layers})

    def _of(
        self,
        definitions: Mapping[str, Definition],
        prefix: bytes,
        written: Collection[bytes],
        budget: Budget,
    ) -> Sliced[list[t.ConfigReader]]:
        readers: list[t.ConfigReader] = []
        known: dict[tuple[str, bytes], set[str]] = {}
        for name, definition in definitions.items():
            # A shared layer concerns every host, and a host's own layer only that host.
            is_shared = overlaps(prefix, definition.layers_on(""))
            hosts, scope = {""} if is_shared else set(), b"" if is_shared else prefix
            for layer in (each for each in definition.layers if HOST in each):
                if (layer, scope) not in known:
                    known[layer, scope] = yield from self._hosts(layer, scope, written, budget)
                hosts |= known[layer, scope]
            for host in sorted(hosts):
                if budget.spent():
                    yield
                readers += _readers_of(name, definition, host)
        return readers

    def _hosts(
        self, layer: str, prefix: bytes, written: Collection[bytes], budget: Budget
    ) -> Sliced[set[str]]:
        """Return the hosts whose own layer overlaps a prefix, and has or gets keys."""
        store, hosts = self._access.store, set()
        for folder in folders_under(store, layer.partition(HOST)[0].encode(), prefix):
            if budget.spent():
                yield
            host = host_of(layer, folder)
            own = layer.replace(HOST, host).encode()
            if host and overlaps(prefix, [own]) and has_keys_under(store, own):
                hosts.add(host)
        for key in written:
            if budget.spent():
                yield
            host = host_of(layer, key)
            if host and key.startswith(layer.replace(HOST, host).encode()):
                hosts.add(host)
        return hosts

    def _of_layout(
        self,
        definitions: Collection[Definition],
        prefix: bytes,
        written: Collection[bytes],
        budget: Budget,
    ) -> Sliced[list[t.ConfigReader]]:
        store = self._access.store
        lists: set[tuple[bytes, bytes, bytes]] = set()
        filled: set[bytes] = set()
        for key in written:
            if budget.spent():
                yield
            lists.update(own := layouts_of(key))
            filled.update(layers[0] for layers in own if key.startswith(layers[0]))
        for folder in layout_folders(store, prefix):
            if budget.spent():
                yield
            lists.update(layouts_of(folder))
        for definition in definitions:
            if budget.spent():
                yield
            defined = set(definition.layers_on(""))
            lists -= {it for each in defined for it in layouts_of(each) if defined.issuperset(it)}
        readers = []
        for layers in sorted(lists):
            if budget.spent():
                yield
            if layers[0] in filled or has_keys_under(store, layers[0]):
                readers.append(t.ConfigReader(prefixes=list(layers), is_layout=True))
        return readers


def _readers_of(name: str, definition: Definition, host: str) -> list[t.ConfigReader]:
    layers, optional = definition.layers_on(host), definition.optional_on(host)
    return [
        t.ConfigReader(
            prefixes=layers,
            format=format_name,
            required=not optional,
            service=name,
            optional=optional,
            env_separator=definition.separator_of(format_name),
            keep_case=definition.keep_case,
            expand=definition.expand,
        )
        for format_name in definition.formats
    ]

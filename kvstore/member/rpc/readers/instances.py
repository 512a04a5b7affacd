"""The readers that are known from their reports: ``run``, ``render`` and typed settings."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.documents.output import FORMATS
from kvstore.member.rpc.prefix_index import PrefixIndex
from kvstore.member.rpc.readers.report_index import ReportIndex, layers_among
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.util.time_slicing import Budget, Sliced

_STEP: Final = 64


class InstanceReaders:
    """Describes the live instances as readers. It does not authorize."""

    def __init__(self, access: SystemAccess, index: ReportIndex) -> None:
        self._access = access
        self._index = index

    def current_layers(self) -> PrefixIndex | None:
        """Return the layers of the running instances, or None while they are being read."""
        return self._index.current_layers()

    async def under(self, prefix: bytes, known: Sequence[t.ConfigReader]) -> list[t.ConfigReader]:
        """List the readers of any key under a prefix that are not among the known ones."""
        # A cluster without instances does not pay for the index's watch.
        if not self._access.store.count_keys(REPORTS, prefix_end(REPORTS)):
            return []
        keys = await self._index.keys(prefix)
        return await self._access.sliced(partial(self._read, keys, known))

    async def file_layers(self, prefix: bytes) -> list[list[bytes]]:
        """List the layers of the instances that read any key under a prefix as a file."""
        readers = await self.under(prefix, [])
        return [each.prefixes for each in readers if each.format == t.FILES_FORMAT]

    def _read(
        self, keys: list[bytes], known: Sequence[t.ConfigReader], budget: Budget
    ) -> Sliced[list[t.ConfigReader]]:
        # An instance that polls /v1/config names no format in its reports.
        seen = {(e.user, e.address, name, *e.prefixes) for e in known for name in (e.format, "")}
        readers = []
        for count, key in enumerate(keys, 1):
            if not count % _STEP and budget.spent():
                yield
            report = report_in(self._access.store.get(key)) if key.startswith(REPORTS) else None
            if report is None:
                continue
            layers = layers_among(report.prefixes)
            format_name = report.format if report.format in FORMATS or report.reads_files else ""
            identity = report.user, report.address, format_name, *layers
            if layers and identity not in seen:
                seen.add(identity)
                user, address = report.user, report.address
                readers.append(t.ConfigReader(user, address, layers, format_name, is_instance=True))
        return readers

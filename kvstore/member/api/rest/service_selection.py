"""Selection of service instances by tag, version, zone and status."""

from collections.abc import Callable, Iterable, Iterator

import msgspec

from kvstore.member.api.rest.serialize import slices
from kvstore.types import KeyValue
from kvstore.types.health_rule import Verdicts
from kvstore.types.service_health import passing_statuses
from kvstore.types.service_instance import selectable_values, stored_instance


class Filter(msgspec.Struct, frozen=True, cache_hash=True):
    """The instances that a request selects.

    Attributes:
        conditions: The required value for each selector.
        passing: Whether to select only the instances that may receive traffic.
    """

    conditions: tuple[tuple[str, str], ...] = ()
    passing: bool = False

    def wanted(self, items: list[KeyValue], verdicts: Verdicts) -> frozenset[str] | None:
        """Return the statuses to select among a service's instances, or None for all."""
        if not self.passing:
            return None
        statuses = (self.shown(each, verdicts, None) for each in (*items, *verdicts.kept))
        return passing_statuses(filter(None, statuses))

    def shown(
        self, item: KeyValue, verdicts: Verdicts, wanted: frozenset[str] | None
    ) -> str | None:
        """Return an instance's status, or None if it is not selected."""
        if self.conditions and not is_selected(item, self.conditions):
            return None
        status = verdicts.status_of(item)
        return status if wanted is None or status in wanted else None


class Selection(msgspec.Struct, frozen=True):
    """An encoder of the instances that pass a filter. Equal selections share cached bodies.

    Attributes:
        encode: Encodes one instance with its status, or returns empty bytes to omit it.
        end: The end of the body.
    """

    filter: Filter
    verdicts: Verdicts
    encode: Callable[[KeyValue, str], bytes]
    end: bytes

    def __call__(self, items: list[KeyValue]) -> Iterator[bytes]:
        """Yield the rest of a JSON list, in slices that each examine a bounded number of items."""
        for encoded in slices(self._elements(items)):
            # An empty chunk would end the response.
            yield encoded or b" "
        yield self.end

    def _elements(self, items: list[KeyValue]) -> Iterator[bytes]:
        separator, wanted = b"", self.filter.wanted(items, self.verdicts)
        if self.filter.passing and self.verdicts.kept:
            items = sorted([*items, *self.verdicts.kept], key=lambda item: item.key)
        for item in items:
            status = self.filter.shown(item, self.verdicts, wanted)
            if status and (encoded := self.encode(item, status)):
                yield separator + encoded
                separator = b","
            else:
                yield b""


def is_selected(item: KeyValue, conditions: Iterable[tuple[str, str]]) -> bool:
    """Return whether a key holds a valid instance that meets all conditions."""
    instance = stored_instance(item.key, item.value)
    return instance is not None and all(
        value in selectable_values(instance, field) for field, value in conditions
    )

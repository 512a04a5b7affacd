"""Derives what the engine depends on from its calls, so that no source or check must declare it.

The handlers that read more than their request names, such as ``Check``, add that themselves.
"""

from collections.abc import Collection, Iterable, Iterator

from kvstore import types as t
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.member.rpc.read_set import ReadSet
from kvstore.store.mvcc.footprint import VOLATILE, Detail, Footprint

type _Read = tuple[Detail, bytes, bytes]


def record(reads: ReadSet, request: t.Record) -> None:
    """Add the keys that a request reads."""
    for detail, key, range_end in _reads_of(request, reads.revision):
        if range_end or not key.startswith(VOLATILE):
            reads.footprint.add(detail, key, range_end)
    # The compares select the branch that is checked, so even a volatile key counts.
    for each in request.compare if isinstance(request, t.TxnRequest) else ():
        reads.footprint.add(_compared_detail(each), each.key, each.range_end)


def narrow(reads: ReadSet, keys: Iterable[bytes]) -> None:
    """Depend on the values of only some keys in the ranges that were read so far."""
    reads.footprint = Footprint(
        (min(detail, Detail.TYPES) if end else detail, key, end)
        for detail, key, end in reads.footprint
    )
    for key in keys:
        if not key.startswith(VOLATILE):
            reads.footprint.add(Detail.VALUES, key)


def narrow_to_names(reads: ReadSet, prefix: bytes, keys: Collection[bytes]) -> None:
    """Depend only on the names under a prefix that are related to some keys."""
    low, high = range_of(prefix)
    inside = [it for it in reads.footprint if low <= it[1] < it[2] <= high]
    reads.footprint = Footprint(each for each in reads.footprint if each not in inside)
    reads.add_by_name(Footprint(inside))
    reads.names.add(keys, [prefix], [])


def _reads_of(request: t.Record, revision: int) -> Iterator[_Read]:
    """Yield what a request reads. The revisions before the given one cannot change."""
    match request:
        case t.RangeRequest() if not 0 < request.revision < revision:
            # Only checks read ranges in this way, for names or for documents.
            detail = Detail.TYPES if request.range_end else Detail.VALUES
            is_blind = request.count_only or request.keys_only
            yield Detail.NAMES if is_blind else detail, request.key, request.range_end
        case t.PrefixStateRequest():
            if request.changes or not (request.time or 0 < request.revision < revision):
                yield Detail.VALUES, *range_of(request.prefix)
        case t.HistoryRequest():
            yield Detail.VALUES, request.key, b""
        case t.PolicyListRequest() if not request.serializable:
            yield Detail.POLICIES, *range_of(request.prefix)
        case t.TxnRequest():
            for operation in request.success:
                if operation.request_range is not None:
                    yield from _reads_of(operation.request_range, revision)


def _compared_detail(compare: t.Compare) -> Detail:
    is_existence = compare.target == t.CompareTarget.CREATE or (
        compare.target == t.CompareTarget.VERSION and not compare.version
    )
    return Detail.NAMES if is_existence else Detail.VALUES

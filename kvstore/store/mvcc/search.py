"""Substring search over keys and values at one revision.

The search scans the log in write order, which matches memory order, and keeps the matches that were
current at the revision. This is ten times faster than looking up each key. The index is used only
when the searched keys are a small part of the log.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from kvstore.store.mvcc.key_count import KeyCounter
from kvstore.store.mvcc.key_index import KeyIndex, count_between
from kvstore.store.mvcc.keyrange import Area
from kvstore.store.mvcc.matcher import Matcher
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.store.mvcc.revision_log import RevisionLog
from kvstore.types import KeyValue, SearchHit, SearchPlace, SearchRequest, is_secret_value
from kvstore.util.private_keys import LABEL_END, contains_private_key
from kvstore.util.time_slicing import Budget, Sliced

HITS_DEFAULT: Final = 1_000
HITS_MAX: Final = 100_000
"""The maximum number of hits per search, regardless of the requested limit."""

BATCH: Final = 256
"""Versions scanned between budget checks."""

VERSIONS_PER_KEY_MAX: Final = 16
"""Use the index if the log holds more than this many versions per searched key."""

BEFORE_BYTES: Final = 40
AFTER_BYTES: Final = 80
"""The context included around a match in a value excerpt."""


class Search:
    """The state of one search.

    Args:
        log: The revision log.
        index: The key index.
        request: The search request.
        areas: The ranges that the caller may read: disjoint, sorted and under the prefix.
        revision: A readable revision, which must stay pinned during the search.
        policies: Determine which values are secret.

    Attributes:
        total: The number of keys to search, set by ``count``.
        searched: The approximate number of keys searched so far.
        hits: The hits that the caller has not taken yet.
        more: Whether there are more hits than the limit.
        has_private_keys: Whether a value was skipped for its private key, matching or not.
    """

    def __init__(
        self,
        log: RevisionLog,
        index: KeyIndex,
        request: SearchRequest,
        areas: Sequence[Area],
        revision: int,
        policies: PolicyTable,
    ) -> None:
        self._log = log
        self._index = index
        self._request = request
        self._policies = policies
        self._matcher = Matcher(request.text, ignore_case=request.ignore_case)
        self._areas = areas
        self._lows = [low for low, _ in areas]
        self.revision = revision
        limit = request.limit if request.limit > 0 else HITS_DEFAULT
        self._remaining = min(limit, HITS_MAX)
        self.total = 0
        self.searched = 0
        self.hits: list[SearchHit] = []
        self.more = False
        self.has_private_keys = False

    def count(self, counter: KeyCounter, budget: Budget) -> Sliced[None]:
        """Count the keys to search."""
        for low, high in self._areas:
            self.total += yield from counter.count(low, high, self.revision, budget)

    def run(self, budget: Budget) -> Sliced[None]:
        """Run the search to completion, in slices."""
        index = self._index
        indexed = sum([count_between(index.keys, low, high) for low, high in self._areas])
        versions = self._log.position(self.revision + 1) - self._log.start
        if versions > indexed * VERSIONS_PER_KEY_MAX:
            yield from self._scan_index(budget)
        else:
            yield from self._scan_log(budget)
        if not self.more:
            self.searched = self.total

    def take(self) -> list[SearchHit]:
        """Return the hits found since the last call."""
        hits, self.hits = self.hits, []
        return hits

    def _scan_index(self, budget: Budget) -> Sliced[None]:
        index = self._index
        for low, high in self._areas:
            keys = index.keys_from(low, True, high, BATCH)
            while keys:
                yield from self._scan(index.all_at(keys, self.revision), budget)
                self.searched = min(self.searched + len(keys), self.total)
                if self.more:
                    return
                if budget.spent():
                    yield
                keys = index.keys_from(keys[-1], False, high, BATCH)

    def _scan_log(self, budget: Budget) -> Sliced[None]:
        log = self._log
        start = ordinal = log.start
        end = log.position(self.revision + 1)
        while ordinal < end:
            records, ordinal = log.slots(ordinal, end, BATCH)
            yield from self._scan(records, budget)
            self.searched = self.total * (ordinal - start) // (end - start)
            if self.more:
                return
            if budget.spent():
                yield

    def _scan(self, records: Sequence[KeyValue], budget: Budget) -> Sliced[None]:
        """Record a hit for each matching version that was current at the revision."""
        place = self._request.place
        keys = [record.key for record in records] if place != SearchPlace.VALUES else []
        values = [record.value for record in records] if place != SearchPlace.KEYS else []
        # One scan of the whole batch is much faster than one of each value.
        if not (self._request.reveal or self.has_private_keys) and LABEL_END in b"".join(values):
            self.has_private_keys = any(
                contains_private_key(each.value) and self._is_visible(each) for each in records
            )
        if self._matcher.rules_out([*keys, *values]):
            return
        for strings in (keys, values):
            for record in (yield from self._matcher.among(records, strings, budget)):
                masked = not self._request.reveal and is_secret_value(
                    self._policies, record.key, record.value
                )
                # Even without an excerpt, matches would let a caller guess a secret.
                if not (masked and strings is values) and self._is_visible(record):
                    hit = SearchHit(record.key, record.mod_revision, masked=masked)
                    if strings is values:
                        at = yield from self._matcher.find(record.value, budget)
                        hit.in_value = True
                        hit.excerpt = excerpt_of(record.value, at, len(self._request.text))
                    self._add(hit)
                if budget.spent():
                    yield

    def _is_visible(self, record: KeyValue) -> bool:
        """Return whether the key is readable and had this version at the revision."""
        key = record.key
        offset = bisect_right(self._lows, key) - 1
        if offset < 0:
            return False
        high = self._areas[offset][1]
        return (high is None or key < high) and self._index.at(key, self.revision) is record

    def _add(self, hit: SearchHit) -> None:
        """Record a hit, or set ``more`` if the limit is reached."""
        if self._remaining:
            self._remaining -= 1
            self.hits.append(hit)
        else:
            self.more = True


def excerpt_of(value: bytes, offset: int, length: int) -> bytes:
    """Return the context around a match, without splitting a UTF-8 character."""
    start = max(offset - BEFORE_BYTES, 0)
    end = min(offset + length + AFTER_BYTES, len(value))
    while start < offset and _is_within_character(value, start):
        start += 1
    while end > offset + length and _is_within_character(value, end):
        end -= 1
    return value[start:end]


def start_of(value: bytes, length: int) -> bytes:
    """Return at most the first ``length`` bytes, without splitting a UTF-8 character."""
    end = length
    while end > length - 3 and _is_within_character(value, end):
        end -= 1
    return value[:end]


def _is_within_character(value: bytes, offset: int) -> bool:
    return 0 < offset < len(value) and value[offset] & 0xC0 == 0x80

"""The ``X-Consul-Index`` of each query result.

A deleted key leaves no revision behind, so an index cannot be derived from the remaining keys. It
is instead the revision at which the agent first read the result. A forgotten result gets the
current revision, which costs its clients one extra response but never lowers their index.
"""

from hashlib import blake2b
from typing import Final

RESULTS_MAX: Final = 100_000

Results = dict[bytes, tuple[bytes, int]]
"""The digest and the index of the latest result, by the digest of its query."""


def digest(data: bytes) -> bytes:
    """Return a short, collision-resistant digest."""
    return blake2b(data, digest_size=16).digest()


class Indexes:
    """The most recently read results."""

    def __init__(self, results: Results) -> None:
        self.results = results
        self._revisions: dict[bytes, int] = {}
        """The revision of each result whose index is ahead of the store."""

    def latest(self, query: bytes) -> int:
        """Return the revision of a query's latest result, or 0 if it is unknown."""
        return self._revisions.get(query) or self.results.get(query, (b"", 0))[1]

    def assign(self, query: bytes, result: bytes, revision: int, earlier: int) -> int:
        """Return the index of a result.

        Args:
            query: The digest of the query.
            result: The digest of the result.
            revision: The index to use if the result is new.
            earlier: The query's latest revision before the read began.
        """
        latest = self.latest(query)
        known, index = self.results.pop(query, (b"", 0))
        # Reads can finish out of order. Only a restored cluster falls behind an earlier read.
        is_overtaken = earlier <= revision < latest and known != result
        if known and known != result and latest <= revision <= index:
            # An instance stops being kept without a write to the store.
            known, index, self._revisions[query] = result, index + 1, revision
        elif not is_overtaken and (known != result or revision < earlier):
            known, index = result, revision
            self._revisions.pop(query, None)
        self.results[query] = known, index
        if len(self.results) > RESULTS_MAX:
            del self.results[oldest := next(iter(self.results))]
            self._revisions.pop(oldest, None)
        return min(index, revision) if is_overtaken else index

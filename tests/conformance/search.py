"""Runs seeds until a response differs, then shrinks the failing sequence."""

import difflib
import json
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from tests.conformance.calls import Call
from tests.conformance.generate import sequence
from tests.conformance.pair import Failure, Pair
from tests.conformance.responses import Response
from tests.conformance.servers import Server

FRESH_EVERY: Final = 100
"""Servers are replaced after this many sequences, so that some start on an uncompacted store."""

ATTEMPTS_MAX: Final = 400
"""The limit on shrink attempts, so that a flaky failure cannot keep the search running."""


class Search:
    """Runs sequences on server pairs that it manages; ``make`` selects the protocol."""

    def __init__(self, directory: Path, make: type[Server] = Server) -> None:
        self._directory = directory
        self._make = make
        self._pair: Pair | None = None
        self._pairs = 0
        self.calls = 0
        self.explained: Counter[str] = Counter()

    def __enter__(self) -> Search:
        return self

    def __exit__(self, *_: object) -> None:
        self._close_pair()

    def run(self, seed: int) -> str | None:
        """Run a seed's sequence, and return a report of the difference, if any."""
        if seed % FRESH_EVERY == 0:
            self._close_pair()
        calls = sequence(seed)
        failure = self.try_(calls)
        if failure is None:
            return None
        kind = failure.call.path

        def fails(candidate: Sequence[Call]) -> bool:
            retry_failure = self.try_(candidate)
            return retry_failure is not None and retry_failure.call.path == kind

        minimal = shortest(calls[: failure.index + 1], fails)
        # Use new servers, so that the printed commands reproduce the failure by hand.
        self._close_pair()
        retry_failure = self.try_(minimal)
        assert self._pair is not None
        lines = (
            self._pair.kvstore.shell_lines
            if retry_failure
            else ["(not reproducible on new servers)"]
        )
        return describe(minimal, retry_failure or failure, lines, seed)

    def try_(self, calls: Sequence[Call]) -> Failure | None:
        """Run one sequence on the current servers."""
        try:
            return self._current_pair().run(calls)
        except AssertionError, OSError:
            # An earlier sequence may have broken the servers, so retry on new ones.
            self._close_pair()
            return self._current_pair().run(calls)

    def _current_pair(self) -> Pair:
        if self._pair is None:
            self._pairs += 1
            self._pair = Pair(self._directory / f"pair{self._pairs}", self._make)
            self._pair.begin()
        return self._pair

    def _close_pair(self) -> None:
        if self._pair is not None:
            self._pair.close()
            self.calls += self._pair.calls
            self.explained += self._pair.explained
        self._pair = None


def shortest[T](items: Sequence[T], fails: Callable[[Sequence[T]], bool]) -> list[T]:
    """Shrink a failing sequence by halving (Zeller's ddmin).

    Args:
        items: A failing sequence.
        fails: Returns whether a candidate sequence still fails.

    Returns:
        A failing sequence from which no single item can be removed, or the shortest one found in
        ``ATTEMPTS_MAX`` attempts.
    """
    kept = list(items)
    attempts = 0
    size = max(len(kept) // 2, 1)
    while True:
        before, start = len(kept), 0
        while start < len(kept) and attempts < ATTEMPTS_MAX:
            candidate = kept[:start] + kept[start + size :]
            attempts += 1
            if candidate and fails(candidate):
                kept = candidate
            else:
                start += size
        if attempts == ATTEMPTS_MAX or (size <= 1 and len(kept) == before):
            return kept
        size = max(size // 2, 1)


def describe(calls: Sequence[Call], failure: Failure, lines: Sequence[str], seed: int) -> str:
    """Format a failure as shell commands that reproduce it and a diff of the responses."""
    in_final_state = failure.index >= len(calls)
    where = "the final state" if in_final_state else failure.call.path
    head = f"seed {seed}: etcd and kvstore differ at {where} after {len(calls)} calls."
    etcd, kvstore = (_format_response(response) for response in (failure.etcd, failure.kvstore))
    differing = difflib.unified_diff(etcd, kvstore, "etcd", "kvstore", lineterm="", n=30)
    return "\n".join([head, "To reproduce on a new server at $URL:", "", *lines, "", *differing])


def _format_response(response: Response) -> list[str]:
    body = json.dumps(response.body, indent=1, sort_keys=True).splitlines()
    return [f"status {response.status} {response.content_type}".rstrip(), *body]

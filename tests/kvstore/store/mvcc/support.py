"""Helpers that run sliced store operations."""

from kvstore.store.mvcc.keyrange import Area, prefix_area
from kvstore.store.mvcc.search import Search
from kvstore.store.mvcc.store import Store
from kvstore.types import SearchRequest
from kvstore.util.time_slicing import CountedBudget, finish


class CountedSteps:
    """An unlimited budget that counts its checks."""

    def __init__(self) -> None:
        self.asked = 0

    def renew(self) -> None:
        pass

    def spent(self) -> bool:
        self.asked += 1
        return False


def run_search(store: Store, request: SearchRequest, areas: list[Area] | None = None) -> Search:
    budget = CountedBudget(1)
    within = [prefix_area(request.prefix)] if areas is None else areas
    search = finish(store.search(request, within, budget), budget)
    finish(search.run(budget), budget)
    return search

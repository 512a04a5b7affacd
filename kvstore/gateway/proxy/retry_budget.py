"""Retry budgets, which keep retries from multiplying the load on a failing service."""

from dataclasses import dataclass
from typing import Final

RETRY_SHARE: Final = 0.2
RETRY_BURST: Final = 10.0
"""The capacity of a service's budget. Each request refills a fifth of a retry."""
FORGET_SECONDS: Final = 60.0
"""A budget is full again when its service has needed no retry for this long."""


@dataclass(slots=True)
class _Budget:
    retries: float
    needed_at: float


class RetryBudgets:
    """One budget per service.

    Attributes:
        used: The budgets that are not full, by service.
    """

    def __init__(self) -> None:
        self.used: dict[str, _Budget] = {}

    def spend(self, service: str, now: float) -> bool:
        """Spend one retry. Return False if the service's budget is exhausted."""
        budget = self.used.setdefault(service, _Budget(RETRY_BURST, now))
        budget.needed_at = now
        if budget.retries < 1:
            return False
        budget.retries -= 1
        return True

    def refill(self, service: str) -> None:
        """Credit a request to its service."""
        budget = self.used.get(service)
        if budget is None:
            return
        budget.retries += RETRY_SHARE
        if budget.retries >= RETRY_BURST:
            del self.used[service]

    def forget_old(self, now: float) -> None:
        """Drop the budgets that are no longer needed, such as those of deleted services."""
        self.used = {
            service: budget
            for service, budget in self.used.items()
            if now < budget.needed_at + FORGET_SECONDS
        }

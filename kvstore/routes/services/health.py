"""The definition of health that the proxy, DNS, ``/readyz`` and the status reports share."""

from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import Final

import msgspec

from kvstore.routes.services.instances import (
    InstanceId,
    ServiceInstance,
    instance_id,
    is_available,
)
from kvstore.types.service_health import FAILING, PASSING, STARTING, select_passing


class Health(IntEnum):
    """The health of an instance, best first. Only a service's best instances get traffic."""

    PASSING = 0
    """It passes its check, or has none."""
    STARTING = 1
    """It awaits the result of its first check."""
    FAILING = 2


STATUSES: Final = (PASSING, STARTING, FAILING)
"""The status for each ``Health``."""


class HealthResults(msgspec.Struct, frozen=True):
    """The health of all checked instances. An instance in neither set awaits its first check.

    Attributes:
        passed: The instances that have passed at least one check.
        unhealthy: The instances that currently fail their checks.
    """

    passed: frozenset[InstanceId] = frozenset()
    unhealthy: frozenset[InstanceId] = frozenset()

    def is_starting(self, instance: ServiceInstance) -> bool:
        """Return whether an instance has a health check that it has never passed."""
        return bool(instance.health) and instance_id(instance) not in self.passed

    def is_unhealthy(self, instance: ServiceInstance) -> bool:
        """Return whether an instance currently fails its health checks."""
        return instance_id(instance) in self.unhealthy

    def of(self, instance: ServiceInstance) -> Health:
        """Return the health of an instance."""
        if self.is_unhealthy(instance):
            return Health.FAILING
        return Health.STARTING if self.is_starting(instance) else Health.PASSING

    def usable(self, instances: Sequence[ServiceInstance]) -> list[ServiceInstance]:
        """Return those of a service's available instances that may receive traffic."""
        return select_passing(instances, [STATUSES[self.of(each)] for each in instances])

    def unchecked(self, instances: Iterable[ServiceInstance]) -> list[ServiceInstance]:
        """Return the instances whose first check is scheduled or in flight."""
        return [
            each
            for each in instances
            if each.health and is_available(each) and self.of(each) is Health.STARTING
        ]

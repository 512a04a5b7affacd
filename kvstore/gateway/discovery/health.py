"""The results of health checks, which the load balancer and the DNS server both follow."""

from __future__ import annotations

import msgspec

from kvstore.gateway.discovery.instances import InstanceId, ServiceInstance, instance_id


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

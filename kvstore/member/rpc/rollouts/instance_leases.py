"""The leases that only show that an instance is alive, and so may outlast the cluster's delay.

Nobody waits for the end of such a lease, whereas a wrong expiry takes a healthy instance out of
service, and its return adds writes to the overload. ``LeaseManager`` limits how long they stay.
"""

from typing import Final

from kvstore import types as t
from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.member.rpc.rollouts.turns import is_membership
from kvstore.types.prefixes import SERVICES

KEYS_MAX: Final = 64
"""A lease with more keys is not examined."""


def is_instance_lease(view: NodeStatus, lease: t.LeaseId) -> bool:
    """Return whether a lease has only registrations, or a report that holds back no other."""
    machine = view.machine
    keys = machine.lessor.attached(lease)

    def shows_presence(key: bytes) -> bool:
        if key.startswith(SERVICES):
            # The key of a lock or an election ends with its lease.
            return not key.endswith(b"/%x" % lease)
        if key.startswith(REPORTS):
            # A canary's expiry is evidence against its rollout, which must not commit without it.
            report = report_in(machine.store.get(key))
            return report is not None and not report.rollout
        return is_membership(key)

    return 0 < len(keys) <= KEYS_MAX and all(map(shows_presence, keys))

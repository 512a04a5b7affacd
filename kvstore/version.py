"""The versions of kvstore and of the etcd API that it implements."""

from typing import Final

KVSTORE_VERSION: Final = "0.15.0"
PREVIOUS_VERSION: Final = "0.14.0"
"""The oldest release that can run beside this one."""
BASELINE_FORMAT: Final = 8
"""The state format that an older cluster raises itself to, without finalizing."""
VERSION: Final = "3.7.1"
"""The etcd API version reported to clients.

Clients parse and compare it, so it must be strictly numeric.
"""
CLUSTER_VERSION: Final = "3.7.0"

"""Starting instances that name no service, which count as down for the services they resemble.

A program may name its registration only once it is ready, as ``run`` of 0.14.0 does. Until then, it
may be any service's instance that would have the same inferred group without its name::

    __kvstore/turns/starts/down/<group>/<id>    an instance without a service, in its first turn
    __kvstore/turns/starts/named/<group>/<id>   one with a service, which shows who is alone

Both are under the report's lease.
"""

from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.rollouts.killed_turns import TURNS, key_part
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
lazy from kvstore.rollouts.groups import group_of

_DOWN: Final = TURNS + b"starts/down/"
NAMED: Final = TURNS + b"starts/named/"


def unnamed(report: t.InstanceReport) -> t.InstanceReport:
    """Return an instance's report as it would be without a service."""
    owner = report.owner and replace(report.owner, service="")
    return replace(report, registration="", owner=owner)


def start_keys(
    report: t.InstanceReport, *, is_starting: bool, is_leaving: bool
) -> dict[bytes, bool]:
    """Return whether each of an instance's keys should exist."""
    name, is_named = report.id.encode(), bool(group_of(report).service)
    own, across_hosts = _groups(report)
    keys = {_DOWN + group + name: is_starting and not is_named for group in (own, across_hosts)}
    keys[NAMED + own + name] = is_named and not is_leaving
    return keys


def count_starts(store: Store, report: t.InstanceReport) -> int:
    """Count the starting instances that may belong to an instance's service."""

    def count(prefix: bytes) -> int:
        return store.count_keys(prefix, prefix_end(prefix))

    if not count(_DOWN):
        return 0
    own, across_hosts = _groups(report)
    is_alone = count(NAMED + own) <= 1
    return max(count(_DOWN + own), count(_DOWN + across_hosts) if is_alone else 0)


def _groups(report: t.InstanceReport) -> tuple[bytes, bytes]:
    """Return the key parts for an instance's inferred group, and for that if it is alone."""
    report = unnamed(report)
    own, across_hosts = group_of(report), group_of(report, is_alone=True)
    return key_part(own) + b"/", key_part(across_hosts) + b"/"

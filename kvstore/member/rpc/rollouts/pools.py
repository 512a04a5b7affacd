"""The pools of restart turns: sets of instances that each have a limit on how many are down.

An instance's pools follow from its group (``kvstore/rollouts/groups.py``). A service is one pool.
An inferred group may mix programs, so each program has a pool within it. An instance with an
inferred group is also in the pool of the group that it would have if it were alone, which limits
it only then.

**Beside 0.14.0.** Any member grants turns, and one of 0.14.0 counts only its own pools, which
follow from prefixes and command lines. An instance is therefore in those *former* pools too, while
such a member may exist, and afterward until no instance is down in them.
"""

from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.member.rpc.rollouts.killed_turns import TURNS, key_part
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.mvcc.keyrange import prefix_end
lazy from kvstore.rollouts.groups import group_of

GROUPS: Final = TURNS + b"groups/"
"""The pools of groups. Former pools sort before this, because their names are hexadecimal."""


class Pool(NamedTuple):
    """One of an instance's pools.

    Attributes:
        prefix: The prefix of its keys.
        is_service: Whether its instances all name one service.
        counts_stopped: False if it may mix programs, or a periodic job would hold back the others.
        if_alone_in: The prefix of another pool. This one limits only an instance alone in that.
        is_former: Whether it is a pool of 0.14.0.
    """

    prefix: bytes
    is_service: bool = False
    counts_stopped: bool = True
    if_alone_in: bytes = b""
    is_former: bool = False


def pools_of(access: SystemAccess, report: t.InstanceReport) -> list[Pool]:
    """Return the pools that an instance is in now."""
    if report.reload != t.RELOAD_RESTART:
        return []
    pools, count = group_pools(report), access.store.count_keys
    is_mixed = access.backend.view.may_have_other_release
    if not (is_mixed or count(TURNS, GROUPS)):
        return pools
    former = _former_pools(report)
    # Every key of a pool that follows its ``all/`` keys stands for a turn, a wait or a stop.
    ranges = ((prefix_end(each.prefix + b"all/"), prefix_end(each.prefix)) for each in former)
    is_in_use = is_mixed or any(count(start, end) for start, end in ranges)
    return pools + former if is_in_use else pools


def group_pools(report: t.InstanceReport) -> list[Pool]:
    """Return the pools that follow from an instance's group."""
    group, host_group = group_of(report), group_of(report, is_alone=True)
    own, is_service = _prefix(group), bool(group.service)
    pools = [Pool(own, is_service, counts_stopped=is_service)]
    if group.is_inferred:
        pools.append(Pool(_prefix([group, report.program])))
    if host_group != group:
        pools.append(Pool(_prefix(host_group), if_alone_in=own))
    return pools


def _former_pools(report: t.InstanceReport) -> list[Pool]:
    def pool(*name: object) -> Pool:
        return Pool(TURNS + key_part(name) + b"/", is_former=True)

    prefixes, program = report.prefixes, report.program
    pools = [pool(prefixes)._replace(counts_stopped=False), pool(prefixes, program)]
    if report.service:
        pools.append(pool(prefixes, report.service, "service")._replace(is_service=True))
    if len(prefixes) > 1:
        pools.append(pool(prefixes[:-1], program, "hosts")._replace(if_alone_in=pools[0].prefix))
    return pools


def _prefix(name: object) -> bytes:
    return GROUPS + key_part(name) + b"/"

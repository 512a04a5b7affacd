"""The progress of a rolling upgrade, computed from the members' health reports."""

import re
from collections.abc import Sequence
from typing import Final

from kvstore.tools.doctor.cluster_checks import state_formats
from kvstore.tools.doctor.member_checks import DISK_WAITS_SECONDS, LAG_ENTRIES_MAX
from kvstore.tools.doctor.models import MemberHealth

OTHER_PROGRAMS: Final = (
    "every host that runs 'kvstore backup' or 'kvstore snapshot': older versions cannot verify "
    "the new state format, so their backups fail",
    "pipelines that run 'kvstore apply' or 'kvstore export': older versions write marker keys, "
    "and export values without their types",
    "gateways, agents and services: older versions keep working, but lack the new features",
)
"""The programs to upgrade besides the members, which cannot see their versions."""


def member_problem(member: MemberHealth) -> str:
    """Return why a member cannot be relied on to acknowledge writes, or an empty string."""
    problems = {
        "does not respond": not member.reachable,
        "does not report its health": not member.version,
        "is rebuilding its data": member.rebuilding,
        "has corrupt data": "CORRUPT" in member.alarms,
        "has a full disk": bool(member.disk_full_error),
        "has a stalled disk": member.disk_waits_seconds > DISK_WAITS_SECONDS,
        "has no leader": not member.leader,
        "is catching up": member.stale or (member.lag or 0) > LAG_ENTRIES_MAX,
    }
    return next((problem for problem, applies in problems.items() if applies), "")


def stop_obstacle(members: Sequence[MemberHealth], stopped: MemberHealth) -> str:
    """Return why there would be no quorum without a member, or an empty string."""
    voters = [member for member in members if member.votes]
    others = [member for member in voters if member.id != stopped.id]
    ready = [member for member in others if not member_problem(member)]
    quorum = len(voters) // 2 + 1
    if len(ready) < quorum:
        shortage = f"the quorum is {quorum} of {len(voters)}, and {len(ready)} would remain"
        return "; ".join([shortage, *_problems(others)])
    # Members that now communicate only with the stopped one could not elect a leader.
    if all(sum(_are_connected(leader, other) for other in ready) < quorum for leader in ready):
        return "the remaining members are not connected to each other"
    return ""


def next_step(members: Sequence[MemberHealth], own_version: str) -> str:
    """Describe the next step toward the newest version that a member or this program runs."""
    if problems := _problems(members):
        return f"wait, because {', and '.join(problems)}; if that persists, run 'kvstore doctor'"
    target = max([own_version, *(member.version for member in members)], key=_version_order)
    outdated = [member for member in members if member.version != target]
    if outdated:
        # With the leader last, the upgrade needs only one change of leadership.
        member = min(outdated, key=lambda each: (each.role == "leader", each.display_name))
        return _upgrade_step(members, member, target)
    current, newest = state_formats(members)
    if current < newest:
        return "run 'kvstore upgrade finalize' once you no longer need to roll back"
    return f"nothing; every member runs {target}, and the upgrade is finalized"


def _upgrade_step(members: Sequence[MemberHealth], member: MemberHealth, target: str) -> str:
    name = member.display_name
    if member.startup_errors:
        return f"repair {name}, which would not restart: {'; '.join(member.startup_errors)}"
    step = f"install {target} on {name}, and restart it"
    if member.votes and sum(each.votes for each in members) < 3:
        return f"{step}; with fewer than three voters, the cluster is briefly unavailable"
    if obstacle := stop_obstacle(members, member):
        return f"run 'kvstore doctor', because {name} cannot be stopped: {obstacle}"
    return step


def _problems(members: Sequence[MemberHealth]) -> list[str]:
    return [f"{each.display_name} {text}" for each in members if (text := member_problem(each))]


def _are_connected(one: MemberHealth, other: MemberHealth) -> bool:
    return one.id not in other.not_linked and other.id not in one.not_linked


def _version_order(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]

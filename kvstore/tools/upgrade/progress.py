"""The progress of a rolling upgrade, from the reports of the members and the gateways."""

from collections.abc import Sequence

from kvstore.client import Client
from kvstore.client.discovery.gateway_status import gateways
from kvstore.client.lowlevel import run
from kvstore.errors import KvError
from kvstore.health.cluster_checks import (
    OLDEST_VERSIONS,
    differing_builds,
    skipped_release_advice,
    state_formats,
)
from kvstore.health.models import MemberHealth
from kvstore.health.readiness import member_fault, member_problem
from kvstore.util.quoting import some_of
from kvstore.util.version_order import version_order
from kvstore.version import BASELINE_FORMAT, KVSTORE_VERSION


def other_programs(current_format: int, newest_format: int) -> list[str]:
    """Return the programs to upgrade besides the members, which cannot see their versions."""
    programs = []
    # Until a member is upgraded, none of them reports the newer format.
    if current_format < max(newest_format, *OLDEST_VERSIONS):
        programs.append(
            "every host that runs 'kvstore backup' or 'kvstore snapshot': older versions cannot "
            "verify or restore backups in the new state format, and 'kvstore backup' fails"
        )
    programs.append(
        "gateways, agents and services: those of the previous release keep working, but "
        "lack the new features"
    )
    return programs


def read_old_gateways(client: Client) -> list[str]:
    """Return the running gateways of an earlier release, or none if they cannot be read."""
    try:
        running, _ = run(gateways(client.transport))
    except KvError:
        return []
    own = version_order(KVSTORE_VERSION)
    old = (each for each in running if version_order(each.version) < own)
    return sorted({each.name.partition("/")[0] for each in old})


def release_obstacle(members: Sequence[MemberHealth], own_version: str) -> str:
    """Return what to do if a running member is too old for a rolling upgrade, or an empty string.

    The upgrade leads to the command's own version, or to a newer one that a member runs.
    """
    running = [member.version for member in members if member.reachable and member.version]
    oldest = min(running, key=version_order, default="")
    return skipped_release_advice(oldest, max([own_version, *running], key=version_order))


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


def is_rolling_back(members: Sequence[MemberHealth]) -> bool:
    """Return whether a member was started on an older version than another was already running."""
    uptimes = [(version_order(it.version), it.up_seconds) for it in members if it.up_seconds]
    return any(
        version < other_version and seconds < other_seconds
        for version, seconds in uptimes
        for other_version, other_seconds in uptimes
    )


def next_step(
    members: Sequence[MemberHealth], own_version: str, old_gateways: Sequence[str] = ()
) -> str:
    """Describe the next step of a rollback, or else toward the newest version that is in use."""
    if advice := release_obstacle(members, own_version):
        return advice
    if problems := _problems(members):
        return _wait_step(", and ".join(problems))
    versions = sorted({member.version for member in members}, key=version_order)
    if is_rolling_back(members):
        return (
            f"{_install_step(members, versions[0])}. This continues the rollback; if you are not "
            f"rolling back, the next member is {_next_member(members, versions[-1]).display_name}"
        )
    target = max(own_version, versions[-1], key=version_order)
    if versions != [target]:
        step = _install_step(members, target)
        # A finished rollback looks like an upgrade that has not begun.
        return step if len(versions) > 1 else f"{step}. If you have rolled back, you are done"
    current, newest = state_formats(members)
    if current < min(newest, BASELINE_FORMAT):
        return _wait_step(f"the cluster is raising its state format to {BASELINE_FORMAT}")
    if old_gateways:
        return gateway_step(old_gateways)
    if current < newest:
        return "run 'kvstore upgrade finalize' once you no longer need to roll back"
    if differing_builds(members):
        return (
            f"the members run different builds of {target}; unless that is intended, install the "
            "same build on each, and restart them one at a time, with the leader last"
        )
    return f"nothing; every member runs {target}, and there is no newer format to finalize"


def gateway_step(old_gateways: Sequence[str]) -> str:
    """Describe the step between the members' upgrade and finalizing."""
    return f"upgrade the gateways that run an earlier release: {some_of(old_gateways)}"


def _next_member(members: Sequence[MemberHealth], target: str) -> MemberHealth:
    # With the leader last, only one change of leadership is needed.
    others = [member for member in members if member.version != target]
    return min(others, key=lambda each: (each.role == "leader", each.display_name))


def _install_step(members: Sequence[MemberHealth], target: str) -> str:
    member = _next_member(members, target)
    name = member.display_name
    if member.startup_errors:
        return f"repair {name}, which would not restart: {'; '.join(member.startup_errors)}"
    step = f"install {target} on {name}, and restart it"
    if member.votes and sum(each.votes for each in members) < 3:
        return f"{step}; with fewer than three voters, the cluster is briefly unavailable"
    if obstacle := stop_obstacle(members, member):
        # A member that has just restarted can be ready before its last peer has reconnected.
        return _wait_step(f"{name} cannot be stopped: {obstacle}")
    return step


def _wait_step(reason: str) -> str:
    return f"wait, because {reason}; if that persists, run 'kvstore doctor'"


def _problems(members: Sequence[MemberHealth]) -> list[str]:
    return [f"{each.display_name} {text}" for each in members if (text := member_fault(each))]


def _are_connected(one: MemberHealth, other: MemberHealth) -> bool:
    return one.id not in other.not_linked and other.id not in one.not_linked

"""Runs the checks of the upgrade steps that are not done yet."""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.health.cluster_checks import OLDEST_VERSIONS, state_formats
from kvstore.health.models import MemberHealth
from kvstore.tools.upgrade import bare_sections, routes, teams, undefined_services
from kvstore.tools.upgrade.cluster import Cluster, is_current
from kvstore.tools.upgrade.findings import Finding, Result, Step, Unchecked
from kvstore.util.quoting import escape_text

type Check = Callable[[Cluster], Iterator[Result]]

CHECKS: Final[dict[Step, dict[str, Check]]] = {step: {} for step in Step} | {
    Step.MEMBERS: {
        "bare-section": bare_sections.documents_of_readers,
        "undefined-service": undefined_services.readers_without_definitions,
    },
    Step.GATEWAYS: {
        "narrower-route": routes.narrower_routes,
        "hostless-route": routes.hostless_routes,
    },
    Step.ROLLBACK: {
        "bare-section": bare_sections.documents_after_rollback,
        "narrower-route": routes.narrower_routes_after_rollback,
        "route-field": routes.unreadable_routes,
    },
    Step.PROGRAMS: {"bare-section": bare_sections.documents_of_instances},
    Step.TEAMS: {"team-limits": teams.teams_without_limits},
}
"""Each step's checks, by kind. A kind, such as ``empty-layer``, begins the ID of each finding.

They cover only the changes since the previous release, so each release starts without any.
"""


def is_known_kind(kind: str) -> bool:
    """Return whether any step has a check of some kind."""
    return any(kind in checks for checks in CHECKS.values())


def default_steps(members: Sequence[MemberHealth]) -> list[Step]:
    """Return the steps to check if none is named. After finalizing, no rollback is expected."""
    return [step for step in Step if step != Step.ROLLBACK or not _is_finalized(members)]


def review(cluster: Cluster, steps: Collection[Step]) -> list[Finding]:
    """Return what some steps would break, and what could not be checked, in the steps' order."""
    return [
        Finding(kind, step, result)
        for step, checks in CHECKS.items()
        if step in steps and not _is_done(cluster, step)
        for kind, check in checks.items()
        for result in _results(check, cluster)
    ]


def _is_done(cluster: Cluster, step: Step) -> bool:
    if step == Step.TEAMS:
        # Only this release enforces the limits, and they stay due after finalizing.
        return not all(is_current(each.version) for each in cluster.members)
    if step == Step.ROLLBACK:
        # Gateways can be rolled back at any state format.
        return not (cluster.has_current_member or any(map(is_current, _gateway_versions(cluster))))
    if step == Step.GATEWAYS and (versions := _gateway_versions(cluster)):
        return all(map(is_current, versions))
    # Programs that publish no version count as upgraded once the format needs this release.
    if _is_finalized(cluster.members):
        return True
    return step == Step.MEMBERS and all(is_current(each.version) for each in cluster.members)


def _is_finalized(members: Sequence[MemberHealth]) -> bool:
    state_format = state_formats(members)[0]
    return state_format > max(OLDEST_VERSIONS) or is_current(OLDEST_VERSIONS.get(state_format, ""))


def _gateway_versions(cluster: Cluster) -> list[str]:
    try:
        return [each.version for each in cluster.gateways]
    except KvError:
        return []


def _results(check: Check, cluster: Cluster) -> Iterator[Result]:
    try:
        yield from check(cluster)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            yield Unchecked("", "this user may not read what it needs; run the command as root")
        else:
            yield Unchecked("", f"a read failed: {escape_text(error.message)}")

"""A full diagnosis: probe the endpoints, merge their reports, and run every check."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.tools.doctor.cluster_checks import CHECKED, SEVERITIES, problems
from kvstore.tools.doctor.merge import group_by_cluster, merge_reports
from kvstore.tools.doctor.models import ClientView, EndpointStatus, MemberHealth, Problem
from kvstore.tools.doctor.probe import EndpointHealth, ask, file_seconds_left
from kvstore.tools.doctor.rollout_checks import check_rollouts
from kvstore.tools.doctor.setup_warnings import setup_warnings
from kvstore.types import RolloutStatusRequest, RolloutStatusResponse, calls
from kvstore.version import KVSTORE_VERSION

CONCURRENT_PROBES_MAX: Final = 16
CHECKED_BY_CLIENT: Final = ("endpoints", "the clock of this machine", "compaction", "settings")


class Diagnosis(NamedTuple):
    """The findings of ``kvstore doctor``. Setup warnings do not make a cluster unhealthy."""

    problems: Sequence[Problem]
    warnings: Sequence[Problem]
    members: Sequence[MemberHealth]
    endpoints: Sequence[EndpointStatus]
    has_rollouts: bool = False
    """Whether rollouts were checked, which needs a leader and read permission."""

    @property
    def is_healthy(self) -> bool:
        """Whether all problems are informational."""
        return all(problem.severity == "info" for problem in self.problems)

    @property
    def checked(self) -> Sequence[str]:
        """The areas that were checked; only the endpoints if none returned a report."""
        rollouts = ("rollouts and instances",) if self.has_rollouts else ()
        return (*CHECKED, *CHECKED_BY_CLIENT, *rollouts) if self.members else CHECKED_BY_CLIENT[:1]


def diagnose(client: Client, *, cluster: bool, cert_file: str = "") -> Diagnosis:
    """Diagnose the client's endpoints and, with ``cluster``, all other members too."""
    results = _probe_endpoints(client)
    if cluster and (others := _other_urls(results)):
        with client.clone(others) as all_members:
            results += _probe_endpoints(all_members)
    reports = {each.seen.url: each.health for each in results if each.health is not None}
    clusters = group_by_cluster(reports)
    health = merge_reports([reports[url] for urls in clusters[:1] for url in urls])
    endpoints = tuple(each.seen for each in results)
    view = ClientView(
        version=KVSTORE_VERSION,
        endpoints=endpoints,
        clusters=clusters,
        certificate_seconds_left=file_seconds_left(cert_file),
    )
    findings = list(problems(health, view))
    can_read = all(each.id not in ("quorum-lost", "no-leader") for each in findings)
    status = _rollout_status(client, results) if can_read else None
    findings += check_rollouts(status or RolloutStatusResponse(), health.unix_seconds)
    findings.sort(key=lambda problem: SEVERITIES.index(problem.severity))
    warnings = setup_warnings(health)
    return Diagnosis(tuple(findings), warnings, health.members, endpoints, status is not None)


def _rollout_status(
    client: Client, results: Sequence[EndpointHealth]
) -> RolloutStatusResponse | None:
    """List all rollouts and instances through an endpoint that knows the leader, if possible."""
    urls = [
        each.seen.url
        for each in results
        if each.health is not None
        for member in each.health.members
        if member.id == each.health.reporter_id and member.leader and member.role != "learner"
    ]
    if not urls:
        return None
    try:
        with client.clone(urls) as connected:
            return connected.call(calls.ROLLOUT_STATUS, RolloutStatusRequest())
    except KvError:
        return None


def _other_urls(results: Sequence[EndpointHealth]) -> list[str]:
    """Return the members' TCP client URLs that have not been probed yet."""
    probed = {each.seen.url for each in results}
    members = [member for each in results if each.health for member in each.health.members]
    urls = dict.fromkeys(url for member in members for url in member.client_urls)
    return [url for url in urls if url not in probed and "://" in url and url[:4] != "unix"]


def _probe_endpoints(client: Client) -> list[EndpointHealth]:
    seconds = client.transport.timeout_seconds
    with ThreadPoolExecutor(CONCURRENT_PROBES_MAX) as threads:
        return list(
            threads.map(lambda each: ask(client, each, seconds), client.transport.endpoints)
        )

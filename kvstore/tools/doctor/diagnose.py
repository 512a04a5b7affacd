"""A full diagnosis: probe the endpoints, merge their reports, and run every check."""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final, NamedTuple

from kvstore.client import Client, Store
from kvstore.client.lowlevel import Lookup, is_unknown_call, run
from kvstore.client.models import range_of
from kvstore.errors import ErrorKind, KvError
from kvstore.health.certificate_checks import describe_expiries
from kvstore.health.cluster_checks import CHECKED, SEVERITIES, problems
from kvstore.health.formatting import listed
from kvstore.health.models import (
    ClientView,
    ClusterHealth,
    EndpointStatus,
    MemberHealth,
    Problem,
)
from kvstore.health.rollout_checks import check_rollouts
from kvstore.health.setup_warnings import setup_warnings
from kvstore.tools.common.readable import readable_ranges
from kvstore.tools.doctor.auth_service_checks import check_auth_services
from kvstore.tools.doctor.document_checks import check_definitions, check_documents, check_readers
from kvstore.tools.doctor.marker_checks import check_markers
from kvstore.tools.doctor.merge import group_by_cluster, merge_reports, with_rejections
from kvstore.tools.doctor.probe import (
    EndpointHealth,
    ask,
    file_seconds_left,
    revocation_lists_beside,
)
from kvstore.tools.doctor.route_checks import check_routes
from kvstore.tools.doctor.service_checks import check_service_health, check_services
from kvstore.tools.errors import NoHealthReportError, ToolError
from kvstore.types import RolloutStatusRequest, RolloutStatusResponse, ServiceHealthRequest, calls
from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.types.readers import ConfigReader, ConfigReadersRequest
from kvstore.util.durations import format_duration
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
    skipped: Sequence[str] = ()
    """The areas that could not be checked, each with the reason."""
    expiries: Sequence[str] = ()
    """When the first certificate of each kind expires."""

    @property
    def is_healthy(self) -> bool:
        """Whether all problems are informational."""
        return all(problem.severity == "info" for problem in self.problems)

    @property
    def notes(self) -> Sequence[str]:
        """The limits of the checks, which apply even on a healthy cluster."""
        ages = [it.backup_age_seconds for it in self.members if it.backup_age_seconds is not None]
        notes = []
        if ages:
            notes.append(
                f"last backup: downloaded {format_duration(max(min(ages), 1))} ago; the members "
                "cannot tell whether it was saved"
            )
        if any(member.client_certificates or member.tokens for member in self.members):
            notes.append("tokens and client certificates: only those in recent use are checked")
        return notes

    @property
    def checked(self) -> Sequence[str]:
        """The areas that were checked; only the endpoints if none returned a report."""
        rollouts = ("rollouts and instances",) if self.has_rollouts else ()
        return (*CHECKED, *CHECKED_BY_CLIENT, *rollouts) if self.members else CHECKED_BY_CLIENT[:1]


class Survey(NamedTuple):
    """The responses of some endpoints.

    Attributes:
        clusters: Their URLs, grouped by cluster.
        health: The merged reports of the first cluster.
    """

    results: Sequence[EndpointHealth]
    clusters: tuple[tuple[str, ...], ...]
    health: ClusterHealth

    def members_of_one_cluster(self) -> Sequence[MemberHealth]:
        """Return the members, for a command that acts on their health.

        Raises:
            NoHealthReportError: No endpoint reported them.
            ToolError: The endpoints are in different clusters.
        """
        if len(self.clusters) > 1:
            raise ToolError(
                f"the endpoints belong to {len(self.clusters)} different clusters; run 'kvstore "
                "doctor', and follow its steps first"
            )
        if not self.health.members:
            errors = "; ".join(f"{each.seen.url}: {each.seen.error}" for each in self.results)
            raise NoHealthReportError(f"cannot read the members' health: {errors}")
        return self.health.members


def survey(client: Client, *, cluster: bool) -> Survey:
    """Probe the client's endpoints and, with ``cluster``, all other members too."""
    results = _probe_endpoints(client)
    if cluster and (others := _other_urls(results)):
        with client.clone(others) as all_members:
            results += _probe_endpoints(all_members)
    reports = {each.seen.url: each.health for each in results if each.health is not None}
    clusters = group_by_cluster(reports)
    health = merge_reports([reports[url] for urls in clusters[:1] for url in urls])
    return Survey(results, with_rejections(clusters, [each.seen for each in results]), health)


def diagnose(client: Client, *, cluster: bool, cert_file: str = "", ca_file: str = "") -> Diagnosis:
    """Run every check on a survey of the cluster."""
    results, clusters, health = survey(client, cluster=cluster)
    endpoints = tuple(each.seen for each in results)
    view = ClientView(
        version=KVSTORE_VERSION,
        endpoints=endpoints,
        clusters=clusters,
        other_clusters=tuple(
            merge_reports([it.health for it in results if it.health and it.seen.url in urls])
            for urls in clusters[1:]
        ),
        certificate_seconds_left=file_seconds_left(cert_file),
        revocation_lists=revocation_lists_beside(ca_file),
    )
    findings = list(problems(health, view))
    unreadable = ("quorum-lost", "no-leader", "separate-clusters")
    can_read = all(each.id not in unreadable for each in findings)
    urls = _urls_with_leader(results) if can_read else []
    skipped = list(_unreported(health.members))
    if not urls:
        skipped.append("services, rollouts, readers and stored files (no single leader)")
    status = _rollout_status(client, urls, skipped) if urls else None
    findings += _service_findings(client, urls, skipped) if urls else []
    findings += check_rollouts(status or RolloutStatusResponse(), health.unix_seconds)
    readers = _readers(client, urls, skipped) if urls else []
    findings += check_readers(readers, health.unix_seconds)
    findings.sort(key=lambda problem: SEVERITIES.index(problem.severity))
    warnings = setup_warnings(health)
    if status is not None:
        with client.clone(urls) as connected:
            warnings += tuple(check_markers(Store(connected.transport), skipped))
            warnings += tuple(check_documents(connected, skipped))
            with _skipping("the readers' definitions", skipped):
                warnings += tuple(check_definitions(Store(connected.transport), readers))
    expiries = describe_expiries(health, view)
    return Diagnosis(
        tuple(findings), warnings, health.members, endpoints, status is not None, skipped, expiries
    )


def _unreported(members: Sequence[MemberHealth]) -> Iterator[str]:
    """Describe the checks that passed only because some members reported nothing for them."""
    reporting = [each for each in members if each.version]
    gaps = {
        "disks, clocks, versions, certificates and settings on {} (no report)": [
            each for each in members if not each.version
        ],
        "clocks on {} (the response was too slow, or indirect)": [
            each for each in reporting if each.clock_seconds is None
        ],
        "free disk space on {} (it could not be read)": [
            each for each in reporting if each.disk_free_bytes is None
        ],
    }
    for area, affected in gaps.items():
        if affected:
            yield area.format(listed([each.display_name for each in affected]))


def _urls_with_leader(results: Sequence[EndpointHealth]) -> list[str]:
    """Return the endpoints that know the leader, and can therefore serve reads."""
    return [
        each.seen.url
        for each in results
        if each.health is not None
        for member in each.health.members
        if member.id == each.health.reporter_id and member.leader and member.role != "learner"
    ]


def _service_findings(client: Client, urls: list[str], skipped: list[str]) -> list[Problem]:
    """Check all services and their instances, if possible."""
    findings: list[Problem] = []
    with client.clone(urls) as connected, _skipping("services", skipped):
        whole, statuses = [range_of(SERVICES_TEXT)], dict[bytes, str]()
        parts = readable_ranges(Store(connected.transport), SERVICES_TEXT) or whole
        for part in parts:
            lookup = Lookup(connected.transport, *part)
            run(lookup.with_kept())
            statuses |= lookup.statuses
        if parts != whole:
            skipped.append("services that this user may not read")
        findings += check_services(statuses)
        try:
            health = connected.call(calls.SERVICE_HEALTH, ServiceHealthRequest())
        except KvError as error:
            if not is_unknown_call(error):
                raise
            skipped.append("the health of services (the server does not report it)")
        else:
            findings += check_service_health(health)
            if health.more:
                skipped.append("some services (there are too many instances or routes)")
            with _skipping("the gateway's auth services", skipped):
                findings += check_auth_services(Store(connected.transport), health)
            with _skipping("the gateway's routes", skipped):
                findings += check_routes(Store(connected.transport))
    return findings


def _readers(client: Client, urls: list[str], skipped: list[str]) -> list[ConfigReader]:
    """List the readers of all documents, if possible."""
    readers: list[ConfigReader] = []
    with client.clone(urls) as connected, _skipping("readers", skipped):
        readers = connected.call(calls.CONFIG_READERS, ConfigReadersRequest()).readers
    return readers


def _rollout_status(
    client: Client, urls: list[str], skipped: list[str]
) -> RolloutStatusResponse | None:
    """List all rollouts and their instances, if possible."""
    status = None
    with client.clone(urls) as connected, _skipping("rollouts and stored files", skipped):
        status = connected.call(calls.ROLLOUT_STATUS, RolloutStatusRequest())
        if status.skipped:
            skipped.append("keys that this user may not read")
    return status


@contextmanager
def _skipping(area: str, skipped: list[str]) -> Iterator[None]:
    """Record a failed read as an area that was not checked."""
    try:
        yield
    except KvError as error:
        is_denied = ErrorKind.PERMISSION_DENIED.matches(error)
        skipped.append(f"{area} ({'this user may not read them' if is_denied else error.message})")


def _other_urls(results: Sequence[EndpointHealth]) -> list[str]:
    """Return the members' TCP client URLs that have not been probed yet."""
    probed = {each.seen.url for each in results}
    members = [*each.health.members for each in results if each.health]
    urls = dict.fromkeys(*member.client_urls for member in members)
    return [url for url in urls if url not in probed and "://" in url and url[:4] != "unix"]


def _probe_endpoints(client: Client) -> list[EndpointHealth]:
    seconds = client.transport.timeout_seconds
    with ThreadPoolExecutor(CONCURRENT_PROBES_MAX) as threads:
        return list(
            threads.map(lambda each: ask(client, each, seconds), client.transport.endpoints)
        )

"""Each incident fires an alert, ``doctor`` reports what it knows, and the runbook cures it.

The members are real, their application uses only REST, and a real Prometheus evaluates the shipped
rules. The CPU alert is tested only in deploy/alerts-test.yaml, because saturating the CPU would
disturb other tests. test_prometheus.py covers the alerts on gRPC calls.
"""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event
from typing import Final, NamedTuple

import pytest

from tests.e2e.cluster import HOST, free_ports
from tests.e2e.monitoring.incidents import (
    Script,
    backups,
    credentials,
    load,
    members,
    rollouts,
    services,
    space,
)
from tests.e2e.monitoring.site import ROOT, Site
from tests.e2e.prometheus import OF_A_BUSY_HOST, needs_prometheus

pytestmark = [pytest.mark.e2e, pytest.mark.long, needs_prometheus]


class Incident(NamedTuple):
    """A row of the table. Lists of names are separated by spaces.

    Attributes:
        script: Causes the incident, and then cures it.
        alerts: The alerts that must fire.
        findings: The IDs of what ``doctor`` must report; empty if no member can know.
        step: The runbook's words for the cure, in the section of the first alert or of ``section``.
        lasting: The alerts and findings that outlast the cure, because they report the past.
        silent: The alerts that must never fire.
        names: Text that the title of a finding must contain.
        section: The runbook section to which that of the first alert refers.
    """

    script: Callable[[Site], Script]
    alerts: str
    findings: str
    step: str
    lasting: str = ""
    silent: str = ""
    names: str = ""
    section: str = ""


# fmt: off
INCIDENTS: Final = (
    # Space
    Incident(space.prefix_reaches_quota,
             "KvstorePrefixQuotaReached KvstorePrefixQuotaFillsUp KvstoreRESTRequestsFail",
             "prefix-quota-reached", "kvstore policy update PREFIX --quota", names="config/shop/"),
    Incident(space.writer_loops_within_prefix_quota,
             "KvstorePrefixQuotaReached", "prefix-quota-reached", "--keep-history 10",
             silent="KvstoreAlarmRaised", section="A writer fills the history"),
    Incident(space.writer_loops_without_prefix_quota,
             "KvstoreAlarmRaised KvstoreRESTRequestsFail", "no-space", "--keep-history 10",
             section="A writer fills the history"),
    Incident(space.writer_loops_with_early_compaction,
             "KvstoreCompactsEarly", "", "Fix that client"),
    Incident(space.store_reaches_quota,
             "KvstoreQuotaFillsUp etcdDatabaseQuotaLowSpace KvstoreAlarmRaised",
             "no-space", "kvstore compaction"),
    Incident(space.all_disks_nearly_full,
             "KvstoreDiskNearlyFull", "disk-nearly-full", "delete them",
             silent="KvstoreDiskFull KvstoreRESTRequestsFail", section="KvstoreDiskFull"),
    Incident(space.one_disk_full,
             "KvstoreDiskFull KvstoreRESTRequestsFail", "disk-full", "delete them"),
    Incident(space.history_fills_volumes,
             "KvstoreDiskFull KvstoreDiskNearlyFull", "disk-full",
             "delete unneeded keys and compact"),
    Incident(space.audit_log_cannot_be_written,
             "KvstoreAuditLinesLost", "", "Move old files elsewhere"),
    # Backups
    Incident(backups.only_backup_is_not_saved,
             "KvstoreBackupFails KvstoreBackupOld", "", "Free space"),
    Incident(backups.service_starts_during_outage,
             "etcdInsufficientMembers", "no-endpoint", "restart those that still have their data",
             silent="KvstoreBackupOld"),
    Incident(backups.service_is_down,
             "KvstoreBackupServiceDown", "no-backup", "systemctl status kvstore-backup"),
    Incident(backups.backup_shrinks,
             "KvstoreBackupShrinks", "", "recover the keys"),
    # Load
    Incident(load.disks_are_slow,
             "etcdHighCommitDurations etcdHighFsyncDurations KvstoreRESTRequestsSlow "
             "KvstoreDiskHangs", "disk-stalled", "move other workloads", lasting="disk-stalled"),
    Incident(load.disks_hang,
             "KvstoreMemberNotReady", "disk-hangs", "disks hang"),
    Incident(load.leader_changes_often,
             "etcdHighNumberOfLeaderChanges", "", "restarting members"),
    Incident(load.member_stalls,
             "KvstoreMemberStalls etcdMemberCommunicationSlow", "", "Give the member more CPU"),
    Incident(load.clients_overload_member,
             "KvstoreOverloaded", "", "Stop it, or make it back off"),
    Incident(load.clients_log_in_for_every_request,
             "KvstoreRequestsRefused KvstoreRESTRequestsFail", "", "service token"),
    Incident(load.client_leaks_connections,
             "KvstoreConnectionsRefused", "connection-limit", "Restart that client"),
    # Members
    Incident(members.majority_is_down,
             "etcdInsufficientMembers etcdMembersDown etcdNoLeader etcdHighNumberOfFailedProposals "
             "KvstoreRESTRequestsFail", "quorum-lost", "restart those that still have their data"),
    Incident(members.peers_reject_member,
             "KvstoreMembersDisconnected etcdNoLeader", "members-disconnected", "a certificate"),
    Incident(members.two_clusters,
             "KvstoreTwoClusters", "separate-clusters", "Stop the other cluster's members"),
    Incident(members.member_crashes_repeatedly,
             "KvstoreMemberRestarts", "", "Check its log", lasting="KvstoreMemberRestarts"),
    Incident(members.one_clock_is_ahead,
             "KvstoreClockDiffers", "clocks-differ", "Synchronize the machine",
             silent="KvstoreRevisionTimesInFuture", names="node3"),
    Incident(members.all_clocks_were_ahead,
             "KvstoreRevisionTimesInFuture", "times-in-future", "kvstore repair-times"),
    Incident(members.replica_loses_its_voters,
             "KvstoreReplicaStale etcdInsufficientMembers", "replica-stale", "Restore the quorum"),
    Incident(members.replica_outgrows_its_memory,
             "KvstoreReplicaMemoryLow", "replica-memory-low", "free space in the store"),
    # Corruption
    Incident(members.log_is_corrupted_while_running,
             "KvstoreDiskDamagesFiles KvstoreFilesStayDamaged", "", "rewrote it"),
    Incident(members.log_is_corrupted_while_stopped,
             "KvstoreMemberRebuilding", "member-rebuilding", "start the other members"),
    Incident(members.only_snapshot_is_corrupt,
             "etcdMembersDown", "member-down", "Restart it with the same flags"),
    Incident(members.member_loses_its_data,
             "KvstoreMemberReplaced", "", "The cluster needs no repair"),
    Incident(members.learner_never_starts,
             "KvstoreLearnerWaits", "member-not-started", "kvstore member remove ID"),
    Incident(members.member_runs_a_faulty_version,
             "KvstoreVersionsDiffer KvstoreInternalErrors KvstoreFilesRunOut "
             "KvstoreRESTRequestsFail", "versions-differ", "roll it back"),
    Incident(members.member_diverges,
             "KvstoreMembersDiffer", "members-differ", "kvstore member replace"),
    # Credentials
    Incident(credentials.member_certificate_expires,
             "KvstoreCertificateExpires", "certificate-ends", "Replace the certificate and key"),
    Incident(credentials.client_certificate_expires,
             "KvstoreClientCertificateExpires", "client-certificate-expires", "Renew it",
             names="client certificate of 'web'"),
    Incident(credentials.key_file_is_lost,
             "KvstoreRestartWouldFail", "restart-would-fail", "Restore or correct the file"),
    Incident(credentials.token_expires,
             "KvstoreTokenExpires", "token-expires", "Rotate it", names="web"),
    Incident(credentials.issuer_is_unreachable,
             "KvstoreIssuerKeysUnavailable", "issuer-keys", "kvstore issuer delete NAME"),
    # Rollouts
    Incident(rollouts.rollout_awaits_approval,
             "KvstoreRolloutAwaitingApproval", "rollout-awaiting-approval",
             "kvstore rollout abort"),
    Incident(rollouts.rollout_is_rolled_back,
             "KvstoreRolloutRolledBack", "rollout-rolled-back", "committed or aborted"),
    Incident(rollouts.rollout_loses_its_command,
             "KvstoreRolloutPaused", "rollout-paused", "kvstore rollout abort"),
    Incident(rollouts.instance_rejects_its_values,
             "KvstoreInstancesRejecting", "instances-rejecting", "kvstore revert --prefix"),
    Incident(rollouts.document_is_unreadable,
             "KvstoreDocumentUnreadable", "readers-failing", "fix or revert it"),
    # Services
    Incident(services.last_instance_expires,
             "KvstoreServiceDown", "services-down", "kvstore del --prefix services/SERVICE/"),
)
# fmt: on
CI_INCIDENTS: Final = (
    space.prefix_reaches_quota,
    backups.only_backup_is_not_saved,
    load.disks_hang,
    members.majority_is_down,
    members.log_is_corrupted_while_stopped,
    credentials.token_expires,
    rollouts.rollout_is_rolled_back,
    rollouts.document_is_unreadable,
    services.last_instance_expires,
)
"""At least one of each group. The others run nightly; CI checks their rules with promtool."""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with closing(Site(tmp_path)) as site:
        yield site


def _runbook_section(heading: str) -> str:
    pages = "".join(path.read_text() for path in (ROOT / "docs" / "runbooks").glob("*.md"))
    [section] = re.findall(rf"^## {heading}\n(.*?)(?=^##? |\Z)", pages, re.MULTILINE | re.DOTALL)
    return " ".join(section.split())


def _parameter(incident: Incident) -> object:
    marks = [] if incident.script in CI_INCIDENTS else [pytest.mark.release]
    return pytest.param(incident, id=incident.script.__name__, marks=marks)


@pytest.mark.parametrize("incident", INCIDENTS, ids=lambda incident: incident.script.__name__)
def test_runbook_names_the_cure(incident: Incident) -> None:
    assert incident.step in _runbook_section(incident.section or incident.alerts.split()[0])


@pytest.mark.parametrize("incident", [_parameter(incident) for incident in INCIDENTS])
def test_incident_is_reported_and_cured(incident: Incident, site: Site) -> None:
    alerts, findings = incident.alerts.split(), set(incident.findings.split())

    def reported() -> set[str]:
        return {each.id for each in site.doctor() if incident.names in each.title}

    script = incident.script(site)
    site.stack.callback(script.close)
    next(script)
    site.wait_firing(*alerts)
    site.wait(f"doctor reports {findings}", lambda: findings <= reported())

    assert next(script, "cured") == "cured"
    lasting = set(incident.lasting.split())
    site.wait("writes succeed", site.write)
    resolving = set(alerts) - lasting
    site.wait(f"{resolving} resolve", lambda: resolving.isdisjoint(site.prometheus.firing()))
    site.wait(f"doctor drops {findings}", lambda: (findings - lasting).isdisjoint(reported()))
    assert site.prometheus.fired().isdisjoint(incident.silent.split())


def test_ordinary_work_fires_no_alert(site: Site) -> None:
    """The rules are unchanged here. An alert that is not pending afterward would never fire."""
    [port] = free_ports(1)
    cluster = site.cluster = site.new_cluster()
    cluster.start()
    site.start_backups(site.directory / "backups", port, every="1h")
    site.monitor(None, kvstore_backup=[f"{HOST}:{port}"])
    is_done = Event()

    def repeat(*request: str, **headers: str) -> set[int]:
        statuses = set()
        while not is_done.wait(0.25):
            for member in cluster.members:
                statuses.add(site.rest(*request, member=member, **headers))  # type: ignore[arg-type]
        return statuses

    def wait_scraped(operation: str, result: str) -> None:
        counts = f'kvstore_rest_requests_total{{operation="{operation}", result="{result}"}} > 3'
        site.wait(counts, lambda: len(site.prometheus.query(counts)) == len(cluster.members))

    with ThreadPoolExecutor(8) as pool:
        try:
            missing = pool.submit(repeat, "GET", "kv/missing")
            lost = pool.submit(repeat, "PUT", f"kv/{site.key}", If_Match='"1"')
            polls = [pool.submit(repeat, "GET", "services/shop?wait=1s") for _ in range(6)]
            wait_scraped("get_service", "ok")
            for member in cluster.members:
                assert member.stop() == 0
                cluster.start()
                site.wait("writes succeed", site.write)
            site.compact()
            site.run("backup", f"--to={site.directory / 'manual'}")
            wait_scraped("get_service", "ok")
            wait_scraped("put_key", "client_error")
        finally:
            is_done.set()
    assert 404 in missing.result()
    assert 412 in lost.result()
    assert any(304 in poll.result() for poll in polls)

    prometheus = site.prometheus
    assert not prometheus.query('kvstore_rest_request_seconds_count{operation="get_service"}')
    site.wait("no alert is pending", lambda: prometheus.active() <= OF_A_BUSY_HOST)
    assert prometheus.fired() <= OF_A_BUSY_HOST
    assert "KvstoreRESTRequestsFail" not in prometheus.fired("pending")

"""The handler objects of a node, one per API service."""

from functools import partial
from typing import NamedTuple

from kvstore.member.node.maintenance.memory_budget import layer_cache_bytes
from kvstore.member.node.node import Node
from kvstore.member.node.sliced_task import DeliveryQueue
from kvstore.member.rpc.access import AccessHandlers
from kvstore.member.rpc.auth import AuthHandlers
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.handlers import CheckHandlers
from kvstore.member.rpc.cluster import ClusterHandlers
from kvstore.member.rpc.credentials.authorization import Authorizer
from kvstore.member.rpc.credentials.issuers import IssuerVerifier
from kvstore.member.rpc.credentials.last_use import LastUse
from kvstore.member.rpc.credentials.sessions import Sessions
from kvstore.member.rpc.credentials.tokens import ServiceTokens
from kvstore.member.rpc.discovery.dead_services import DeadServices
from kvstore.member.rpc.discovery.drain_status import DrainHandlers
from kvstore.member.rpc.discovery.lookup import LookupHandlers
from kvstore.member.rpc.discovery.service_notes import ServiceNotes
from kvstore.member.rpc.discovery.statuses import Statuses
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.document_reads.handlers import DocumentReadHandlers
from kvstore.member.rpc.documents.explain import ExplainHandlers
from kvstore.member.rpc.documents.handlers import DocumentHandlers
from kvstore.member.rpc.election import ElectionHandlers
from kvstore.member.rpc.fairness.scheduler import Scheduler
from kvstore.member.rpc.fairness.top import TopHandlers
from kvstore.member.rpc.health import HealthHandlers
from kvstore.member.rpc.history import HistoryHandlers
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.lease import LeaseHandlers
from kvstore.member.rpc.lock import LockHandlers
from kvstore.member.rpc.lock_waiters import LockWaiters
from kvstore.member.rpc.maintenance import MaintenanceHandlers
from kvstore.member.rpc.ownership.guard import OwnershipGuard
from kvstore.member.rpc.policy.handlers import PolicyHandlers
from kvstore.member.rpc.policy.write_guard import WriteGuard
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.definitions import DefinitionIndex
from kvstore.member.rpc.readers.handlers import ReaderHandlers
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.readers.registry import ReaderRegistry
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.rollouts.control import RolloutControl
from kvstore.member.rpc.rollouts.handlers import RolloutHandlers
from kvstore.member.rpc.rollouts.instance_leases import is_instance_lease
from kvstore.member.rpc.rollouts.waits import Waits
from kvstore.member.rpc.search import SearchHandlers
from kvstore.member.rpc.service_accounts import CredentialHandlers
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.time_repair import TimeHandlers
from kvstore.member.rpc.upgrade import UpgradeHandlers
from kvstore.member.rpc.waiter import Tasks
from kvstore.member.rpc.watch import WatchGuard, WatchHandlers
from kvstore.schemas.checker import Checker, Formats
from kvstore.schemas.workers import Workers


class ServiceHandlers(NamedTuple):
    """A node's handler objects and their shared dependencies."""

    backend: Backend
    waiters: LockWaiters
    kv: KvHandlers
    search: SearchHandlers
    history: HistoryHandlers
    checks: CheckHandlers
    policies: PolicyHandlers
    rollouts: RolloutHandlers
    documents: Documents
    document_reads: DocumentReadHandlers
    document_edits: DocumentHandlers
    explanations: ExplainHandlers
    readers: ReaderHandlers
    watch: WatchHandlers
    lease: LeaseHandlers
    cluster: ClusterHandlers
    maintenance: MaintenanceHandlers
    upgrade: UpgradeHandlers
    times: TimeHandlers
    auth: AuthHandlers
    access: AccessHandlers
    credentials: CredentialHandlers
    lock: LockHandlers
    election: ElectionHandlers
    health: HealthHandlers
    scheduler: Scheduler
    top: TopHandlers
    drain: DrainHandlers
    lookups: LookupHandlers
    dead_services: DeadServices


def create_handlers(node: Node, formats: Formats) -> ServiceHandlers:
    """Create the handlers of a running node."""
    config = node.config
    authorizer = _create_authorizer(node)
    backend = _create_backend(node, authorizer)
    watches = WatchGuard(
        node.view,
        node.hub,
        authorizer,
        election_seconds=config.election_timeout_ms / 1000,
        progress_seconds=config.watch_progress_notify_interval_ms / 1000,
    )
    tasks = Tasks(DeliveryQueue(node.coordination.leases.overload.intake.renewal_delay_seconds))
    checker = Checker(Workers(node.new_lane, node.clock), formats)
    node.before_stop.append(tasks.stop)
    access = SystemAccess(
        backend,
        node.coordination.leases,
        layer_cache_bytes(node.memory_limit),
    )
    documents = Documents(access, checker, tasks)
    registry = ReaderRegistry(access, node.view, node.peers, node.notes, node.credential_time)
    reports = ReportIndex(access, node.hub, tasks)
    definitions = DefinitionIndex(access, node.hub, tasks)
    node.before_stop.append(definitions.stop)
    instance_readers = InstanceReaders(access, reports)
    checked_readers = CheckedReaders(access, definitions, instance_readers)
    readers = ReaderHandlers(access, registry, instance_readers, checked_readers, tasks)
    checks = CheckHandlers(access, documents, checker, tasks, checked_readers)
    policies = PolicyHandlers(access, checker, tasks, checks)
    kv = KvHandlers(
        backend,
        node.maintenance.alarms,
        node.maintenance.memory,
        WriteGuard(backend, checker, tasks),
        OwnershipGuard(access, Workers(node.new_lane, node.clock), tasks),
    )
    lease = LeaseHandlers(backend, node.coordination.leases, node.maintenance.alarms)
    watch = WatchHandlers(backend, watches)
    waiters = LockWaiters(backend, kv, lease, watch, node.replication.internal_proposals)
    node.before_stop.append(waiters.stop)
    statuses = Statuses(backend)
    node.notes.share("services", ServiceNotes(node.view).topic())
    instance_tasks = Tasks(tasks.deliveries)
    waits = Waits(node.view, node.peers)
    node.coordination.leases.may_spare = partial(is_instance_lease, node.view)
    control = RolloutControl(access, kv, policies, reports, definitions, statuses.states, waits)
    reads = DocumentReadHandlers(
        access, node.hub, watch, instance_tasks, checks.view_violations, control.end_conflicted
    )
    rollouts = RolloutHandlers(access, reads.views, reports, control, waits, instance_tasks)
    # The hooks run in reverse order, so polls end before their tasks are awaited.
    node.before_stop += [instance_tasks.stop, rollouts.stop, reads.stop]
    scheduler = Scheduler(backend)
    node.before_stop.append(scheduler.stop)
    auth = AuthHandlers(backend, node.auth_worker)
    health = HealthHandlers(backend, node.coordination.reachability, node.coordination.peer_links)
    node.coordination.cluster_health.check_readiness = health.failed_checks
    return ServiceHandlers(
        backend,
        waiters,
        kv,
        SearchHandlers(backend),
        HistoryHandlers(backend),
        checks,
        policies,
        rollouts,
        documents,
        reads,
        # Its own thread, so that a large file does not delay the validation of other writes.
        DocumentHandlers(
            access, documents, Workers(node.new_lane, node.clock), tasks, reports, checked_readers
        ),
        ExplainHandlers(
            access, documents, instance_readers, checked_readers, checks.view_violations, tasks
        ),
        readers,
        watch,
        lease,
        ClusterHandlers(
            backend, node.coordination.membership_changes, node.coordination.cluster_health
        ),
        MaintenanceHandlers(
            backend, node.maintenance.alarms, node.storage.exports, node.coordination.transfer
        ),
        UpgradeHandlers(backend, node.coordination.version_negotiator),
        TimeHandlers(backend, node.replication.internal_proposals, node.replication.voter_clocks),
        auth,
        AccessHandlers(backend, auth),
        CredentialHandlers(backend, auth),
        LockHandlers(backend, kv, waiters),
        ElectionHandlers(backend, kv, lease, waiters),
        health,
        scheduler,
        TopHandlers(backend, scheduler),
        DrainHandlers(backend),
        LookupHandlers(access, kv, tasks, statuses, node.notes),
        DeadServices(access, node.view, statuses, tasks),
    )


def _create_backend(node: Node, authorizer: Authorizer) -> Backend:
    node.storage.health_sampler.tokens = authorizer.token_expiries
    return Backend(
        node.config,
        node.view,
        node.driver,
        node.applier,
        node.proposals,
        node.reads,
        authorizer,
        node.storage.rebuild,
        node.round_robin,
        node.storage.health_sampler.prefix_quotas,
    )


def _create_authorizer(node: Node) -> Authorizer:
    sessions = Sessions(node.view, node.peers, node.credential_time, node.secret_rng)
    issuers = IssuerVerifier(node.view, node.credential_time, sessions)
    node.storage.health_sampler.issuer_failures = issuers.failures
    node.before_stop.append(issuers.stop)
    last_use = LastUse(node.view, node.peers, node.notes, node.credential_time)
    return Authorizer(
        node.view,
        node.reads,
        node.coordination.revocations,
        node.tokens,
        ServiceTokens(last_use, node.credential_time, node.secret_rng),
        issuers,
        node.auth_worker,
        node.credential_time,
        client_cert_auth=node.config.client_cert_auth,
    )

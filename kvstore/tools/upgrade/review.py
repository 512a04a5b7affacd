"""Runs the checks of the upgrade steps that are not done yet."""

from collections.abc import Callable, Collection, Iterator
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.health.cluster_checks import OLDEST_VERSIONS, state_formats
from kvstore.tools.upgrade import (
    access_checks,
    document_checks,
    policy_checks,
    reader_checks,
    route_checks,
    storage_checks,
)
from kvstore.tools.upgrade.cluster import Cluster, is_current
from kvstore.tools.upgrade.findings import Finding, Kind, Result, Step, Unchecked
from kvstore.util.quoting import escape_text

type Check = Callable[[Cluster], Iterator[Result]]

CHECKS: Final[dict[Step, dict[Kind, Check]]] = {
    Step.MEMBERS: {
        Kind.EMPTY_LAYER: reader_checks.empty_layers_of_readers,
        Kind.NESTED_POLICY: policy_checks.nested_policies,
        Kind.PRIVATE_KEY: policy_checks.private_keys,
        Kind.ROUTE_WRITER: access_checks.route_writers,
        Kind.VOID_MAPPING: access_checks.void_issuer_mappings,
        Kind.EARLY_COMPACTION: storage_checks.early_compaction,
    },
    Step.GATEWAYS: {
        Kind.INHERITED_RULE: route_checks.inherited_rules,
        Kind.HOSTLESS_ROUTE: route_checks.hostless_routes,
        Kind.IDENTITY_HEADER: route_checks.identity_headers,
        Kind.INVALID_DOCUMENT: document_checks.invalid_documents,
        Kind.AUTH_SERVICE_PATH: document_checks.auth_services_without_path,
        Kind.VOID_GRANT: document_checks.void_issuer_grants,
        Kind.ANY_CONSUMER: document_checks.any_consumer_routes,
    },
    Step.BACKUPS: {Kind.BACKUP_KEY: storage_checks.backup_key},
    Step.PROGRAMS: {
        Kind.EMPTY_LAYER: reader_checks.empty_layers_of_instances,
        Kind.SIGNAL_VARIABLES: reader_checks.signals_with_variables,
    },
    Step.ROLLBACK: {Kind.INHERITING_POLICY: policy_checks.inherited_rules},
}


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
    # Finalizing is the last step, and the only evidence for the programs that publish no version.
    if step == Step.GATEWAYS and (versions := _gateway_versions(cluster)):
        return all(map(is_current, versions))
    state_format = state_formats(cluster.members)[0]
    if state_format >= max(OLDEST_VERSIONS):
        return True
    if step == Step.ROLLBACK:
        return not cluster.has_current_member
    return step == Step.MEMBERS and all(is_current(each.version) for each in cluster.members)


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

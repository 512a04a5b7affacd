"""Aliases for the internal modules that had other import paths in earlier versions."""

import sys
import warnings
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED = {
    "kvstore.api": "kvstore.member.api",
    "kvstore.apply": "kvstore.store.apply",
    "kvstore.auth": "kvstore.store.auth",
    "kvstore.clientutil": "kvstore.tools.common",
    "kvstore.command_formats": "kvstore.store.command_formats",
    "kvstore.commands": "kvstore.store.commands",
    "kvstore.config": "kvstore.member.config",
    "kvstore.console": "kvstore.member.console",
    "kvstore.daemon": "kvstore.member.daemon",
    "kvstore.doctor": "kvstore.tools.doctor",
    "kvstore.gitops": "kvstore.tools.gitops",
    "kvstore.http": "kvstore.shared.http",
    "kvstore.issuers": "kvstore.shared.issuers",
    "kvstore.lease": "kvstore.store.lease",
    "kvstore.metrics": "kvstore.member.metrics",
    "kvstore.migration": "kvstore.tools.migration",
    "kvstore.mvcc": "kvstore.store.mvcc",
    "kvstore.node": "kvstore.member.node",
    "kvstore.policy": "kvstore.shared.policy",
    "kvstore.rollout": "kvstore.tools.rollout",
    "kvstore.rpc": "kvstore.member.rpc",
    "kvstore.runtime": "kvstore.shared.runtime",
    "kvstore.server": "kvstore.member.server",
    "kvstore.tracing": "kvstore.shared.tracing",
    "kvstore.watch": "kvstore.store.watch",
    # These left their package too. `from kvstore.rollout import leader` looks for the submodule
    # under the package's new name.
    "kvstore.tools.migration.bbolt": "kvstore.member.etcd_import.bbolt",
    "kvstore.tools.migration.etcd": "kvstore.member.etcd_import.etcd",
    "kvstore.tools.rollout.leader": "kvstore.member.rollout_leader",
    "kvstore.tools.common.quoting": "kvstore.util.quoting",
    "kvstore.util.document_formats": "kvstore.documents.output",
    "kvstore.util.layered_document": "kvstore.documents.layers",
    "kvstore.util.schema_shape": "kvstore.documents.schema_shape",
    "kvstore.util.type_markers": "kvstore.documents.type_markers",
    "kvstore.util.values": "kvstore.documents.values",
    "kvstore.util.variable_names": "kvstore.documents.variable_names",
    # These moved in version 0.12.0.
    "kvstore.tools.doctor.certificate_checks": "kvstore.health.certificate_checks",
    "kvstore.tools.doctor.client_checks": "kvstore.health.client_checks",
    "kvstore.tools.doctor.clock_checks": "kvstore.health.clock_checks",
    "kvstore.tools.doctor.cluster_checks": "kvstore.health.cluster_checks",
    "kvstore.tools.doctor.connection_problems": "kvstore.health.connection_problems",
    "kvstore.tools.doctor.encryption": "kvstore.health.encryption",
    "kvstore.tools.doctor.exposure": "kvstore.health.exposure",
    "kvstore.tools.doctor.formatting": "kvstore.health.formatting",
    "kvstore.tools.doctor.member_checks": "kvstore.health.member_checks",
    "kvstore.tools.doctor.models": "kvstore.health.models",
    "kvstore.tools.doctor.readiness": "kvstore.health.readiness",
    "kvstore.tools.doctor.restore_checks": "kvstore.health.restore_checks",
    "kvstore.tools.doctor.rollout_checks": "kvstore.health.rollout_checks",
    "kvstore.tools.doctor.setup_warnings": "kvstore.health.setup_warnings",
    "kvstore.tools.doctor.split_checks": "kvstore.health.split_checks",
    "kvstore.tools.doctor.token_checks": "kvstore.health.token_checks",
    "kvstore.tools.rollout.api": "kvstore.rollouts.api",
    "kvstore.tools.rollout.driver": "kvstore.rollouts.driver",
    "kvstore.tools.rollout.machine": "kvstore.rollouts.machine",
    "kvstore.tools.rollout.messages": "kvstore.rollouts.messages",
    "kvstore.tools.rollout.session": "kvstore.rollouts.session",
    "kvstore.tools.common.consequences": "kvstore.changes.consequences",
    "kvstore.tools.common.permissions": "kvstore.changes.permissions",
    "kvstore.tools.common.plan": "kvstore.changes.plan",
    "kvstore.tools.common.policies": "kvstore.changes.policies",
    "kvstore.tools.common.rollouts": "kvstore.changes.rollouts",
    "kvstore.tools.common.unmasked": "kvstore.changes.unmasked",
    "kvstore.tools.gitops.file_warnings": "kvstore.changes.folders.file_warnings",
    "kvstore.tools.gitops.layout": "kvstore.changes.folders.layout",
    "kvstore.tools.gitops.normalize": "kvstore.changes.folders.normalize",
    "kvstore.tools.gitops.tree": "kvstore.changes.folders.tree",
    "kvstore.member.rpc.authorization": "kvstore.member.rpc.credentials.authorization",
    "kvstore.member.rpc.sessions": "kvstore.member.rpc.credentials.sessions",
    "kvstore.member.rpc.drain_status": "kvstore.member.rpc.discovery.drain_status",
    "kvstore.member.rpc.heartbeats": "kvstore.member.rpc.discovery.heartbeats",
    "kvstore.member.rpc.policies": "kvstore.member.rpc.policy.handlers",
    "kvstore.member.rpc.policy_proposer": "kvstore.member.rpc.policy.proposer",
    "kvstore.member.rpc.prefix_quota": "kvstore.member.rpc.policy.prefix_quota",
    "kvstore.member.rpc.put_check": "kvstore.member.rpc.policy.put_check",
    "kvstore.member.rpc.rollout_rules": "kvstore.member.rpc.policy.rollout_rules",
    "kvstore.member.rpc.secret_files": "kvstore.member.rpc.policy.secret_files",
    "kvstore.member.rpc.spanning_rules": "kvstore.member.rpc.policy.spanning_rules",
    "kvstore.member.rpc.stored_files": "kvstore.member.rpc.policy.stored_files",
    "kvstore.member.rpc.type_check": "kvstore.member.rpc.policy.type_check",
    "kvstore.member.rpc.write_guard": "kvstore.member.rpc.policy.write_guard",
    "kvstore.member.rpc.departures": "kvstore.member.rpc.records.departures",
    "kvstore.member.rpc.health_records": "kvstore.member.rpc.records.health",
    "kvstore.member.rpc.rollout_records": "kvstore.member.rpc.records.rollouts",
    "kvstore.member.rpc.gateway_reports": "kvstore.member.rpc.rollouts.gateway_reports",
    # These moved in version 0.13.0.
    "kvstore.cli.gateway.supervisor": "kvstore.gateway.supervisor",
    "kvstore.cli.init.addresses": "kvstore.provisioning.addresses",
    "kvstore.cli.init.client_folders": "kvstore.provisioning.client_folders",
    "kvstore.cli.init.files": "kvstore.provisioning.files",
    "kvstore.cli.init.joining": "kvstore.provisioning.joining",
    "kvstore.cli.init.ledger": "kvstore.provisioning.ledger",
    "kvstore.cli.init.member_folders": "kvstore.provisioning.member_folders",
    "kvstore.cli.init.revocation": "kvstore.provisioning.revocation",
    "kvstore.cli.init.rotation": "kvstore.provisioning.rotation",
    "kvstore.member.rpc.rollouts.access": "kvstore.member.rpc.system_access",
    "kvstore.member.rpc.rollouts.documents": "kvstore.member.rpc.document_reads.documents",
    "kvstore.member.rpc.rollouts.poll": "kvstore.member.rpc.document_reads.poll",
    "kvstore.member.rpc.rollouts.snapshot": "kvstore.member.rpc.document_reads.snapshot",
    "kvstore.member.rpc.rollouts.stored_layers": "kvstore.member.rpc.stored_layers",
    "kvstore.member.rpc.rollouts.views": "kvstore.member.rpc.document_reads.views",
    "kvstore.member.server.fast_path": "kvstore.member.server.dispatcher",
}
"""The new path of each module or package. Submodules move with their package."""

CLIENT_GUESSES = ("Client", "AsyncClient", "KVStore", "KvStore", "Store", "AsyncStore")
"""Classes that new users expect ``kvstore`` to export."""
USE_CONNECT = "create a client with kvstore.connect(), or kvstore.aconnect() for asyncio"


def current_path(name: str) -> str:
    """Return the path at which a module is found today."""
    # Every import passes through here, so look up each parent instead of scanning the table.
    path, *parts = name.split(".")
    for part in parts:
        path = f"{path}.{part}"
        path = MOVED.get(path, path)
    return path


class MovedModules:
    """An import finder and loader that gives an old path the same module object as the new one."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        """Claim the old paths, and leave all others to the next finder."""
        attribute = name.removeprefix("kvstore.")
        if name.startswith("kvstore.") and attribute in CLIENT_GUESSES:
            # `from kvstore import Client` discards the AttributeError, and looks for a module.
            raise ImportError(f"cannot import name {attribute!r} from 'kvstore'; {USE_CONNECT}")
        if name.startswith("kvstore.") and current_path(name) != name:
            return ModuleSpec(name, self)  # type: ignore[arg-type]  # importlib.abc loads slowly
        return None

    def create_module(self, _spec: ModuleSpec) -> None:
        """Let Python create a placeholder, which ``exec_module`` replaces."""

    def exec_module(self, placeholder: ModuleType) -> None:
        """Import the module from its new path, and warn."""
        old = placeholder.__name__
        module = import_module(current_path(old))
        message = f"{old} is internal and has moved to {module.__name__}"
        warnings.warn(message, DeprecationWarning, stacklevel=2)
        sys.modules[old] = module


def install() -> None:
    """Enable the aliases, ahead of the default finder, which would load submodules twice."""
    sys.meta_path.insert(0, MovedModules())

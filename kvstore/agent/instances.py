"""The mapping between Consul's service instances and the keys under ``services/``.

An agent writes an ordinary registration, which is draining while a check is critical. The fields
that only Consul has are JSON in ``metadata.consul``.
"""

import uuid
from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import quote

import msgspec

from kvstore.agent.definitions import CheckStatus, ServiceDefinition, ServiceWeights
from kvstore.agent.errors import AgentError
from kvstore.types import KeyValue
from kvstore.types.health_check import HEALTH_CHECK, OPTIONS
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import PASSING, passing_statuses
from kvstore.types.service_instance import (
    AGENT_STATE,
    MANUAL,
    MARK,
    PROTOCOLS,
    ServiceInstance,
    parse_instance,
    stored_instance,
)

_RESERVED: Final = frozenset(
    {"address", "port", "weight", "tags", "draining", "protocol", "health", HEALTH_CHECK, *OPTIONS}
) | {AGENT_STATE, MARK}
"""Metadata names that gateways would interpret, and that are therefore kept in the extension."""
_PLACEHOLDER_PORT: Final = 1
"""Stored with weight 0 for a service without a port, since every registration needs one."""
_DRAINED: Final = "The instance is draining or has weight 0."
_NODE_INDEXES: Final = {"CreateIndex": 1, "ModifyIndex": 1}
"""A node has no key, and therefore no revisions, but typed clients require the fields."""


class Node(msgspec.Struct, frozen=True):
    """A machine or pod with an agent."""

    name: str
    address: str

    def document(self, datacenter: str) -> dict[str, Any]:
        """Return the node as the catalog lists it."""
        return {
            "ID": str(uuid.uuid5(uuid.NAMESPACE_DNS, self.name)),
            "Node": self.name,
            "Address": self.address,
            "Datacenter": datacenter,
            "TaggedAddresses": {"lan": self.address, "wan": self.address},
            "Meta": {},
            **_NODE_INDEXES,
        }

    def check_document(self) -> dict[str, Any]:
        """Return the node's only check."""
        return Instance(self, ServiceDefinition(), []).check_document(_NODE_CHECK) | _NODE_INDEXES


class CheckState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The published state of a check."""

    id: str
    name: str
    status: CheckStatus
    kind: str = ""
    output: str = ""
    notes: str = ""


_NODE_CHECK: Final = CheckState(
    "serfHealth", "Serf Health Status", "passing", output="Agent alive and reachable"
)
"""Consul's check of every node. Here, the instances of a dead node expire instead."""


def maintenance_check(service_id: str, reason: str = _DRAINED) -> CheckState:
    """Return the check of an instance in maintenance, which load balancers recognize by its ID."""
    check_id = f"_service_maintenance:{service_id}"
    return CheckState(check_id, "Service Maintenance Mode", "critical", "maintenance", notes=reason)


class Instance(msgspec.Struct):
    """A service instance as Consul describes it."""

    node: Node
    service: ServiceDefinition
    checks: Sequence[CheckState]
    create_index: int = 0
    modify_index: int = 0

    @property
    def status(self) -> CheckStatus:
        """The worst status of the checks."""
        statuses = {check.status for check in self.checks}
        if "critical" in statuses:
            return "critical"
        return "warning" if "warning" in statuses else "passing"

    @property
    def indexes(self) -> dict[str, int]:
        """The revisions of the instance's key, as fields of a document."""
        return {"CreateIndex": self.create_index, "ModifyIndex": self.modify_index}

    def service_document(self) -> dict[str, Any]:
        """Return the service as the agent and health endpoints list it."""
        service = self.service
        document = {
            "ID": service.ID,
            "Service": service.Name,
            "Tags": service.Tags,
            "Address": service.Address,
            "Meta": service.Meta,
            "Port": service.Port,
            "Weights": service.Weights,
            "EnableTagOverride": service.EnableTagOverride,
        }
        if service.TaggedAddresses:
            document["TaggedAddresses"] = service.TaggedAddresses
        return document

    def catalog_document(self) -> dict[str, Any]:
        """Return the service with the fields that only the catalog has."""
        connect: dict[str, Any] = {"Proxy": {"MeshGateway": {}, "Expose": {}}, "Connect": {}}
        return self.service_document() | connect

    def check_document(self, check: CheckState) -> dict[str, Any]:
        """Return one of the instance's checks."""
        service = self.service
        return {
            "Node": self.node.name,
            "CheckID": check.id,
            "Name": check.name,
            "Status": check.status,
            "Notes": check.notes,
            "Output": check.output,
            "ServiceID": service.ID,
            "ServiceName": service.Name,
            "ServiceTags": service.Tags,
            "Type": check.kind,
            "Definition": {},
        }


class _Extension(msgspec.Struct, omit_defaults=True):
    node: Node
    service: ServiceDefinition
    """Without the fields that the registration itself has."""
    checks: Sequence[CheckState]
    has_port: bool = True


def prefix_of(service: str) -> bytes:
    """Return the prefix of a service's instances."""
    return SERVICES + f"{service}/".encode()


def key_of(node: Node, service: ServiceDefinition) -> bytes:
    """Return an instance's key. It includes the node, because IDs repeat across nodes."""
    return prefix_of(service.Name) + f"{node.name}:{quote(service.ID, safe=':@')}".encode()


def encode_instance(instance: Instance, *, is_drained: bool = False) -> bytes:
    """Return the value of an instance's key.

    Args:
        instance: The registration and the state of its checks.
        is_drained: Whether to keep an operator's drain.

    Raises:
        AgentError: Gateways would ignore the instance.
    """
    service, status = instance.service, instance.status
    host = (service.Address or instance.node.address).strip("[]")
    if "/" in host:
        raise AgentError(f"Invalid service address: expected a host without a scheme, not {host!r}")
    port = service.Port or _PLACEHOLDER_PORT
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    weight = service.Weights.Warning if status == "warning" else service.Weights.Passing
    reserved = {name: value for name, value in service.Meta.items() if name.lower() in _RESERVED}
    rest = msgspec.structs.replace(service, Name="", Tags=[], Port=0, Meta=reserved)
    state = _Extension(instance.node, rest, instance.checks, has_port=bool(service.Port))
    extension = msgspec.json.encode(state).decode()
    metadata = {name: value for name, value in service.Meta.items() if name not in reserved}
    protocol = service.Meta.get("protocol")
    fields = {
        # Spring and Steeltoe mark an HTTPS service with this entry.
        "address": f"https://{address}" if service.Meta.get("secure") == "true" else address,
        "weight": weight if service.Port else 0,
        "zone": service.Meta.get("zone") or None,
        "version": service.Meta.get("version") or None,
        "tags": service.Tags or None,
        "protocol": protocol if protocol in PROTOCOLS else None,
        "draining": status == "critical" or is_drained or None,
        "metadata": metadata | {AGENT_STATE: extension} | ({MARK: MANUAL} if is_drained else {}),
    }
    value = msgspec.json.encode({name: each for name, each in fields.items() if each is not None})
    try:
        parse_instance(service.Name, service.ID, value.decode())
    except ValueError as error:
        raise AgentError(f"Invalid service address: {error}") from None
    return value


def has_manual_drain(key: bytes, value: bytes) -> bool:
    """Return whether an operator drained the instance that has this key and value."""
    record = stored_instance(key, value)
    return record is not None and record.draining and MARK in record.metadata


def accepts_edit(instance: Instance, item: KeyValue) -> bool:
    """Return whether a stored value may stay. No edit can give traffic to a critical instance."""
    record = stored_instance(item.key, item.value)
    return record is not None and (record.draining or instance.status != "critical")


def decode_instance(item: KeyValue) -> Instance | None:
    """Parse a key under ``services/``, or return None if gateways ignore it too."""
    record = stored_instance(item.key, item.value)
    if record is None:
        return None
    host, _, port = record.address.rpartition(":")
    metadata = {name: value for name, value in record.metadata.items() if name != MARK}
    try:
        extension = msgspec.json.decode(metadata.pop(AGENT_STATE, ""), type=_Extension)
    except ValueError, msgspec.DecodeError, RecursionError:
        extension = _without_agent(record, host.strip("[]"))
    service = extension.service
    service.Name, service.Tags = record.service, list(record.tags)
    service.Port = int(port) if extension.has_port else 0
    service.Meta = metadata | service.Meta
    result = Instance(
        extension.node, service, extension.checks, item.create_revision, item.mod_revision
    )
    # A critical check also sets ``draining``, and a missing port weight 0.
    is_drained = record.draining and (MARK in record.metadata or result.status != "critical")
    if is_drained or (not record.weight and service.Port and result.status == "passing"):
        drain = maintenance_check(service.ID)
        if all(check.id != drain.id for check in result.checks):
            result.checks = [*result.checks, drain]
    return result


def select_instances(
    items: Sequence[KeyValue], statuses: Mapping[bytes, str], tags: Sequence[str]
) -> list[Instance]:
    """Parse the instances that have all tags, and add the gateways' verdicts to their checks."""
    selected = {
        item.key: instance
        for item in items
        if (instance := decode_instance(item))
        and set(map(str.lower, instance.service.Tags)).issuperset(tags)
    }
    present: dict[str, set[str]] = {}
    for key, instance in selected.items() if statuses else ():
        if instance.status != "critical":
            present.setdefault(instance.service.Name, set()).add(statuses.get(key, PASSING))
    for key in statuses.keys() & selected.keys():
        instance, status = selected[key], statuses[key]
        is_passing = status in passing_statuses(present.get(instance.service.Name, ()))
        check = CheckState(
            f"gateway:{instance.service.ID}",
            "Gateway health check",
            "passing" if is_passing else "critical",
            output=status,
        )
        instance.checks = [*instance.checks, check]
    return list(selected.values())


def _without_agent(record: ServiceInstance, host: str) -> _Extension:
    """Describe an instance that registered itself. Its host is its node."""
    meta = {"zone": record.zone, "version": record.version, "secure": record.tls_name and "true"}
    service = ServiceDefinition(
        ID=record.name,
        Address=host,
        Meta={name: value for name, value in meta.items() if value},
        Weights=ServiceWeights(Passing=record.weight or 1),
    )
    return _Extension(Node(host, host), service, [])

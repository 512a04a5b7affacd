"""The ``/v1/agent`` and ``/v1/status`` endpoints."""

from functools import partial
from typing import Any, Final

import msgspec
from aiohttp import web

from kvstore.agent.cluster import QUORUM_SECONDS, Cluster, is_hidden, under
from kvstore.agent.definitions import (
    CheckDefinition,
    CheckStatus,
    CheckUpdate,
    parse_body,
    parse_check,
    parse_service,
)
from kvstore.agent.errors import AgentError, requiring
from kvstore.agent.indexes import digest
from kvstore.agent.instances import Instance, Node, maintenance_check
from kvstore.agent.registry import LocalService, Registry
from kvstore.agent.request import SELECTORS, Call, Route, json_response
from kvstore.client import is_transient
from kvstore.errors import KvError
from kvstore.types import KeyValue
from kvstore.version import KVSTORE_VERSION

API_VERSION: Final = "1.7.3"
"""The Consul version whose behavior the agent follows. Some clients select features by it."""
_HEALTH_STATUSES: Final = {"passing": 200, "warning": 429, "critical": 503, "maintenance": 503}
"""The HTTP status for each status of a service."""
_PROTOCOL_VERSIONS: Final = {
    "ProtocolMin": 1,
    "ProtocolMax": 5,
    "ProtocolCur": 2,
    "DelegateMin": 2,
    "DelegateMax": 5,
    "DelegateCur": 4,
}
_COORDINATE: Final = {"Vec": [0] * 8, "Error": 1.5, "Adjustment": 0, "Height": 1e-5}
"""Consul's initial network coordinate. Like the gossip versions, typed clients require it."""
_EMPTY_DEFINITION: Final = {
    **dict.fromkeys(("Interval", "Timeout", "DeregisterCriticalServiceAfter"), "0s"),
    "HTTP": "",
    "Header": None,
    "Method": "",
    "Body": "",
    "TLSSkipVerify": False,
    "TCP": "",
}
"""``agent/health`` has these fields of a check, but as in Consul, not their values."""
_DEFAULT_REASON: Final = (
    "Maintenance mode is enabled for this service, but no reason was provided. "
    "This is a default message."
)
_UPDATES: Final[dict[str, CheckStatus]] = {"pass": "passing", "warn": "warning", "fail": "critical"}


class LocalEndpoints:
    """Manages this agent's services and checks."""

    def __init__(self, cluster: Cluster, registry: Registry, node: Node, datacenter: str) -> None:
        self._cluster = cluster
        self._registry = registry
        self._node = node
        self._datacenter = datacenter
        service, check = "/v1/agent/service", "/v1/agent/check"
        health = "/v1/agent/health/service"
        self.routes = [
            Route("GET", "/", self._index),
            Route("GET", "/v1/status/leader", self._leader),
            Route("GET", "/v1/status/peers", self._peers),
            Route("GET", "/v1/agent/self", self._self),
            Route("GET", "/v1/agent/members", self._members, ("wan",), ("filter",)),
            Route("GET", f"{health}/id/", self._health_by_id, ("format",)),
            Route("GET", f"{health}/name/", self._health_by_name, ("format",)),
            Route("GET", "/v1/agent/services", self._services, rejected=SELECTORS),
            Route("GET", "/v1/agent/checks", self._checks, rejected=SELECTORS),
            Route("PUT", f"{service}/register", self._register, ("replace-existing-checks",)),
            Route("PUT", f"{service}/deregister/", self._deregister),
            Route("PUT", f"{service}/maintenance/", self._maintenance, ("enable", "reason")),
            Route("GET", f"{service}/", self._service, rejected=("hash",)),
            Route("PUT", f"{check}/register", self._register_check),
            Route("PUT", f"{check}/deregister/", self._deregister_check),
            Route("PUT", f"{check}/update/", partial(self._update_check, None)),
            *(
                Route("PUT", f"{check}/{verb}/", partial(self._update_check, status), ("note",))
                for verb, status in _UPDATES.items()
            ),
        ]

    async def _index(self, _: Call) -> web.Response:
        return web.Response(text="kvstore agent")

    async def _leader(self, call: Call) -> web.Response:
        return json_response((await self._cluster.members(call.token))[0])

    async def _peers(self, call: Call) -> web.Response:
        return json_response((await self._cluster.members(call.token))[1])

    async def _self(self, _: Call) -> web.Response:
        node = self._node
        config = {
            "Datacenter": self._datacenter,
            "NodeName": node.name,
            "NodeID": node.document(self._datacenter)["ID"],
            "Server": False,
            "Version": API_VERSION,
            "Revision": f"kvstore-{KVSTORE_VERSION}",
        }
        document = {"Config": config, "Member": self._member(), "Coord": _COORDINATE}
        return json_response(document | {"DebugConfig": config, "Stats": {}, "Meta": {}})

    def _member(self) -> dict[str, Any]:
        node = self._node
        tags = {"role": "node", "dc": self._datacenter, "build": API_VERSION, "vsn": "2"}
        member = {"Name": node.name, "Addr": node.address, "Port": 0, "Tags": tags, "Status": 1}
        return member | _PROTOCOL_VERSIONS

    async def _members(self, call: Call) -> web.Response:
        """List only this agent, since agents do not gossip."""
        return json_response([] if call.flag("wan") else [self._member()])

    async def _instances(
        self, token: str, services: list[LocalService], *, may_omit: bool = False
    ) -> list[Instance]:
        """Describe services to a caller that may read them. With ``may_omit``, skip the others.

        During an outage, a caller may read what it registered or was last permitted to read.
        """
        stored: dict[bytes, dict[bytes, KeyValue] | KvError] = {}
        instances, outage, permitted = [], None, tuple(self._cluster.permitted.get(token, ()))
        for service in services:
            own = service.prefix + f"{self._node.name}:".encode()
            if own not in stored and outage is None:
                try:
                    snapshot = await self._cluster.read(
                        token, under(own), serializable=True, seconds=QUORUM_SECONDS
                    )
                    stored[own] = {item.key: item for item in snapshot.items}
                except KvError as error:
                    stored[own], outage = error, error if is_transient(error) else None
            result = stored.get(own, outage)
            if isinstance(result, dict):
                instances.append(service.described(result.get(service.key)))
            elif result is outage and (own.startswith(permitted) or service.trusts(token)):
                instances.append(service.described(None))
            elif result and not (may_omit and (result is outage or is_hidden(result, token))):
                with requiring("read", service.prefix):
                    raise result
        if outage is not None and not instances:
            raise outage
        return instances

    async def _health_by_id(self, call: Call) -> web.Response:
        service = self._registry.service(call.name("service ID"))
        instances = await self._instances(call.token, [service])
        return _health_response(call, instances, _health_document(instances[0]))

    async def _health_by_name(self, call: Call) -> web.Response:
        name = call.name("service name")
        services = [s for s in self._registry.services.values() if s.definition.Name == name]
        if not services:
            raise AgentError(f"Unknown service name {name!r} on this agent", 404)
        instances = await self._instances(call.token, services)
        return _health_response(call, instances, list(map(_health_document, instances)))

    async def _readable(self, token: str) -> tuple[list[Instance], dict[str, str]]:
        """Return the services that the caller may read, and a header if there are others."""
        services = list(self._registry.services.values())
        instances = await self._instances(token, services, may_omit=True)
        is_filtered = len(instances) < len(services)
        return instances, {"X-Consul-Results-Filtered-By-ACLs": "true"} if is_filtered else {}

    async def _services(self, call: Call) -> web.Response:
        instances, headers = await self._readable(call.token)
        return json_response({i.service.ID: i.service_document() for i in instances}, headers)

    async def _service(self, call: Call) -> web.Response:
        service = self._registry.service(call.name("service ID"))
        document = (await self._instances(call.token, [service]))[0].service_document()
        content_hash = digest(msgspec.json.encode(document)).hex()[:16]
        return json_response(document | {"ContentHash": content_hash})

    async def _checks(self, call: Call) -> web.Response:
        instances, headers = await self._readable(call.token)
        documents = {c.id: i.check_document(c) | i.indexes for i in instances for c in i.checks}
        return json_response(documents, headers)

    async def _register(self, call: Call) -> web.Response:
        service, checks = parse_service(await call.request.read())
        replace = call.flag("replace-existing-checks")
        await self._registry.register(call.token, service, checks, replace_checks=replace)
        return web.Response()

    async def _deregister(self, call: Call) -> web.Response:
        await self._registry.deregister(call.token, call.name("service ID"))
        return web.Response()

    async def _maintenance(self, call: Call) -> web.Response:
        service_id = call.name("service ID")
        if not call.text("enable"):
            raise AgentError("Missing value for enable")
        state = maintenance_check(service_id, call.text("reason") or _DEFAULT_REASON)
        check = CheckDefinition(CheckID=state.id, Name=state.name, Notes=state.notes)
        added = [check] if call.flag("enable") else []
        await self._registry.change_checks(call.token, service_id, added, remove=check.CheckID)
        return web.Response()

    async def _register_check(self, call: Call) -> web.Response:
        check = parse_check(await call.request.read())
        if check.ServiceID not in self._registry.services:
            raise AgentError(f"Invalid check: ServiceID {check.ServiceID!r} does not exist")
        await self._registry.change_checks(call.token, check.ServiceID, [check])
        return web.Response()

    async def _deregister_check(self, call: Call) -> web.Response:
        check_id = call.name("check ID")
        service_id = self._registry.owner(check_id).definition.ID
        await self._registry.change_checks(call.token, service_id, [], remove=check_id)
        return web.Response()

    async def _update_check(self, status: CheckStatus | None, call: Call) -> web.Response:
        if status is None:
            update = parse_body(await call.request.read(), CheckUpdate)
        else:
            update = CheckUpdate(status, call.text("note"))
        await self._registry.update_check(call.token, call.name("check ID"), update)
        return web.Response()


def _health_document(instance: Instance) -> dict[str, Any]:
    extra = instance.indexes | {"Type": "", "Definition": _EMPTY_DEFINITION}
    return {
        "AggregatedStatus": _aggregated_status([instance]),
        "Service": instance.service_document(),
        "Checks": [instance.check_document(check) | extra for check in instance.checks],
    }


def _aggregated_status(instances: list[Instance]) -> str:
    if any(check.kind == "maintenance" for each in instances for check in each.checks):
        return "maintenance"
    return max((each.status for each in instances), key=_HEALTH_STATUSES.__getitem__)


def _health_response(call: Call, instances: list[Instance], document: object) -> web.Response:
    """Report the worst status in the HTTP status, for load balancers that read nothing else."""
    status = _aggregated_status(instances)
    is_text = call.text("format") == "text" or call.request.headers.get("Accept") == "text/plain"
    response = web.Response(text=status) if is_text else json_response(document)
    response.set_status(_HEALTH_STATUSES[status])
    return response

"""The ``/v1/agent`` and ``/v1/status`` endpoints."""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec
from aiohttp import web

from kvstore.agent.cluster import ANONYMOUS, Cluster, under
from kvstore.agent.definitions import (
    CheckDefinition,
    CheckStatus,
    CheckUpdate,
    parse_body,
    parse_check,
    parse_service,
)
from kvstore.agent.errors import AgentError, is_denied, requiring
from kvstore.agent.instances import Node, prefix_of
from kvstore.agent.registry import LocalService, Registry
from kvstore.agent.request import Call, Route, json_response
from kvstore.errors import Code, KvError
from kvstore.types import RangeRequest, calls
from kvstore.version import KVSTORE_VERSION

API_VERSION: Final = "1.7.3"
"""The Consul version whose behavior the agent follows. Some clients select features by it."""
_READING: Final = ("stale", "consistent", "wait")
"""Clients add these to every read. Local state is always current, and never blocks."""
_UPDATES: Final[dict[str, CheckStatus]] = {"pass": "passing", "warn": "warning", "fail": "critical"}


class LocalEndpoints:
    """Manages this agent's services and checks."""

    def __init__(self, cluster: Cluster, registry: Registry, node: Node, datacenter: str) -> None:
        self._cluster = cluster
        self._registry = registry
        self._node = node
        self._datacenter = datacenter
        service, check = "/v1/agent/service", "/v1/agent/check"
        self.routes = [
            Route("GET", "/v1/status/leader", self._leader, _READING),
            Route("GET", "/v1/status/peers", self._peers, _READING),
            Route("GET", "/v1/agent/self", self._self, _READING),
            Route("GET", "/v1/agent/services", self._services, _READING),
            Route("GET", "/v1/agent/checks", self._checks, _READING),
            Route("PUT", f"{service}/register", self._register, ("replace-existing-checks",)),
            Route("PUT", f"{service}/deregister/", self._deregister),
            Route("PUT", f"{service}/maintenance/", self._maintenance, ("enable", "reason")),
            Route("GET", f"{service}/", self._service, _READING),
            Route("PUT", f"{check}/register", self._register_check),
            Route("PUT", f"{check}/deregister/", self._deregister_check),
            Route("PUT", f"{check}/update/", partial(self._update_check, None)),
            *(
                Route("PUT", f"{check}/{verb}/", partial(self._update_check, status), ("note",))
                for verb, status in _UPDATES.items()
            ),
        ]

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
        member = {"Name": node.name, "Addr": node.address, "Port": 0, "Tags": {}, "Status": 1}
        return json_response({"Config": config, "Member": member, "Meta": {}})

    async def _require_read(self, token: str, name: str) -> None:
        request = RangeRequest(*under(prefix_of(name)), count_only=True, serializable=True)
        await self._cluster.store(token).transport.invoke(calls.RANGE, request)

    async def _readable(self, token: str) -> tuple[list[LocalService], dict[str, str]]:
        """Return the services that the caller may read, and a header if there are others."""
        services = list(self._registry.services.values())
        hidden = set()
        for name in dict.fromkeys(service.definition.Name for service in services):
            try:
                await self._require_read(token, name)
            except KvError as error:
                is_anonymous = token == ANONYMOUS and is_denied(error)
                if error.code != Code.PERMISSION_DENIED and not is_anonymous:
                    raise
                hidden.add(name)
        headers = {"X-Consul-Results-Filtered-By-ACLs": "true"} if hidden else {}
        return [each for each in services if each.definition.Name not in hidden], headers

    async def _services(self, call: Call) -> web.Response:
        services, headers = await self._readable(call.token)
        documents = {each.definition.ID: each.instance().service_document() for each in services}
        return json_response(documents, headers)

    async def _service(self, call: Call) -> web.Response:
        service = self._registry.service(call.name("service ID"))
        with requiring("read", service.prefix):
            await self._require_read(call.token, service.definition.Name)
        return json_response(service.instance().service_document())

    async def _checks(self, call: Call) -> web.Response:
        services, headers = await self._readable(call.token)
        documents = {
            name: service.instance().check_document(
                msgspec.structs.replace(check.state, output=check.output)
            )
            for service in services
            for name, check in service.checks.items()
        }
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
        check = CheckDefinition(
            CheckID=f"_service_maintenance:{service_id}",
            Name="Service Maintenance Mode",
            Notes=call.text("reason") or "No reason was given.",
        )
        added = [check] if call.flag("enable") else []
        await self._registry.change_checks(call.token, service_id, added, remove=check.CheckID)
        return web.Response()

    async def _register_check(self, call: Call) -> web.Response:
        check = parse_check(await call.request.read())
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

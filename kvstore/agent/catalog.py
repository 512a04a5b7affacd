"""The ``/v1/catalog`` and ``/v1/health`` endpoints, which read ``services/``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec
from aiohttp import web

from kvstore.agent import queries
from kvstore.agent.cluster import under
from kvstore.agent.errors import AgentError, requiring
from kvstore.agent.instances import NODE_CHECK, SERVICES, Instance, decode_instance, prefix_of
from kvstore.agent.queries import Queries, Query
from kvstore.agent.request import Call, Route, json_response
from kvstore.types import KeyValue

_STATES: Final = ("any", "passing", "warning", "critical")


class CatalogEndpoints:
    """Lists the instances of all nodes, with or without an agent."""

    def __init__(self, runner: Queries, datacenter: str) -> None:
        self._queries = runner
        self._datacenter = datacenter
        common = queries.PARAMETERS
        self.routes = [
            Route("GET", "/v1/catalog/datacenters", self._datacenters, common[2:]),
            Route("GET", "/v1/catalog/services", self._services, common),
            Route("GET", "/v1/catalog/service/", self._service, (*common, "tag")),
            Route("GET", "/v1/catalog/nodes", self._nodes, common),
            Route("GET", "/v1/catalog/node/", self._node, common),
            Route("GET", "/v1/health/service/", self._health, (*common, "tag", "passing")),
            Route("GET", "/v1/health/checks/", self._service_checks, common),
            Route("GET", "/v1/health/node/", self._node_checks, common),
            Route("GET", "/v1/health/state/", self._state, common),
        ]

    async def _respond(
        self, call: Call, describe: Callable[[list[Instance]], object], service: str = ""
    ) -> web.Response:
        """Describe the selected instances of a service, or of all services."""
        if "/" in service:
            raise AgentError(f"the service name {service!r} must not contain a slash")
        tags, passing = sorted({tag.lower() for tag in call.repeated("tag")}), call.flag("passing")

        def render(items: list[KeyValue]) -> bytes:
            selected = [
                instance
                for instance in filter(None, map(decode_instance, items))
                if set(map(str.lower, instance.service.Tags)).issuperset(tags)
                and (not passing or instance.status == "passing")
            ]
            return msgspec.json.encode(describe(selected))

        keys = under(prefix_of(service) if service else SERVICES)
        identity = (call.request.rel_url.raw_path, passing, *tags)
        query = Query(identity, keys, render, is_listing=not service)
        with requiring("read", keys.start):
            return await self._queries.respond(call, query)

    async def _datacenters(self, _: Call) -> web.Response:
        return json_response([self._datacenter])

    async def _services(self, call: Call) -> web.Response:
        def describe(instances: list[Instance]) -> object:
            tags: dict[str, set[str]] = {}
            for instance in instances:
                tags.setdefault(instance.service.Name, set()).update(instance.service.Tags)
            return {name: sorted(each) for name, each in tags.items()}

        return await self._respond(call, describe)

    async def _service(self, call: Call) -> web.Response:
        def entry(instance: Instance) -> dict[str, Any]:
            node, service = instance.node.document(self._datacenter), instance.service_document()
            node["NodeMeta"], service["Name"] = node.pop("Meta"), service.pop("Service")
            fields = {f"Service{name}": value for name, value in service.items()}
            return node | fields | instance.indexes

        name = call.name("service name")
        return await self._respond(call, lambda instances: list(map(entry, instances)), name)

    async def _nodes(self, call: Call) -> web.Response:
        def describe(instances: list[Instance]) -> object:
            return [each.node.document(self._datacenter) for each in _one_per_node(instances)]

        return await self._respond(call, describe)

    async def _node(self, call: Call) -> web.Response:
        name = call.name("node name")

        def describe(instances: list[Instance]) -> object:
            own = [each for each in instances if each.node.name == name]
            if not own:
                return None
            services = {each.service.ID: each.service_document() | each.indexes for each in own}
            return {"Node": own[0].node.document(self._datacenter), "Services": services}

        return await self._respond(call, describe)

    async def _health(self, call: Call) -> web.Response:
        def entry(instance: Instance) -> dict[str, Any]:
            return {
                "Node": instance.node.document(self._datacenter),
                "Service": instance.service_document() | instance.indexes,
                "Checks": _all_checks([instance]),
            }

        name = call.name("service name")
        return await self._respond(call, lambda instances: list(map(entry, instances)), name)

    async def _service_checks(self, call: Call) -> web.Response:
        return await self._respond(call, _service_checks, call.name("service name"))

    async def _node_checks(self, call: Call) -> web.Response:
        name = call.name("node name")
        return await self._respond(
            call, lambda instances: [c for c in _all_checks(instances) if c["Node"] == name]
        )

    async def _state(self, call: Call) -> web.Response:
        state = call.name("check state")
        if state not in _STATES:
            raise AgentError(f"the check state must be one of {', '.join(_STATES)}")
        return await self._respond(
            call,
            lambda instances: [c for c in _all_checks(instances) if state in ("any", c["Status"])],
        )


def _one_per_node(instances: list[Instance]) -> list[Instance]:
    by_node = {instance.node.name: instance for instance in instances}
    return [by_node[name] for name in sorted(by_node)]


def _service_checks(instances: list[Instance]) -> list[dict[str, Any]]:
    return [
        instance.check_document(check) | instance.indexes
        for instance in instances
        for check in instance.checks
    ]


def _all_checks(instances: list[Instance]) -> list[dict[str, Any]]:
    nodes = [instance.check_document(NODE_CHECK) for instance in _one_per_node(instances)]
    return nodes + _service_checks(instances)

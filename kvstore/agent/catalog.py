"""The ``/v1/catalog`` and ``/v1/health`` endpoints, which read ``services/``."""

from collections.abc import Callable
from typing import Any, Final

import msgspec
from aiohttp import web

from kvstore.agent import queries
from kvstore.agent.cluster import Snapshot, under
from kvstore.agent.errors import AgentError, requiring
from kvstore.agent.instances import Instance, Node, prefix_of, select_instances
from kvstore.agent.queries import Queries, Query
from kvstore.agent.request import SELECTORS, Call, Route, json_response
from kvstore.types.prefixes import SERVICES

_STATES: Final = ("any", "passing", "warning", "critical")


class CatalogEndpoints:
    """Lists the instances of all nodes, with or without an agent."""

    def __init__(self, runner: Queries, node: Node, datacenter: str) -> None:
        self._own_node = node
        self._queries = runner
        self._datacenter = datacenter
        self.routes = [Route("GET", "/v1/catalog/datacenters", self._datacenters)]
        self.routes += [
            Route("GET", f"/v1/{path}", handler, (*queries.PARAMETERS, *parameters), SELECTORS)
            for path, handler, parameters in (
                ("catalog/services", self._services, ()),
                ("catalog/service/", self._service, ("tag",)),
                ("catalog/nodes", self._nodes, ()),
                ("catalog/node/", self._node, ()),
                ("health/service/", self._health, ("tag", "passing")),
                ("health/checks/", self._service_checks, ()),
                ("health/node/", self._node_checks, ()),
                ("health/state/", self._state, ()),
            )
        ]

    def _all_nodes(self, instances: list[Instance]) -> list[Node]:
        """Return the nodes that have instances, and the agent's own."""
        nodes = {node.name: node for node in (*(each.node for each in instances), self._own_node)}
        return [nodes[name] for name in sorted(nodes)]

    def _all_checks(self, instances: list[Instance]) -> list[dict[str, Any]]:
        nodes = [node.check_document() for node in self._all_nodes(instances)]
        return nodes + _service_checks(instances)

    async def _respond(
        self, call: Call, describe: Callable[[list[Instance]], object], service: str = ""
    ) -> web.Response:
        """Describe the selected instances of a service, or of all services."""
        if "/" in service:
            raise AgentError(f"the service name {service!r} must not contain a slash")
        tags, passing = sorted({tag.lower() for tag in call.repeated("tag")}), call.flag("passing")

        def render(snapshot: Snapshot) -> bytes:
            selected = select_instances(snapshot.items, snapshot.statuses, tags)
            selected = [each for each in selected if not passing or each.status == "passing"]
            return msgspec.json.encode(describe(selected))

        keys = under(prefix_of(service) if service else SERVICES)
        identity = (call.request.rel_url.raw_path, passing, *tags)
        query = Query(
            identity,
            keys,
            render,
            prefix=None if service else SERVICES,
            is_catalog=True,
            has_statuses=call.request.path.startswith("/v1/health/"),
        )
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
            node, service = instance.node.document(self._datacenter), instance.catalog_document()
            service["Kind"] = ""
            node["NodeMeta"], service["Name"] = node.pop("Meta"), service.pop("Service")
            fields = {f"Service{name}": value for name, value in service.items()}
            return node | fields | instance.indexes

        name = call.name("service name")
        return await self._respond(call, lambda instances: list(map(entry, instances)), name)

    async def _nodes(self, call: Call) -> web.Response:
        def describe(instances: list[Instance]) -> object:
            return [node.document(self._datacenter) for node in self._all_nodes(instances)]

        return await self._respond(call, describe)

    async def _node(self, call: Call) -> web.Response:
        name = call.name("node name").lower()

        def describe(instances: list[Instance]) -> object:
            node = next((n for n in self._all_nodes(instances) if n.name.lower() == name), None)
            services = {
                each.service.ID: each.catalog_document() | each.indexes
                for each in instances
                if each.node.name.lower() == name
            }
            return node and {"Node": node.document(self._datacenter), "Services": services}

        return await self._respond(call, describe)

    async def _health(self, call: Call) -> web.Response:
        def entry(instance: Instance) -> dict[str, Any]:
            return {
                "Node": instance.node.document(self._datacenter),
                "Service": instance.catalog_document() | instance.indexes,
                "Checks": [instance.node.check_document(), *_service_checks([instance])],
            }

        name = call.name("service name")
        return await self._respond(call, lambda instances: list(map(entry, instances)), name)

    async def _service_checks(self, call: Call) -> web.Response:
        return await self._respond(call, _service_checks, call.name("service name"))

    async def _node_checks(self, call: Call) -> web.Response:
        name = call.name("node name").lower()
        return await self._respond(
            call,
            lambda instances: [c for c in self._all_checks(instances) if c["Node"].lower() == name],
        )

    async def _state(self, call: Call) -> web.Response:
        state = call.name("check state")
        if state not in _STATES:
            raise AgentError(f"the check state must be one of {', '.join(_STATES)}")
        return await self._respond(
            call,
            lambda instances: [
                c for c in self._all_checks(instances) if state in ("any", c["Status"])
            ],
        )


def _service_checks(instances: list[Instance]) -> list[dict[str, Any]]:
    return [
        instance.check_document(check) | instance.indexes
        for instance in instances
        for check in instance.checks
    ]

"""The parameter ``service``, which the agent replaces with the layers of that definition.

It reads the definition as a plain key, which a member of the previous release can serve too. It
also has to know the layers, to refresh a copy and to delete it after a revocation.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import urlencode

from kvstore.agent.config_url.members import Reply, Request
from kvstore.types.definitions import (
    Definition,
    checked_host,
    checked_key,
    stored_definition,
)

SERVICE_PARAMETERS: Final = ("service", "host")
DEFINITION_FORMAT: Final = "definition"
"""The format of a subject whose only prefix is the key of a definition."""


class ServiceQuery(NamedTuple):
    """The service that a request names.

    Attributes:
        key: The key of its definition.
        host: Replaces ``{host}`` in the layers.
    """

    name: str
    key: str
    host: str

    @classmethod
    def of(cls, query: Mapping[str, str], node: str) -> ServiceQuery:
        """Parse a request's parameters. The host defaults to the agent's own machine.

        Raises:
            KvError: A name is invalid.
        """
        name = query["service"]
        host = checked_host(query["host"]) if "host" in query else node
        return cls(name, checked_key(name).decode(), host)

    def definition_in(self, reply: Reply) -> tuple[Definition, int]:
        """Return the definition in a response with status 200 or 404, and its revision.

        Raises:
            KvError: There is no valid definition.
        """
        definition = stored_definition(self.name, reply.body if reply.status == 200 else None)
        tags = (value.strip('"') for name, value in reply.headers if name.lower() == "etag")
        return definition, next((int(tag) for tag in tags if tag.isdecimal()), 0)

    def parameters(self, definition: Definition, query: Mapping[str, str]) -> str:
        """Return the encoded parameters that stand for a definition in a request.

        Raises:
            KvError: The layers need a host, and the agent's name is not a valid one.
        """
        host = checked_host(self.host) if definition.has_host_layers else ""
        parameters = [("prefix", each) for each in definition.layers_on(host)]
        if "format" in query and query.get("explain", "0") in ("0", "false"):
            parameters += [("optional", each) for each in definition.optional_on(host)]
            separator = definition.separator_of(query["format"])
            if separator and "env_separator" not in query:
                parameters.append(("env_separator", separator.encode()))
        return urlencode(parameters)


def definition_request(key: str, authorization: str) -> Request:
    """Return the request that reads a definition. A valid name needs no encoding."""
    return Request("GET", f"/v1/kv/{key}", {"Authorization": authorization})

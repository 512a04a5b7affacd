"""The users of an aging cluster. Everything that they create has a new name, and goes away."""

import json
import re
import ssl
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Final

from tests.e2e.agent import ConsulApi, Reply
from tests.e2e.aging.clock import DAY
from tests.e2e.aging.visitors import PREFIX, Target
from tests.e2e.processes import READY_SECONDS, wait_for

TENANTS: Final = 2
"""The number of tokens, services and documents in each period."""
TENANT_NAME: Final = re.compile(r"p\d+-t\d")
HELD_SECONDS: Final = 299
"""The TTL of a lease that must not expire on a slow machine. ``revoke_held_leases`` ends it."""


def request(
    target: Target, method: str, path: str, body: object = "", headers: Mapping[str, str] = {}
) -> Reply:
    """Send a request, and repeat it until it succeeds. A body that is not text is JSON."""
    data = body if isinstance(body, str) else json.dumps(body)
    fields = {"Host": target.authority, "Authorization": f"Bearer {target.token}", **headers}
    outcomes: list[object] = []

    def attempt() -> Reply | None:
        connection = HTTPConnection(target.host, target.port, READY_SECONDS)
        if target.ca_file:
            context = ssl.create_default_context(cafile=target.ca_file)
            connection = HTTPSConnection(
                target.host, target.port, timeout=READY_SECONDS, context=context
            )
        try:
            with closing(connection):
                connection.request(method, path, data or None, fields)
                response = connection.getresponse()
                reply = Reply(response.status, response.headers, response.read())
        except (OSError, HTTPException) as error:
            outcomes.append(error)
            return None
        outcomes.append((reply.status, reply.body))
        is_gone = reply.status == 404 and (method == "DELETE" or path.endswith("/revoke"))
        return reply if reply.status < 300 or is_gone else None

    try:
        return wait_for(f"{method} {path}", attempt, READY_SECONDS, interval=0.1)
    except AssertionError as error:
        raise AssertionError(f"{error}: {outcomes[-1]}") from None


def revoke_held_leases(member: Target) -> None:
    """End the long leases. A step of the clock is a pause, which would only delay them."""
    for lease in request(member, "POST", "/v3/lease/leases", {}).json().get("leases", []):
        granted = request(member, "POST", "/v3/lease/timetolive", lease).json().get("grantedTTL")
        if granted == str(HELD_SECONDS):
            request(member, "POST", "/v3/lease/revoke", lease)


def wait_unused_leases_expired(member: Target) -> None:
    """Wait until every lease has a key. A step of the clock makes the gateway abandon its lease."""

    def are_all_used() -> bool:
        leases = request(member, "POST", "/v3/lease/leases", {}).json().get("leases", [])
        return all(
            request(member, "POST", "/v3/lease/timetolive", {**each, "keys": True})
            .json()
            .get("keys")
            for each in leases
        )

    wait_for("the unused leases expire", are_all_used, READY_SECONDS, interval=0.1)


class Tenants:
    """One period's users.

    Args:
        member: Any member, with a token for root's role.
        gateway: The gateway's port.
        agent_port: The agent's port.
    """

    def __init__(self, period: int, member: Target, gateway: Target, agent_port: int) -> None:
        self._names = [f"p{period}-t{number}" for number in range(TENANTS)]
        self._member, self._gateway, self._agent_port = member, gateway, agent_port

    def come_and_go(self) -> None:
        """Let each tenant use the store. Every second one leaves its registrations to expire."""
        for number, name in enumerate(self._names):
            body = {"name": name, "roles": ["root"], "ttl": DAY}
            token = json.loads(request(self._member, "POST", "/v1/tokens", body).body)["token"]
            tenant = self._member._replace(token=token)
            self._serve(tenant, name, is_tidy=number % 2 == 0)
            self._use_agent(token, name)
            self._edit_document(tenant, name)
            if number == 0:
                self._roll_out(tenant, name)
            request(self._member, "DELETE", f"/v1/tokens/{name}")

    def wait_expired(self) -> None:
        """Wait until no registration remains. A step of the clock would restart its TTL."""

        def is_gone() -> bool:
            keys = request(self._member, "GET", "/v1/kv/services/?prefix").json()["kvs"]
            return not any(TENANT_NAME.search(each["key"]) for each in keys)

        wait_for("the tenants' registrations expire", is_gone, READY_SECONDS, interval=0.1)

    def _serve(self, tenant: Target, name: str, *, is_tidy: bool) -> None:
        """Register a service, which is the member itself, and call it through the gateway."""
        path = f"/v1/services/{name}/{name}"
        record = {"address": f"https://{tenant.host}:{tenant.port}", "health": "/livez"}
        request(tenant, "PUT", f"{path}?ttl={HELD_SECONDS}s", record)
        request(self._gateway._replace(authority=name), "GET", "/livez")
        request(tenant, "GET", f"/v1/services/{name}?passing")
        if is_tidy:
            request(tenant, "DELETE", path)
        else:
            request(tenant, "PUT", f"{path}?ttl=2s", record)

    def _use_agent(self, token: str, name: str) -> None:
        api, service = ConsulApi(self._agent_port, token), f"consul-{name}"
        definition = {"Name": service, "Address": "10.0.0.1", "Port": 80, "Check": {"TTL": "5m"}}
        for path, body in (
            ("agent/service/register", definition),
            (f"agent/check/pass/service:{service}", b""),
            (f"kv/consul/{name}", b"value"),
        ):
            wait_for(path, lambda: api.put(path, body).status == 200, READY_SECONDS, interval=0.1)  # noqa: B023 - called immediately
        for path in (f"health/service/{service}", f"kv/consul/{name}"):
            index = api.get(path).consul_index
            assert api.get(f"{path}?index={index}&wait=10ms").json()
        assert api.put(f"agent/service/deregister/{service}").status == 200
        request(self._member, "DELETE", f"/v1/kv/consul/{name}")

    def _edit_document(self, tenant: Target, name: str) -> None:
        path = f"/v1/config?prefix=documents/{name}/"
        request(
            tenant, "PUT", f"{path}&format=yaml", f"db: {{host: {name}, port: 1}}\nlist: [1, 2]"
        )
        request(tenant, "PATCH", path, {"db": {"port": 2}})
        assert request(tenant, "GET", f"{path}&format=json").json()["db"]["port"] == 2
        request(tenant, "DELETE", f"/v1/kv/documents/{name}/?prefix")

    def _roll_out(self, tenant: Target, name: str) -> None:
        """Change a key with a rollout that the leader drives, as its only instance."""
        query, key = f"prefix={PREFIX}&session={name}", f"{PREFIX}key"

        def report() -> bool:
            view = request(tenant, "GET", f"/v1/config?{query}&instance={name}&format=json").headers
            result = {
                "revision": int(view["X-Kvstore-Revision"]),
                "rollout": view.get("X-Kvstore-Rollout", ""),
            }
            request(tenant, "PUT", f"/v1/instances/{name}?{query}&ttl={HELD_SECONDS}s", result)
            return request(tenant, "GET", f"/v1/kv/{key}").body == name.encode()

        report()
        rollout = {
            "changes": [{"key": key, "value": name}],
            "steps": ["100%"],
            "bake_ms": 1,
            "no_health": True,
        }
        request(tenant, "POST", f"/v1/rollouts/{PREFIX}", rollout)
        wait_for("the rollout is committed", report, READY_SECONDS, interval=0.1)
        report()
        request(tenant, "DELETE", f"/v1/instances/{name}?{query}")

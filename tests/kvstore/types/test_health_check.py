"""Health check options, from each way to register to the gateway's parser."""

import json
from typing import Any

import pytest

from kvstore.testing import MemoryServer
from kvstore.types.health_check import CheckOptions
from kvstore.types.service_instance import parse_instance
from tests.e2e.cluster import free_ports
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

(PORT,) = free_ports(1)
ADDRESS = "127.0.0.1:1"
OPTIONS: dict[str, Any] = {
    "health": "/up",
    "health_host": "www.example.com",
    "health_port": PORT,
    "health_interval": "1m",
    "health_timeout": 0.5,
}
STORED = {
    "address": ADDRESS,
    "metadata": {
        "health_host": "www.example.com",
        "health_port": str(PORT),
        "health_interval": "60s",
        "health_timeout": "0.5s",
        "health_check": "/up",
    },
}
INVALID: list[tuple[dict[str, Any], str]] = [
    ({"health_port": 1}, "health_port requires health"),
    ({"health": "tcp", "health_host": "a"}, "no effect on a tcp check"),
    ({"health": "/", "health_host": "a\r\nX: y"}, "health_host must be"),
    ({"health": "/", "health_port": 0}, "health_port must be"),
    ({"health": "/", "health_port": 65536}, "health_port must be"),
    ({"health": "/", "health_interval": "499ms"}, "from 0.5s to 3600s"),
    ({"health": "/", "health_interval": 3601}, "from 0.5s to 3600s"),
    ({"health": "/", "health_timeout": 0}, "from 0.01s to 60s"),
    ({"health": "/", "metadata": {"health_timeout": "61s"}}, "from 0.01s to 60s"),
]


@pytest.mark.parametrize(
    "value", [STORED, {"address": ADDRESS} | OPTIONS, {"Addr": ADDRESS, "Metadata": OPTIONS}]
)
def test_gateway_reads_the_options_in_each_format(value: dict[str, Any]) -> None:
    instance = parse_instance("web", "1", json.dumps(value))
    assert (instance.health, instance.check) == (
        "/up",
        CheckOptions("www.example.com", PORT, 60, 0.5),
    )


def test_client_hides_a_check_from_gateways_that_would_run_it_differently() -> None:
    with MemoryServer() as server, server.connect() as db:
        with db.register("web", ADDRESS, **OPTIONS) as registration:
            assert json.loads(registration.value) == STORED
            (instance,) = db.instances("web")
            assert {name: getattr(instance, name) for name in OPTIONS} == OPTIONS | {
                "health_interval": 60
            }
            assert instance.metadata == {}
        assert json.loads(db.register("web", ADDRESS, health="/up", health_interval=1).value) == {
            "address": ADDRESS,
            "health": "/up",
            "metadata": {"health_interval": "1s"},
        }
        for details, message in [*INVALID, ({"health": "up", "health_port": 1}, "must be a path")]:
            with pytest.raises(ValueError, match=message):
                db.register("web", ADDRESS, **details)


@scenario(size=1)
async def test_rest_stores_the_same_form(cluster: Cluster) -> None:
    client, path = RestClient(cluster[0]), "/v1/services/web/1"
    await client("PUT", f"{path}?ttl=6s", json.dumps({"address": ADDRESS} | OPTIONS).encode())
    assert (await client("GET", "/v1/kv/services/web/1?raw")).json == STORED
    names = {"service": "web", "instance": "1", "address": ADDRESS}
    assert (await client("GET", path)).json == names | OPTIONS | {
        "health_interval": 60,
        "status": "unchecked",
    }
    for details, message in INVALID:
        body = json.dumps({"address": ADDRESS} | details).encode()
        response = await client("PUT", f"{path}?ttl=6s", body)
        assert (response.status, message in str(response.json)) == (400, True)

"""``GET /v1/cluster/health``: its format and access control."""

from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.api.response_schemas import fits
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario()
async def test_one_member_reports_the_health_of_all(cluster: Cluster) -> None:
    down, asked = await cluster.followers()
    down.crash()
    await cluster.wait(lambda: not asked.node.network.is_up(down.known_id))
    response = await RestClient(asked)("GET", "/v1/cluster/health")
    assert response.status == 200
    assert response.headers["Content-Type"] == "application/json"
    assert fits(response.json, "ClusterHealth")
    result = {member["name"]: member["reachable"] for member in response.json["members"]}
    assert result[down.config.name] is False
    assert sum(result.values()) == 2
    problem = response.json["problems"][-1]
    assert (problem["id"], problem["severity"]) == ("member-down", "warning")
    assert problem["member"] == down.config.name
    assert problem["title"]
    assert problem["remedy"]
    assert problem["command"]
    assert (await RestClient(asked)("GET", "/v1/cluster/health?x")).status == 400
    await down.start()


@scenario()
async def test_timeout_without_a_majority_names_that_cause(cluster: Cluster) -> None:
    host = cluster[0]
    for other in cluster.hosts[1:]:
        other.crash()
    await cluster.wait(lambda: host.node.driver.is_leaderless)
    for caller in (CallContext(), CallContext(timeout_seconds=0.5)):
        response = await RestClient(host, caller)("GET", "/v1/kv/a")
        assert response.json["detail"].startswith("this member has no leader: a majority")
    await cluster.start()


@scenario(bcrypt_cost=4)
async def test_open_to_any_user_and_to_anyone_without_a_leader(cluster: Cluster) -> None:
    host = cluster[0]
    await add_user(host, "ann")
    await enable(host)
    ann = await log_in(host, "ann")
    path = "/v1/cluster/health"
    assert (await RestClient(host, ann)("GET", path)).status == 200
    assert (await RestClient(host)("GET", path)).status == 401
    assert (await RestClient(host, CallContext("wrong"))("GET", path)).status == 401
    for other in cluster.hosts[1:]:
        other.crash()
    await cluster.wait(lambda: host.node.driver.is_leaderless)
    response = await RestClient(host)("GET", path)
    assert response.status == 200
    assert response.json["problems"][0]["id"] == "quorum-lost"
    await cluster.start()

"""The parameter ``env_separator`` of ``/v1/config``, at a member and in the agent's copies."""

from unittest.mock import Mock

import pytest
from aiohttp.test_utils import make_mocked_request

from kvstore.agent.config_url.read import Read, refresh_request
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

URL = "/v1/config?prefix=shop/&format="


@scenario(size=1)
async def test_each_separator_has_its_own_document(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/db/max-size", b"8")
    client = RestClient(host)
    for query, body in [
        ("env", b"DB_MAX_SIZE='8'\n"),
        ("env&env_separator=__", b"DB__MAX_SIZE='8'\n"),
        ("dotenv&env_separator=__", b"DB__MAX_SIZE='8'\n"),
        ("env&env_separator=_", b"DB_MAX_SIZE='8'\n"),
    ]:
        assert (await client("GET", URL + query)).body == body
    for query in ("json&env_separator=__", "env&env_separator=-", "env__"):
        assert (await client("GET", URL + query)).status == 400
    readers = (await client("GET", "/v1/readers/shop/")).json["readers"]
    assert {each["format"] for each in readers} == {"env", "dotenv"}


@pytest.mark.parametrize("query", ["env", "env&env_separator=__"])
def test_agent_keeps_and_refreshes_a_copy_with_its_separator(query: str) -> None:
    request = make_mocked_request("GET", URL + query, {"Authorization": "Bearer token"})
    read = Read(request, Mock())
    assert read.is_kept
    source = Mock(subject=read.subject, optional=(), etag="")
    assert refresh_request(source, is_idle=False).target.endswith(f"&format={query}")

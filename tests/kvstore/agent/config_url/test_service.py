"""The agent resolves a service's name, and its copy keeps the layers for an outage."""

import json
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, closing
from pathlib import Path
from unittest import mock

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

import kvstore
from kvstore.agent.config_url import endpoints, keeper
from kvstore.agent.config_url.copies import Copies
from kvstore.agent.config_url.members import Members, UnavailableError
from kvstore.agent.default_token import DefaultToken
from kvstore.client import Client
from tests.rules.changes.conftest import site
from tests.rules.changes.site import Site
from tests.rules.conftest import root, run

__all__ = ["root", "run", "site"]

KEY = "service-definitions/shop"
URL = "/v1/config?service=shop&format=json"


class Agent:
    """The agent's endpoints on the machine web1, in front of a member."""

    def __init__(self, member: Site, directory: Path) -> None:
        self._url, self._directory = member.url, directory
        self.token = member.cli("token create shop --service shop --read hosts/").split()[0]
        self.start()

    def start(self) -> None:
        self.members, default = Members([self._url], None), DefaultToken()
        self.keeper = keeper.CopyKeeper(self.members, Copies(self._directory), default)
        self._endpoints = endpoints.ConfigEndpoints(self.members, self.keeper, default, "web1")

    def outage(self) -> AbstractContextManager[object]:
        return mock.patch.object(self.members, "send", side_effect=UnavailableError("down"))

    async def get(self, target: str = URL) -> tuple[int, dict[str, str], bool]:
        """Return the status, the body, and whether it is a copy."""
        request = make_mocked_request("GET", target, {"Authorization": f"Bearer {self.token}"})
        response = await self._endpoints.handle(request)
        assert isinstance(response, web.Response)
        assert isinstance(response.body, bytes)
        return response.status, json.loads(response.body), "X-Kvstore-Stale" in response.headers


@pytest.fixture
async def agent(site, tmp_path, monkeypatch) -> AsyncIterator[Agent]:
    monkeypatch.setattr(endpoints, "FALLBACK_SECONDS", 3600)
    monkeypatch.setattr(keeper, "REJECTION_SECONDS", 3600)
    monkeypatch.setattr(Copies, "was_just_saved", lambda *_: False)
    site.db.put("config/shop/color", "red")
    site.db.put("hosts/web1/color", "blue")
    site.cli("service add shop --prefix config/shop/ --prefix hosts/{host}/")
    agent = Agent(site, tmp_path / "copies")
    yield agent
    await agent.keeper.close()


async def test_members_get_explicit_layers_which_the_previous_release_understands(agent):
    with mock.patch.object(agent.members, "send", wraps=agent.members.send) as send:
        assert await agent.get() == (200, {"color": "blue"}, False)
    assert not any("service=" in call.args[0].target for call in send.mock_calls)
    assert await agent.get(f"{URL}&host=web2") == (200, {"color": "red"}, False)
    assert await agent.get(f"{URL}&host=") == (200, {"color": "red"}, False)


async def test_copy_is_refreshed_and_outlasts_a_restart(site, agent):
    await agent.get()
    site.db.put("hosts/web1/color", "green")
    await agent.keeper.refresh()
    await agent.keeper.close()
    agent.start()
    with agent.outage():
        assert await agent.get() == (200, {"color": "green"}, True)
        assert (await agent.get(f"{URL}&host=web2"))[0] == 503


async def test_copy_keeps_its_layers_until_newer_ones_work(site, agent):
    await agent.get()
    site.db.put(KEY, '{"layers": ["other/"]}')
    await agent.keeper.refresh()
    assert await agent.get() == (200, {"color": "blue"}, True)
    site.db.put("other/color", "pink")
    assert await agent.get() == (200, {"color": "pink"}, False)
    site.db.delete(KEY)
    assert await agent.get() == (200, {"color": "pink"}, True)


async def test_poll_on_a_revision_gets_a_new_definition(site, agent):
    revision = site.db.put("other/color", "pink")
    site.db.put(KEY, '{"layers": ["other/"]}')
    assert (await agent.get(f"{URL}&wait=60s&revision={revision}"))[1] == {"color": "pink"}


@pytest.mark.parametrize("revoked", [(KEY.encode(), b""), (b"config/shop/", b"config/shop0")])
async def test_revocation_deletes_the_copy(site, agent, revoked):
    site.client.user_add("root", "pw")
    site.client.user_grant_role("root", "root")
    site.client.auth_enable()
    assert (await agent.get())[0] == 200
    with closing(kvstore.connect(site.url, user="root", password="pw")) as db:
        Client.of(db.transport).role_revoke_permission("shop", *revoked)
    assert (await agent.get())[0] == 403
    with agent.outage():
        assert (await agent.get())[0] == 503


@pytest.mark.parametrize(
    ("query", "status", "message"),
    [
        ("service=blog", 409, "kvstore service add blog"),
        ("service=a/b", 400, "invalid service name"),
        ("service=shop&host=a/b", 400, "invalid host name"),
        ("service=shop&prefix=a/", 400, "cannot be combined"),
    ],
)
async def test_errors_are_those_of_a_member(agent, query, status, message):
    result = await agent.get(f"/v1/config?{query}&format=json")
    assert result[0] == status
    assert message in result[1]["message"]

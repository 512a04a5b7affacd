"""A service that has started once starts again, whatever happens, until its token is revoked."""

import asyncio
import json
import tempfile
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast
from unittest import mock

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.agent.config_url import endpoints, keeper
from kvstore.agent.config_url.copies import Copies, Subject
from kvstore.agent.config_url.document import EMPTY_PREFIX, Document
from kvstore.agent.config_url.members import Members
from kvstore.agent.config_url.position import RESTORE_BUMP
from kvstore.agent.default_token import DefaultToken
from tests.kvstore.agent.config_url.cluster_model import INVALID, LAYERS, ClusterModel, Data, Health

URL = "/v1/config?prefix=base/&prefix=prod/&format=json"
TOKENS = ("early", "late")
"""The second one is created after the first backup."""


@pytest.fixture(autouse=True, scope="module")
def without_timers() -> Iterator[None]:
    with (
        mock.patch.object(endpoints, "FALLBACK_SECONDS", 3600),
        mock.patch.multiple(keeper, REFRESH_SECONDS=3600, REJECTION_SECONDS=3600),
        mock.patch.object(Copies, "was_just_saved", return_value=False),
    ):
        yield


@dataclass
class Service:
    """The expected state of one token.

    Attributes:
        last_good: The last document that the agent got with it, unless it has seen a revocation.
        is_known: Whether the running agent has it.
        has_lost_data: Whether the cluster has lost data since it returned ``last_good``.
        is_undecided: Whether the agent has seen a rejection that may or may not be a revocation.
    """

    last_good: bytes | None = None
    is_known: bool = False
    has_lost_data: bool = False
    is_undecided: bool = False


class World:
    """A real agent between modeled members and services. Each step is a method."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._cluster = ClusterModel()
        self._cluster.data = Data(3, 2, dict.fromkeys(LAYERS, "first"), {"early": "valid"})
        self._backup = deepcopy(self._cluster.data)
        # As on a member, creating a token does not raise the auth revision.
        self._cluster.data.tokens["late"] = "valid"
        self._services = {token: Service() for token in TOKENS}
        self._bump = 0
        self._has_diverged = False
        """Whether tokens have changed since the cluster last lost data."""
        self._start_agent()

    def _start_agent(self) -> None:
        members, default = cast("Members", self._cluster), DefaultToken()
        self.keeper = keeper.CopyKeeper(members, Copies(self._directory), default)
        self._endpoints = endpoints.ConfigEndpoints(members, self.keeper, default)

    async def restart_agent(self) -> None:
        await self.keeper.close()
        self._start_agent()
        for service in self._services.values():
            service.is_known = False

    async def write(self, layer: str, value: str | None) -> None:
        data = self._cluster.data
        data.revision += 1
        data.layers.pop(layer, None)
        if value is not None:
            data.layers[layer] = value

    async def set_health(self, health: Health) -> None:
        self._cluster.health = health

    async def end_access(self, token: str, how: Any) -> None:
        data = self._cluster.data
        if data.tokens.get(token) == "valid":
            data.tokens[token] = how
            data.auth_revision += 1
            self._has_diverged = True

    async def back_up(self) -> None:
        self._backup = deepcopy(self._cluster.data)

    async def restore(self) -> None:
        has_lost_data = self._backup != self._cluster.data
        self._bump += RESTORE_BUMP
        self._replace_data(deepcopy(self._backup), has_lost_data=has_lost_data)
        self._cluster.data.revision = self._backup.revision % RESTORE_BUMP + self._bump
        self._cluster.cluster_id += 1

    async def wipe(self, id_change: int) -> None:
        self._replace_data(Data(), has_lost_data=True)
        self._cluster.cluster_id += id_change

    def _replace_data(self, data: Data, *, has_lost_data: bool) -> None:
        self._cluster.data = data
        self._has_diverged = any(access != "valid" for access in data.tokens.values())
        for service in self._services.values():
            service.has_lost_data |= has_lost_data

    async def refresh(self) -> None:
        await self.keeper.refresh()
        for token, service in self._services.items():
            if service.is_known and service.last_good is not None:
                self._expect_read(token)

    async def start_service(self, token: str) -> None:
        request = make_mocked_request("GET", URL, {"Authorization": f"Bearer {token}"})
        response = await self._endpoints.handle(request)
        assert isinstance(response, web.Response)
        service, current = self._services[token], self._expect_read(token)
        if service.is_undecided and response.status != 200:
            service.last_good = None
        service.is_undecided, service.is_known = False, True
        if service.last_good is None:
            assert response.status in (401, 403, 409, 503)
        else:
            assert (response.status, response.body) == (200, service.last_good)
            assert ("X-Kvstore-Stale" in response.headers) == (current is None)

    def _expect_read(self, token: str) -> bytes | None:
        """Update a service's expected state, and return the document that members give it."""
        service, data = self._services[token], self._cluster.data
        access = data.tokens.get(token)
        if self._cluster.health != "up":
            return None
        if access == "valid":
            if (document := data.document()) is not None:
                service.last_good, service.has_lost_data = document, False
            return document
        if not service.has_lost_data:
            service.last_good = None
        elif self._has_diverged:
            # Auth revisions cannot order two histories that have both changed since a backup.
            service.is_undecided = True
        return None


def _step(name: str, *choices: Any) -> st.SearchStrategy[tuple[Any, ...]]:
    return st.tuples(st.just(name), *map(st.sampled_from, choices))


STEPS = st.one_of(
    _step("write", LAYERS, ["second", "third", INVALID, None]),
    _step("set_health", ["up", "down", "leaderless"]),
    _step("end_access", TOKENS, ["revoked", "denied"]),
    _step("wipe", [0, 1]),
    _step("start_service", TOKENS),
    *map(_step, ("back_up", "restore", "refresh", "restart_agent")),
)


@settings(max_examples=60, deadline=None)
@given(steps=st.lists(STEPS, min_size=5, max_size=20))
@example([("write", "base/", "second"), ("refresh",), ("write", "prod/", None)])
@example([("restore",)])
@example([("back_up",), ("restore",), ("end_access", "late", "revoked")])
@example([("end_access", "late", "denied"), ("refresh",), ("set_health", "down")])
def test_service_starts_again_until_its_token_is_revoked(steps: list[tuple[Any, ...]]) -> None:
    starts = [("start_service", token) for token in TOKENS]

    async def run(directory: Path) -> None:
        world = World(directory)
        try:
            for name, *arguments in (*starts, *steps, *starts, ("set_health", "down"), *starts):
                await getattr(world, name)(*arguments)
        finally:
            await world.keeper.close()

    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(Path(directory)))


@pytest.mark.parametrize("is_default", [False, True])
async def test_copy_is_idle_after_a_restart_until_its_url_is_read(
    tmp_path: Path, is_default: bool
) -> None:
    cluster = ClusterModel()
    cluster.data = Data(3, 2, dict.fromkeys(LAYERS, "first"), {"early": "valid", "late": "valid"})
    (file := tmp_path / "token").write_text("early")
    members, default = cast("Members", cluster), DefaultToken(file if is_default else None)

    async def start(*formats: str) -> keeper.CopyKeeper:
        agent = keeper.CopyKeeper(members, Copies(tmp_path / "copies"), default)
        for name in formats:
            headers = {"Authorization": "Bearer early"}
            request = make_mocked_request("GET", URL.replace("json", name), headers)
            await endpoints.ConfigEndpoints(members, agent, default).handle(request)
        return agent

    await (await start("json", "yaml")).close()
    agent = await start("json")
    file.write_text("late")
    del cluster.data.layers["prod/"]
    with mock.patch.object(cluster, "send", wraps=cluster.send) as send:
        await agent.refresh()
    requests = [call.args[0] for call in send.call_args_list]
    kinds = {it.target.rpartition("=")[2]: it.headers["X-Kvstore-Refresh"] for it in requests}
    status = agent.status()
    await agent.close()
    assert kinds == ({"json": "true", "yaml": "idle"} if is_default else {"json": "true"})
    assert status.unreadable == 1
    assert status.idle == 1
    assert sorted(is_refreshed for _, is_refreshed in status.ages) == [False, True]


@pytest.mark.parametrize("strict", [URL, f"{URL}&optional=base/"])
async def test_urls_with_other_optional_layers_keep_their_own_copies(
    tmp_path: Path, strict: str
) -> None:
    cluster = ClusterModel()
    cluster.data = Data(3, 2, dict.fromkeys(LAYERS, "first"), {"early": "valid"})
    members, default = cast("Members", cluster), DefaultToken()
    agent = keeper.CopyKeeper(members, Copies(tmp_path), default)

    async def read(url: str) -> Any:
        request = make_mocked_request("GET", url, {"Authorization": "Bearer early"})
        response = await endpoints.ConfigEndpoints(members, agent, default).handle(request)
        return cast("web.Response", response).body

    complete, optional = await read(strict), f"{URL}&optional=prod/"
    del cluster.data.layers["prod/"]
    await read(optional)
    cluster.data.layers["base/"] = "second"
    await agent.refresh()
    cluster.health = "down"
    bodies = await read(strict), await read(optional)
    await agent.close()
    assert bodies == (complete, b'{"base/": "second"}')


@pytest.mark.parametrize("is_refreshed", [False, True])
async def test_copy_that_was_saved_with_an_empty_layer_is_served(
    tmp_path: Path, is_refreshed: bool
) -> None:
    """0.13.0 saved such copies. Marking the layer keeps the ETag, so no refresh replaces them."""
    cluster = ClusterModel()
    cluster.data = Data(3, 2, dict.fromkeys(LAYERS, "first"), {"early": "valid"})
    body = json.dumps(cluster.data.layers).encode()
    saved = Document([("ETag", body.hex()), (EMPTY_PREFIX, "prod/")], body)
    Copies(tmp_path).save(Subject("early", LAYERS, "json"), saved, 0)
    members, default = cast("Members", cluster), DefaultToken()
    agent = keeper.CopyKeeper(members, Copies(tmp_path), default)

    async def read(**headers: str) -> web.Response:
        request = make_mocked_request("GET", URL, {"Authorization": "Bearer early", **headers})
        response = await endpoints.ConfigEndpoints(members, agent, default).handle(request)
        return cast("web.Response", response)

    if is_refreshed:
        assert (await read(**{"If-None-Match": body.hex()})).status == 304
        await agent.refresh()
    cluster.health = "down"
    response = await read()
    await agent.close()
    assert (response.status, response.body) == (200, body)


async def test_past_document_does_not_become_the_copy(tmp_path: Path) -> None:
    cluster = ClusterModel()
    members, default = cast("Members", cluster), DefaultToken()
    agent = keeper.CopyKeeper(members, Copies(tmp_path), default)

    async def read(url: str, value: str) -> Any:
        cluster.data = Data(3, 2, dict.fromkeys(LAYERS, value), {"early": "valid"})
        request = make_mocked_request("GET", url, {"Authorization": "Bearer early"})
        response = await endpoints.ConfigEndpoints(members, agent, default).handle(request)
        return cast("web.Response", response).body

    current = await read(URL, "current")
    assert await read(f"{URL}&revision=1", "past") != current
    cluster.health = "down"
    copy = await read(URL, "")
    await agent.close()
    assert copy == current

"""The example web service runs unmodified, with a fake FastAPI and an in-memory server."""

import asyncio
import runpy
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

import kvstore
from kvstore.client.settings import brief_read

pytest_plugins = ["kvstore.testing.fixtures"]

EXAMPLE = Path(__file__).parents[3] / "examples" / "settings_service.py"


class Application:
    """The parts of FastAPI that the example uses. FastAPI is not a test dependency."""

    def __init__(self, lifespan):
        self.lifespan = lifespan
        self.state = SimpleNamespace()
        self.routes = {}

    def get(self, path):
        return lambda function: self.routes.setdefault(path, function)


@pytest.fixture
def app(kvstore_server, monkeypatch, tmp_path):
    framework = ModuleType("fastapi")
    vars(framework)["FastAPI"] = Application
    monkeypatch.setitem(sys.modules, "fastapi", framework)
    monkeypatch.setattr(kvstore, "aconnect", kvstore_server.aconnect, raising=False)
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)
    monkeypatch.chdir(tmp_path)
    return runpy.run_path(str(EXAMPLE))["app"]


async def test_settings_change_while_the_service_runs(app, kvstore_server):
    async with kvstore_server.aconnect() as db:
        await db.put("config/shop/greeting", "Hello")
    async with app.lifespan(app), kvstore_server.aconnect() as db:
        assert await app.routes["/"]() == {"greeting": "Hello"}
        revision = await db.put("config/shop/greeting", "Good morning")
        # The service receives the change shortly afterward.
        while (await app.routes["/health"]())["revision"] < revision:  # noqa: ASYNC110  # no event
            await asyncio.sleep(0)
        assert await app.routes["/"]() == {"greeting": "Good morning"}


async def test_service_restarts_although_a_value_is_invalid(app, kvstore_server):
    async with kvstore_server.aconnect() as db:
        await db.put("config/shop/greeting", "Good morning")
        async with app.lifespan(app):
            pass
        await db.put("config/shop/greeting", "")
    async with app.lifespan(app):
        assert await app.routes["/"]() == {"greeting": "Good morning"}
        assert "/greeting: " in (await app.routes["/health"]())["problem"]

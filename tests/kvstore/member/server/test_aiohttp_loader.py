"""aiohttp loads beside the event loop."""

import asyncio
import threading

import pytest
from aiohttp import web

from kvstore.member.server.aiohttp_loader import AiohttpLoader
from kvstore.shared.runtime import slow_imports


@pytest.fixture
def loader(monkeypatch: pytest.MonkeyPatch) -> AiohttpLoader:
    monkeypatch.setattr(slow_imports, "_loaded", set())
    loader = AiohttpLoader()
    loader.new_application = web.Application
    return loader


async def test_loop_runs_during_the_import(
    loader: AiohttpLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, has_turned = asyncio.get_running_loop(), threading.Event()

    def slow_import(_: str) -> None:
        loop.call_soon_threadsafe(has_turned.set)
        assert has_turned.wait(30)

    monkeypatch.setattr(slow_imports, "import_module", slow_import)
    assert loader.load() is loader.load()
    await loader.load()
    assert loader.server is not None
    await loader.close()


async def test_failed_import_is_repeated(
    loader: AiohttpLoader, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def failing_import(_: str) -> None:
        raise MemoryError

    with monkeypatch.context() as patch:
        patch.setattr(slow_imports, "import_module", failing_import)
        await loader.load()
    assert "cannot load the console" in caplog.text
    await loader.load()
    assert loader.server is not None
    await loader.close()

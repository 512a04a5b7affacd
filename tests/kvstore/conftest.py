"""Fixtures shared by the kvstore unit tests."""

import asyncio

import pytest


@pytest.fixture
def settle():
    """Return a coroutine function that lets pending event loop callbacks run."""

    async def settled(turns=60):
        for _ in range(turns):
            await asyncio.sleep(0)

    return settled


@pytest.fixture(autouse=True)
def offline_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep registrations from checking the made-up addresses that tests give them."""

    async def refuse(_: object) -> None:
        raise ConnectionRefusedError

    for name in ("send_async", "send_blocking"):
        monkeypatch.setattr(f"kvstore.client.discovery.registry.{name}", refuse)

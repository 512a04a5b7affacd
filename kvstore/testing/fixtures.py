"""Pytest fixtures. Add ``pytest_plugins = ["kvstore.testing.fixtures"]`` to conftest.py."""

from collections.abc import Iterator

import pytest

from kvstore.testing.server import MemoryServer

__all__ = ["kvstore_server"]


@pytest.fixture
def kvstore_server() -> Iterator[MemoryServer]:
    """Provide an empty ``MemoryServer`` for one test."""
    with MemoryServer() as server:
        yield server

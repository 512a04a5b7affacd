"""Server fixtures for the conformance tests."""

from collections.abc import Iterator

import pytest

from tests.conformance.servers import Server


@pytest.fixture(scope="session")
def our_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Yield a kvstore node shared by the tests of known differences."""
    server = Server(tmp_path_factory.mktemp("rows"), etcd=False)
    try:
        server.begin()
        yield server
    finally:
        server.close()


@pytest.fixture
def ours(our_server: Server) -> Server:
    """Provide the shared node with no keys or users."""
    our_server.empty()
    return our_server

"""The guard that keeps tests of commands away from a developer's own cluster."""

import socket

import pytest

from kvstore.cli.common import global_options


def test_command_cannot_reach_the_default_endpoint(run, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as server:
        endpoint = f"127.0.0.1:{server.getsockname()[1]}"
        monkeypatch.setattr(global_options, "DEFAULT_ENDPOINT", endpoint)
        with pytest.raises(pytest.fail.Exception, match="use the fixture db or fake"):
            run("--endpoints", endpoint, "get", "a")
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()

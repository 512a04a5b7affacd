"""The fixtures for tests that run the agent against a real member."""

from tests.e2e.conftest import authority, new_cluster_of_module

__all__ = ["authority", "new_cluster_of_module"]

"""The fixture for tests that fetch keys over TLS."""

from tests.e2e.conftest import authority

__all__ = ["authority"]

"""The fixtures that run commands."""

from tests.kvstore.cli.conftest import fake, root, run

__all__ = ["fake", "root", "run"]

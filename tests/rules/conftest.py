"""The fixtures that run commands against an in-memory server."""

from tests.kvstore.cli.conftest import db, root, run

__all__ = ["db", "root", "run"]

"""One version's results for all requests, documents and commands."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from tests.compatibility.differential import commands, documents, rest
from tests.e2e.cluster import Cluster


def record(source: Path, directory: Path) -> dict[str, Any]:
    """Return the results by request or command line."""
    with _member(source, directory / "rest") as (_, session):
        results = rest.record(session)
    with _member(source, directory / "commands") as (url, session):
        return results | documents.record(session) | commands.record(source, url, directory)


@contextmanager
def _member(source: Path, directory: Path) -> Iterator[tuple[str, rest.Session]]:
    version = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]
    cluster = Cluster(directory, size=1, flags=["--bcrypt-cost=4"], trace=lambda _: version)
    with closing(cluster):
        cluster.start()
        session = rest.Session(cluster.urls[0])
        rest.populate(session)
        yield cluster.urls[0], session

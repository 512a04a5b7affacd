"""The errors that end a watch."""

from kvstore.errors import Code, KvError


class WatchCanceledError(KvError):
    """The server canceled the watch. ``compact_revision`` is set if a compaction was the cause."""

    def __init__(self, code: Code, message: str, compact_revision: int) -> None:
        super().__init__(code, message)
        self.compact_revision = compact_revision


class ClusterChangedError(WatchCanceledError):
    """The cluster was replaced or restored from a backup, so earlier revisions do not apply."""

    def __init__(self, evidence: str) -> None:
        message = (
            f"the cluster was replaced or restored from a backup ({evidence}); "
            "read the keys again and watch from their revision"
        )
        super().__init__(Code.FAILED_PRECONDITION, message, 0)

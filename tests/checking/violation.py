"""The error that checkers raise, and the table of checkers."""


class ViolationError(AssertionError):
    """A guarantee was violated.

    Args:
        checker: The name of the checker, from ``CHECKERS``.
        message: A short description with the evidence.
    """

    def __init__(self, checker: str, message: str) -> None:
        assert checker in CHECKERS, f"{checker} is not a checker"
        super().__init__(f"{checker}: {message}")
        self.checker = checker


CHECKERS = {
    "election safety": "at most one leader per term (Raft §5.2)",
    "log matching": "logs that share an index and term are identical up to that entry (Raft §5.3)",
    "leader completeness": "a leader has every committed entry (Raft §5.4)",
    "state machine safety": "no two members apply different entries at one index (Raft §5.4.3)",
    "monotonic state": "a member's durable term, vote and commit index never regress",
    "one vote a term": "a member votes once per term, even across restarts (Raft §5.2)",
    "durability": "a write is acknowledged only when durable on a quorum, and is then never lost",
    "at most once": "one client call writes at most once, however its library retries",
    "linearizability": "one order of the calls explains every response",
    "watch": "events arrive in order, once, in whole revisions and without gaps, also after a"
    " resume; no header passes an unsent event",
    "lease": "a lease and its keys last as long as promised, and not much longer",
    "mutual exclusion": "a lock has one holder at a time, ordered by fencing token",
    "auth": "a revoked permission allows no further reads or writes",
    "delegation": "an admin changes a policy or a token only while it may, and never root's",
    "policy": "every write satisfies the policy in effect when it is applied",
    "serial order": "concurrent changes have the outcomes of some order, one at a time",
    "rollout": "a rollout is approved by another user, bakes in full, and has a permitted author",
    "containment": "a harmful change stays within each service's first step, and is not committed",
    "progress": "a harmless change is committed, despite background errors and others' failures",
    "max down": "restarts take no more of a service down than --max-down allows",
    "convergence": "after a rollout, every live instance soon runs the stored values",
    "outcome": "commands, records and listings report how a rollout really ended",
    "history": "a key's history has exactly the uncompacted and the retained versions",
    "author": "from state format 8, each authenticated write keeps the name of its user",
    "time": "one wrong clock among three or more voters dates no command in the future; "
    "no retained version expires early by the true time",
    "replica": "a replica never votes or raises an alarm, and its reads have bounded staleness",
    "priority": "leadership reaches the highest priority, without flapping or undoing a move "
    "or a stop",
    "handover": "a planned leader change fails no call, and reports its success",
    "fairness": "a light client does not wait for another's burst, which stays in order",
    "equality": "members that applied the same entries have the same state",
    "recovery": "corruption is reported, and repaired or rejected, but never served",
    "liveness": "the cluster serves again after the faults end",
    "no surprise": "no member exits or raises without an injected cause",
}
"""The property that each checker verifies. A planted bug names the checker that must find it."""

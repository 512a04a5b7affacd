"""Waits until the instances under a prefix have applied a change."""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Final, NamedTuple

import kvstore.types as t
from kvstore.changes.rollouts import changes, describe
from kvstore.client import Store
from kvstore.client.lowlevel import run
from kvstore.errors import KvstoreError
from kvstore.rollouts.api import RolloutApi
from kvstore.tools.common.retry import with_retries
from kvstore.util.quoting import escape_bytes, escape_text, some_of

WAIT_SECONDS: Final = 60.0
POLL_SECONDS: Final = 0.1
RETURN_SECONDS: Final = 5.0
"""How long an instance that disappeared has to report again under its name."""


type _Seen = dict[tuple[str, str, tuple[bytes, ...]], tuple[t.InstanceReport, float]]
"""Each instance's last report and when it was listed, by its identity."""


class _Progress(NamedTuple):
    """How far the affected instances are, and the rollouts that may hold them back."""

    seen: _Seen
    instances: list[t.InstanceReport]
    lagging: list[t.InstanceReport]
    gone: list[t.InstanceReport]
    may_return: bool
    rollouts: list[t.Rollout]


class NotConfirmedError(KvstoreError):
    """Some instances rejected a change or have not applied it or disappeared, or there are none.

    Attributes:
        rejected: The reason of each instance that rejected it.
        lagging: The instances that have not reported on it, including those that disappeared.
    """

    def __init__(
        self, message: str, rejected: Mapping[str, str] | None = None, lagging: Sequence[str] = ()
    ) -> None:
        super().__init__(message)
        self.rejected = dict(rejected or {})
        self.lagging = list(lagging)


def no_instances(prefix: bytes, reporting: int = 0) -> NotConfirmedError:
    """Create the error for a change that no instance can confirm."""
    where = f"'{escape_bytes(prefix)}'"
    if reporting:
        return NotConfirmedError(
            f"no instance under {where} uses the changed keys ({reporting} report), so none can "
            "confirm the change; use a plain 'kvstore apply'"
        )
    return NotConfirmedError(
        f"no instance reports under {where}; start one with 'kvstore run', 'kvstore render' or "
        "db.settings(..., instance=NAME), or use a plain 'kvstore apply'"
    )


def require_instances(store: Store, prefix: bytes) -> list[t.InstanceReport]:
    """Return the instances that report under a prefix.

    Raises:
        NotConfirmedError: None does.
        KvError: The cluster does not support reports.
    """
    instances = run(RolloutApi(store.transport).status(prefix)).instances
    if not instances:
        raise no_instances(prefix)
    return instances


def wait_for_instances(
    store: Store,
    prefix: bytes,
    keys: Sequence[bytes],
    revision: int,
    *,
    seconds: float = WAIT_SECONDS,
    expected: Sequence[t.InstanceReport] = (),
) -> list[str]:
    """Wait until every live instance that reads a changed key has applied the change.

    Args:
        store: The store.
        prefix: A prefix of all the keys.
        keys: The changed keys. If empty, wait for the latest write to each key under the prefix.
        revision: The revision of the change's last transaction.
        seconds: How long to wait for instances that lag, not counting the wait for their turns.
        expected: The instances that were live before the change. It may have killed them since.

    Returns:
        The display names of the instances.

    Raises:
        NotConfirmedError: An instance rejected the change, lags or disappeared, or there is none.
    """
    transport = store.transport
    api, deadline = RolloutApi(transport), transport.clock() + seconds
    written = dict.fromkeys(keys, revision)
    if not keys:
        written = {item.key_bytes: item.revision for item in store.items(prefix)}

    @cache
    def needed(prefixes: tuple[bytes, ...]) -> int:
        """Return the revision that an instance must report, or 0 if it is not affected."""
        revisions = (
            each
            for key, each in written.items()
            if key.startswith(prefixes) and not key.startswith(t.SYSTEM_PREFIX)
        )
        return max(revisions, default=0 if keys else 1)

    seen: _Seen = {_identity(each): (each, transport.clock()) for each in expected}
    while True:
        left = deadline - transport.clock()
        status = with_retries(lambda: run(api.status(prefix)), seconds=left)
        now = transport.clock()
        progress = _progress(seen, status, prefix, needed, now)
        seen = progress.seen
        if any(each.is_waiting for each in progress.lagging):
            deadline = now + seconds
        if not (progress.lagging or progress.may_return) or now >= deadline:
            break
        run(transport.pause(POLL_SECONDS))
    if not (progress.instances or progress.gone):
        raise no_instances(prefix, len(status.instances))
    _check_confirmed(progress, seconds)
    return [instance.display_name for instance in progress.instances]


def _progress(
    seen: _Seen,
    status: t.RolloutStatusResponse,
    prefix: bytes,
    needed: Callable[[tuple[bytes, ...]], int],
    now: float,
) -> _Progress:
    """Compare a listing with the revisions that instances need, and with earlier listings."""
    instances = [each for each in status.instances if needed(tuple(each.prefixes))]
    live, ids = {_identity(each): (each, now) for each in instances}, {e.id for e in instances}
    # An instance is named after one of its workers, which may be recycled.
    gone = {
        identity: (report, last_seen)
        for identity, (report, last_seen) in seen.items()
        if identity not in live and report.id not in ids and needed(tuple(report.prefixes))
    }
    uncommitted = [
        each
        for each in status.rollouts
        if each.state is not t.RolloutState.COMMITTED and changes(each, prefix)
    ]
    lagging = [
        each
        for each in instances
        if each.revision < needed(tuple(each.prefixes)) or any(each.has(r.id) for r in uncommitted)
    ]
    return _Progress(
        gone | live,
        instances,
        lagging,
        [report for report, _ in gone.values()],
        any(now < last_seen + RETURN_SECONDS for _, last_seen in gone.values()),
        [each for each in uncommitted if each.in_progress],
    )


def _identity(instance: t.InstanceReport) -> tuple[str, str, tuple[bytes, ...]]:
    """Return what identifies an instance across restarts."""
    return instance.user, instance.name, tuple(instance.prefixes)


def _check_confirmed(progress: _Progress, seconds: float) -> None:
    _, instances, lagging, gone, _, rollouts = progress
    behind = {instance.id for instance in lagging}
    rejected = [each for each in instances if each.error and each.id not in behind]
    problems = []
    if rejected:
        reasons = [escape_text(f"{each.display_name} ({each.error})") for each in rejected]
        problems.append(f"rejected by {some_of(reasons)}")
    if lagging:
        problems.append(f"not applied within {seconds:g}s by {_listed(lagging)}")
    if gone:
        problems.append(f"not confirmed by {_listed(gone)}, which disappeared during the wait")
    if problems:
        message = f"the change is stored, but was {', and '.join(problems)}"
        message = "; ".join([message, *map(describe, rollouts)])
        errors = {each.name: each.error for each in rejected}
        raise NotConfirmedError(message, errors, [each.name for each in lagging + gone])


def _listed(instances: Sequence[t.InstanceReport]) -> str:
    return some_of([escape_text(each.display_name) for each in instances])

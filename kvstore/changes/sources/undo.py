"""Plans the inverse of one revision."""

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import conflict, is_too_large, some_keys
from kvstore.changes.exemptions import BESIDE_ROLLOUTS, EARLIER_STATE
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.reads import version_of
from kvstore.changes.rollouts import PrefixActivity
from kvstore.documents.planning.changes import PlannedChange
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes


def restoring(key: bytes, current: t.KeyVersion | None, past: t.KeyVersion | None) -> PlannedChange:
    """Return the change that replaces a key's current version with a past one."""
    hint = None if past is None or past.deleted else past.hint
    return PlannedChange(key, current, _value(past), hint, "" if current is None else current.hint)


async def plan_undo(host: Host, revision: int) -> Draft:
    """Give each key that a revision changed its previous value, hint and lease.

    Raises:
        KvError: The revision is unavailable or too large, or its keys have changed since.
    """
    history = await changes_of(host, revision)
    keys = [change.key for change in history]
    activity = await PrefixActivity.read(host.send, common_prefix(keys))
    reads = t.BatchRequest(success=[t.RequestOp(request_range=t.RangeRequest(k)) for k in keys])
    try:
        stored = await host.send(calls.BATCH, reads, idempotent=True)
    except KvError as error:
        raise (too_large(revision) if is_too_large(error) else error) from None
    pairs = {
        pair.key: pair
        for each in stored.responses
        if each.response_range is not None
        for pair in each.response_range.kvs
    }
    if changed := [c.key for c in history if await _has_changed(host, c, pairs.get(c.key))]:
        raise _impossible(
            revision,
            f"{some_keys(changed)} changed since then, so nothing was written. "
            "Find the later revisions with 'kvstore history KEY', and revert them first",
        )
    leases = {c.key: c.previous.lease for c in history if c.previous and c.previous.lease}
    for lease, key in {lease: key for key, lease in leases.items()}.items():
        if (await host.send(calls.LEASE_TIME_TO_LIVE, t.LeaseTimeToLiveRequest(lease))).TTL < 0:
            raise _impossible(revision, f"{escape_bytes(key)} had a lease that has expired")
    changes = [restoring(c.key, _current(c, pairs.get(c.key)), c.previous) for c in history]
    assert stored.header is not None, "response has no header"
    policies = await Policies.for_keys(host.send, keys)
    plan = Plan.of_named(stored.header.revision, changes, [], policies, activity)
    guards = [change.condition() for change in changes]
    return Draft(
        plan,
        guards=guards,
        leases=leases,
        checks_whole=False,
        exemptions=EARLIER_STATE | BESIDE_ROLLOUTS,
        too_large=lambda _: too_large(revision),
    )


def too_large(revision: int) -> KvError:
    """Return the error for a revision whose inverse exceeds a transaction."""
    return _impossible(revision, "its changes do not fit in one transaction").advise(
        f". Restore their prefix with 'kvstore revert --prefix PREFIX --to {revision - 1}'"
    )


async def changes_of(host: Host, revision: int) -> list[t.KeyChange]:
    """Return the changes of a revision, or raise a ``KvError`` if it cannot be undone."""
    request = t.RevisionsRequest(revision=revision, changes=True, reveal=True, for_revert=True)
    try:
        response = await host.send(calls.REVISIONS, request)
    except KvError as error:
        if ErrorKind.COMPACTED.matches(error):
            advice = "; a policy with --keep-history keeps revisions revertible"
            raise _impossible(revision, "it is compacted").advise(advice) from None
        if ErrorKind.FUTURE_REVISION.matches(error):
            raise _impossible(revision, "it does not exist yet") from None
        raise
    if response.more:
        raise too_large(revision)
    changes = [change for change in response.changes if not change.key.startswith(t.SYSTEM_PREFIX)]
    if not changes:
        raise _impossible(revision, f"it changed no keys outside {t.SYSTEM_PREFIX.decode()}")
    return changes


async def _has_changed(host: Host, change: t.KeyChange, pair: t.KeyValue | None) -> bool:
    """Return whether a later revision replaced the value or the type that a change wrote."""
    written = change.written
    if _value(written) != (None if pair is None else pair.value):
        return True
    if pair is None or written is None or pair.mod_revision == written.revision or not written.hint:
        return False
    request = t.HistoryRequest(change.key, after=pair.mod_revision - 1, limit=1)
    versions = (await host.send(calls.HISTORY, request)).versions
    return any(each.type != written.type for each in versions)


def _current(change: t.KeyChange, pair: t.KeyValue | None) -> t.KeyVersion | None:
    if pair is None or change.written is None:
        return None
    is_rewritten = pair.mod_revision != change.written.revision
    return version_of(pair, change.written.hint) if is_rewritten else change.written


def _value(version: t.KeyVersion | None) -> bytes | None:
    return None if version is None or version.deleted else version.value


def _impossible(revision: int, reason: str) -> KvError:
    return conflict(ErrorKind.CANNOT_REVERT, f"cannot revert revision {revision}: {reason}")

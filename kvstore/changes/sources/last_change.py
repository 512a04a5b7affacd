"""Finds the revision that last changed a prefix, so that it can be undone."""

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.errors import conflict, contended, some_keys
from kvstore.changes.host import Host
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity, describe
from kvstore.changes.sources.undo import changes_of
from kvstore.documents.keys import completed_prefix
from kvstore.documents.planning.kept_secrets import is_own_secret
from kvstore.documents.type_markers import subject_of
from kvstore.errors import ErrorKind, KvError
from kvstore.shared.runtime.json_log import timestamp
from kvstore.types import calls
from kvstore.util.quoting import escape_bytes, escape_text, prefix_argument

_REVISION_DIGITS_MAX = 19
_PAGE_CHANGES = 64


async def find_last_change(host: Host, name: bytes) -> tuple[int, t.Notice]:
    """Return the last revision of a folder, or else of the key of that name, and its description.

    Keys that come and go with a lease, such as locks, do not count. Nor does a change that was
    made after the request arrived, such as somebody else's undo.

    Raises:
        KvError: There is none, or undoing it may not be what the caller means.
    """
    if not name:
        raise ErrorKind.INVALID_PREFIX.detailed("the prefix is empty; use one such as config/shop/")
    prefix = completed_prefix(name)
    last, is_key = await _latest(host, prefix, is_key=False), False
    if last is None and prefix != name:
        prefix, is_key = name, True
        last = await _latest(host, prefix, is_key=True)
    # The newest change is then the rollout, and not the last one that was stored.
    for rollout in (await PrefixActivity.read(host.send, prefix)).rollouts:
        raise conflict(ErrorKind.ROLLOUT_IN_PROGRESS, f"nothing was undone: {describe(rollout)}")
    if last is None:
        advice = ""
        if name.isdigit() and len(name) <= _REVISION_DIGITS_MAX:
            advice = f"; to undo a revision, use 'kvstore revert {int(name)}'"
        raise conflict(
            ErrorKind.SOURCE_NOT_FOUND, f"no change of {escape_bytes(name)} is known{advice}"
        )

    changes = await changes_of(host, last.revision)
    if all(map(_repeats_version, changes)):
        # After a retry, the caller means the write before. After a change without effect, none.
        raise conflict(
            ErrorKind.AMBIGUOUS_UNDO,
            f"nothing was undone: {_described(last)} only wrote the same value again. Find the "
            f"change before it with 'kvstore history {prefix_argument(prefix)}', and use "
            "'kvstore revert REVISION'",
        )
    keys = [
        subject_of(each.key)
        for each in changes
        if _is_covered(each.key, prefix, is_key=is_key) or not _only_records_type(each)
    ]
    # After a compaction, a later deletion may be unknown.
    state = t.PrefixStateRequest(prefix, last.revision, limit=1, for_revert=True)
    if not is_key and (warnings := (await host.send(calls.PREFIX_STATE, state)).warnings):
        raise _ambiguous(last, f"is only the last known change: {warnings[0]}")
    if others := [key for key in keys if not _is_covered(key, prefix, is_key=is_key)]:
        raise _ambiguous(last, f"also changed {some_keys(others)}")
    policies = await Policies.read(host.send, prefix)
    if secrets := [key for key in keys if is_own_secret(policies, prefix, key)]:
        raise _ambiguous(last, f"changed the secret {some_keys(secrets)}")
    return last.revision, t.Notice.info(t.NoticeKind.PLAN, f"undoing {_described(last)}")


async def _latest(host: Host, prefix: bytes, *, is_key: bool) -> t.KeyVersion | None:
    request = t.PrefixHistoryRequest(prefix, host.arrival_revision, limit=_PAGE_CHANGES)
    while host.has_time():
        page = await host.send(calls.PREFIX_HISTORY, request)
        for change in page.changes:
            if _is_covered(change.key, prefix, is_key=is_key) and not _follows_lease(change):
                return change.written
        if not page.next_key:
            return None
        request = replace(request, revision=page.next_revision, from_key=page.next_key, limit=0)
    raise contended()


def _is_covered(key: bytes, prefix: bytes, *, is_key: bool) -> bool:
    return key == prefix if is_key else key.startswith(prefix)


def _repeats_version(change: t.KeyChange) -> bool:
    old, new = change.previous, change.written
    if old is None or new is None or old.deleted or new.deleted:
        return False
    return (old.value, old.lease, old.hint) == (new.value, new.lease, new.hint)


def _only_records_type(change: t.KeyChange) -> bool:
    """Check whether a change is one that keeps an override's type when its base is removed."""
    old, new = change.previous, change.written
    if old is None or new is None or old.deleted or new.deleted:
        return False
    return (old.value, old.lease) == (new.value, new.lease) and bool(new.type) and not old.type


def _follows_lease(change: t.KeyChange) -> bool:
    """Check whether a change neither writes nor replaces a value without a lease."""
    assert change.written is not None, "a change has a new version"
    values = [each for each in (change.written, change.previous) if each and not each.deleted]
    return all(each.lease for each in values) if values else change.written.expired


def _described(version: t.KeyVersion) -> str:
    text = f"revision {version.revision}"
    if version.time:
        text += f" of {timestamp(version.time)}"
    if version.user:
        text += f" by {version.user}"
    return escape_text(f"{text} ({version.message})" if version.message else text)


def _ambiguous(last: t.KeyVersion, problem: str) -> KvError:
    return conflict(
        ErrorKind.AMBIGUOUS_UNDO,
        f"nothing was undone: {_described(last)} {problem}; to undo all of it, use "
        f"'kvstore revert {last.revision}'",
    )

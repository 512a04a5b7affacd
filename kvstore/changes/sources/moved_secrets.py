"""Gives a renamed folder's secret policies to its new name, so that no value is ever unmasked.

Policies and keys cannot share a transaction. The engine therefore sets the new policies first, and
then plans the rename again. A failure in between leaves only policies that have no keys yet. The
old policies stay, because they mask the history of the old names.
"""

from collections.abc import Collection, Iterator, Sequence

from kvstore import types as t
from kvstore.changes.errors import some_keys
from kvstore.changes.policies import Policies
from kvstore.changes.secrets_layer import masking_request
from kvstore.changes.send import Send
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls


async def plan_policies(
    send: Send, policies: Policies, source: bytes, target: bytes, bystanders: Collection[bytes]
) -> list[t.Policy]:
    """Return the target's new secret policies, except those that the caller may not set.

    A policy is also omitted if it would mask one of the ``bystanders``, which are not renamed.
    """
    shown = [key for key in bystanders if not policies.is_secret(key)]
    planned = []
    for prefix in _renamed_prefixes(policies, source, target):
        if any(key.startswith(prefix) for key in shown):
            continue
        try:
            preview = await send(
                calls.POLICY_CHANGE, masking_request(prefix, dry_run=True), idempotent=True
            )
        except KvError as error:
            if ErrorKind.PERMISSION_DENIED.matches(error):
                continue
            raise
        assert preview.policy is not None, "only a deletion has no resulting policy"
        planned.append(preview.policy)
    return planned


def policy_notice(prefixes: Sequence[bytes]) -> t.Notice:
    """Return the line of a plan that names its new policies."""
    return t.Notice.note(
        t.NoticeKind.PLAN,
        f"the secrets stay masked: a secret policy is first set on {some_keys(list(prefixes))}; "
        "the old names keep theirs, which masks their history",
    )


async def set_policies(send: Send, prefixes: Sequence[bytes]) -> None:
    """Make some prefixes secret. Their other rules stay as they are."""
    for prefix in prefixes:
        await send(calls.POLICY_CHANGE, masking_request(prefix, dry_run=False))


def _renamed_prefixes(policies: Policies, source: bytes, target: bytes) -> Iterator[bytes]:
    for policy in policies:
        if policy.secret and policy.prefix.startswith(source):
            prefix = target + policy.prefix.removeprefix(source)
            # The empty prefix would mask every future key of the store.
            if prefix and not policies.is_secret(prefix):
                yield prefix

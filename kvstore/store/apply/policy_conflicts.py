"""Rejects a policy change whose basis has changed since it was proposed.

A member derives the new policy, and the rules that keys lose, from the prefix's own policy and the
enclosing one. The command carries their digest in place of a policy revision, so that changes to
other prefixes never delay it.
"""

import hashlib
from typing import TYPE_CHECKING, Final

from kvstore.errors import ErrorKind
from kvstore.store.commands import EXEMPT, Command
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.types import Policy, PolicyDeleteRequest, PolicySetRequest

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState

FORMAT_WITH_POLICY_CONFLICTS: Final = 5
"""The state format of 0.3.0, from which the digest is checked."""


def basis_digest(policies: PolicyTable, prefix: bytes) -> int:
    """Return a digest of the policies that a change of a prefix depends on.

    It is less than ``EXEMPT``, and so differs from every policy revision.
    """
    digest = hashlib.sha256()
    for policy in (policies.match(prefix), policies.match(prefix[:-1])):
        if policy is not None:
            strings = policy.prefix, policy.schema.encode(), policy.format.encode()
            limits = policy.keep_versions, policy.keep_seconds, policy.quota_bytes
            numbers = (*map(len, strings), *limits, policy.require_message, policy.secret)
            digest.update(b"".join([*(b"%d," % number for number in numbers), *strings]))
            flags = policy.require_rollout, policy.require_approval, policy.check_formats
            if any(flags):
                digest.update(bytes(flags))
            if policy.min_bake_seconds:
                digest.update(b"%d" % policy.min_bake_seconds)
        digest.update(b";")
    return EXEMPT - 1 - int.from_bytes(digest.digest()[:7])


def check_basis(
    state: ReplicatedState, command: Command, request: PolicySetRequest | PolicyDeleteRequest
) -> Policy | None:
    """Check a command's digest, and return the policy that it replaces.

    A command without a digest is unconditional, and gets None.

    Raises:
        KvError: POLICY_CHANGED.
    """
    subject = request if isinstance(request, PolicyDeleteRequest) else request.policy
    if subject is None or command.policy_revision >= EXEMPT:
        return None
    if (
        state.state_format >= FORMAT_WITH_POLICY_CONFLICTS
        and command.policy_revision != basis_digest(state.policies, subject.prefix)
    ):
        # The plain error would be retried as a write, with the same body.
        raise ErrorKind.POLICY_CHANGED.detailed("another policy change came first")
    return state.policies.get(subject.prefix)

"""Messages for prefix policies, and the namespace that kvstore reserves for its own keys."""

import enum
from typing import Annotated, Final

from kvstore.types.base import FrozenRecord, Int64, Record, ResponseHeader, since
from kvstore.types.batch import KeyHint
from kvstore.types.kv import DeleteRangeRequest, PutRequest
from kvstore.types.prefixes import prefix_of_writes

MASK: Final = b"********"
"""Shown instead of a secret value."""

SYSTEM_PREFIX: Final = b"__kvstore/"
"""The namespace of instance reports and rollouts. No policy matches its keys."""

CANDIDATES_PREFIX: Final = SYSTEM_PREFIX + b"candidates/"
"""Followed by a key, this prefix holds the value that a rollout proposes for that key."""


def real_key(key: bytes) -> bytes:
    """Return the key that a rollout candidate stands for. Other keys are returned unchanged."""
    return key.removeprefix(CANDIDATES_PREFIX)


class Policy(FrozenRecord, frozen=True):
    """The rules for the keys under a prefix, which add to those of enclosing policies.

    Attributes:
        schema: A JSON Schema that describes the prefix as one object; empty for none.
        keep_versions: How many past versions of each key to keep after compaction.
        keep_seconds: How long to keep a version after it was replaced. If both limits are set,
            both apply. If neither is, compaction discards history as usual.
        require_message: Whether to reject writes without a message.
        secret: Whether to mask values in listings, search results and history.
        quota_bytes: The size limit for the prefix, including history; 0 for none.
        format: ``gateway`` to validate the values as gateway documents; otherwise empty.
        require_rollout: Whether keys change only through a rollout, also under nested policies.
        require_approval: Whether a second user must approve each rollout. This implies
            ``require_rollout``.
        check_formats: Whether to check the schema's ``format`` keywords.
        min_bake_seconds: The shortest bake time of a rollout, which must then also begin with a
            canary step; 0 for none. This implies ``require_rollout``.
        delegated: Whether an admin set the policy last, so that admins may change it. It is not a
            rule, and is ignored in a request.
    """

    prefix: bytes = b""
    schema: str = ""
    keep_versions: Int64 = 0
    keep_seconds: Int64 = 0
    require_message: bool = False
    secret: bool = False
    quota_bytes: Int64 = 0
    format: str = ""
    require_rollout: Annotated[bool, since(5)] = False
    require_approval: Annotated[bool, since(5)] = False
    check_formats: Annotated[bool, since(5)] = False
    min_bake_seconds: Annotated[Int64, since(6)] = 0
    delegated: Annotated[bool, since(9)] = False


class Violation(Record):
    """One way in which a value breaks a policy.

    Attributes:
        location: A JSON Pointer into the value; empty for the whole value.
        rule: The rule that failed, such as the schema keyword ``type``.
        message: A description, which never includes a secret value.
    """

    key: bytes = b""
    location: str = ""
    rule: str = ""
    message: str = ""


class PolicyLoss(Record):
    """A rule that keys lose through a policy change.

    Attributes:
        rule: ``schema``, ``check_formats``, ``gateway``, ``require_message``, ``require_rollout``,
            ``require_approval``, ``min_bake``, ``secret``, ``history`` or ``quota``.
        message: A sentence that names the keys, the rule and the effect.
        needs_force: Why the change is rejected without force, if the loss affects stored data.
    """

    rule: str = ""
    message: str = ""
    needs_force: str = ""


class PolicyAction(enum.IntEnum):
    """The type of a policy change."""

    SET = 0
    """Create the policy if necessary, change the named rules, and keep the others."""
    UPDATE = 1
    """The same as SET."""
    DELETE = 2


class PolicyChangeRequest(Record):
    """Set, update or delete the policy of a prefix.

    This extends ``PolicySetRequest`` and ``PolicyDeleteRequest``. Those are also log entries,
    whose fields can change only with a state format.

    Attributes:
        policy: The prefix, and the rules to turn on or change.
        rules: The fields of ``policy`` that apply even if they are zero or empty.
        force: Change the policy even if existing values violate it, or if that unmasks stored
            secrets or destroys retained history.
        dry_run: Only report the violations and the lost rules.
        may_be_empty: Do not warn if no key has the prefix, because the caller will store one next.
    """

    action: PolicyAction = PolicyAction.SET
    policy: Policy | None = None
    rules: list[str] = []
    force: bool = False
    dry_run: bool = False
    may_be_empty: bool = False

    @property
    def is_read_only(self) -> bool:
        """Whether the request is a dry run."""
        return self.dry_run


class PolicySetRequest(Record):
    """Add rules to the policy of a prefix, which is created if necessary.

    The member fills in the other rules before proposing, so a log entry has the whole policy.

    Attributes:
        force: Set the policy even if existing values violate it.
        dry_run: Only report the violations and the lost rules.
    """

    policy: Policy | None = None
    force: bool = False
    dry_run: bool = False

    @property
    def is_read_only(self) -> bool:
        """Whether the request is a dry run."""
        return self.dry_run


class PolicySetResponse(Record):
    """The result of setting or changing a policy.

    Attributes:
        policy_revision: The new policy revision, or 0 if the policy was not set.
        violations: Violations by existing values.
        more: Whether there are more violations than listed.
        losses: The rules that keys lose.
        policy: The resulting policy; None after a deletion.
        previous: The policy that this prefix had before, if any.
        warnings: Likely mistakes, such as a schema that checks nothing.
    """

    header: ResponseHeader | None = None
    policy_revision: Int64 = 0
    violations: list[Violation] = []
    more: bool = False
    losses: list[PolicyLoss] = []
    policy: Policy | None = None
    previous: Policy | None = None
    warnings: list[str] = []


class PolicyDeleteRequest(Record):
    """Delete the policy of exactly this prefix. To force that, use ``PolicyChangeRequest``."""

    prefix: bytes = b""


class PolicyDeleteResponse(Record):
    """The result of deleting a policy.

    Attributes:
        policy_revision: The new policy revision, or 0 after a dry run.
        losses: The rules that keys lose.
        previous: The deleted policy.
    """

    header: ResponseHeader | None = None
    policy_revision: Int64 = 0
    losses: list[PolicyLoss] = []
    previous: Policy | None = None


class PolicyListRequest(Record):
    """List the policies that apply to any key under a prefix, including all enclosing ones.

    Attributes:
        prefix: The prefix; empty for all policies.
        exact: Return only the policy of exactly this prefix.
        serializable: Read from the local member, which may be stale.
    """

    prefix: bytes = b""
    exact: bool = False
    serializable: bool = False


class PolicyListResponse(Record):
    """Policies, sorted by prefix.

    Attributes:
        policy_revision: The number of policy changes in the cluster so far.
        used_bytes: The size of each policy's prefix, including history, in the same order.
        skipped: Why results may be missing; see ``SKIPPED_FORBIDDEN``.
    """

    header: ResponseHeader | None = None
    policy_revision: Int64 = 0
    policies: list[Policy] = []
    used_bytes: list[Int64] = []
    skipped: list[str] = []


class PolicyValidateRequest(Record):
    """Check writes against the policies without applying them.

    Attributes:
        whole: Also check the rules that span keys, on the state that the writes would produce.
        hints: The hints that the puts set, with their types and the slashes in their names.
    """

    puts: list[PutRequest] = []
    deletes: list[DeleteRangeRequest] = []
    whole: bool = False
    hints: list[KeyHint] = []

    @property
    def common_prefix(self) -> bytes:
        """A prefix of all the keys that the writes may change."""
        return prefix_of_writes(self.puts, self.deletes)


class PolicyValidateResponse(Record):
    """The violations that the writes would cause.

    Attributes:
        more: Whether there are more violations than listed.
    """

    header: ResponseHeader | None = None
    violations: list[Violation] = []
    more: bool = False
    warnings: list[str] = []

"""The error for a write that exceeds the quota of a prefix, and the warning about a low quota."""

from kvstore.errors import ErrorKind, KvError
from kvstore.schemas.checker import key_text
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.policies import PolicyTable, keeps_history
from kvstore.types import Policy
from kvstore.util.quoting import prefix_argument
from kvstore.util.space_advice import KEPT_HISTORY, shorten_history


class PrefixQuotaError(KvError):
    """The rejection of a write of ``cost_bytes`` by the quota of ``policy``."""

    def __init__(self, policy: Policy, cost_bytes: int, detail: str) -> None:
        kind = ErrorKind.PREFIX_QUOTA_EXCEEDED
        super().__init__(kind.code, f"{kind.message}: {detail}")
        self.policy = policy
        self.cost_bytes = cost_bytes


def quota_exceeded(
    policies: PolicyTable, full: Policy, key: bytes, cost: int, *, in_team: bool = False
) -> KvError:
    """Build the error for a write of ``cost`` bytes to a key, with the advice that fits.

    A team cannot compact, and can change only the policies that its admins have set.
    """
    advice = (
        f"raise the quota with 'kvstore policy update {prefix_argument(full.prefix)} --quota SIZE'"
    )
    if in_team and not full.delegated:
        advice = f"ask root to {advice}"
    keeping = [
        policy
        for policy in policies.overlapping(full.prefix or b"\0", prefix_end(full.prefix))
        if keeps_history(policy) and policy.prefix.startswith(full.prefix)
        if policies.size_of(policy.prefix)
    ]
    if cost > full.quota_bytes:
        advice = f"write less at a time, or {advice}"
    elif in_team:
        advice += ", or delete unneeded keys, which count until their history is discarded"
    elif not keeping:
        advice = f"delete keys and compact, or {advice}"
    elif len(keeping) == 1 and key.startswith(keeping[0].prefix):
        advice += (
            ", or free space. Deleted and replaced values count for as long as their history is "
            f"kept: delete unneeded keys, and {shorten_history(prefix_argument(keeping[0].prefix))}"
        )
    else:
        # The caller may have no access to the nested prefixes, so do not name them.
        advice += f", or delete keys and compact. {KEPT_HISTORY}"
    return PrefixQuotaError(
        full,
        cost,
        f"{key_text(full.prefix)} uses {policies.size_of(full.prefix)} of {full.quota_bytes} "
        f"bytes, and the write needs {cost}",
    ).advise(f"; {advice}")


def low_quota_warning(policy: Policy, used_bytes: int) -> str:
    """Describe a new quota that its prefix has already reached."""
    return (
        f'"{key_text(policy.prefix)}" already uses {used_bytes:,} bytes, including its history, so '
        f"a quota of {policy.quota_bytes:,} bytes rejects every put; raise it, or free space."
    )

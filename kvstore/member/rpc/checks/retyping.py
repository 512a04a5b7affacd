"""Keeps the type of an override when the value that it inherits the type from is removed.

Without its base ``debug: true``, the override ``false`` would become the string ``"false"``, which
programs take for true. The engine records the type in the same revision, if the caller may.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.layers import KIND_DESCRIPTIONS
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.records.rollouts import ROLLOUTS
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.schemas.checker import key_text
from kvstore.store.auth.authorize import write_coverage
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.util.quoting import NAMES_MAX, prefix_argument


async def keep_types(
    access: SystemAccess, writes: Writes, hints: Mapping[bytes, str]
) -> list[t.Notice]:
    """Add the hints that the change can write to ``writes.retyped``, and describe the others."""
    if not hints:
        return []
    machine, problems = access.backend.machine, []
    writable = write_coverage(machine.auth, writes.identity)
    rollouts = await access.rollouts(ROLLOUTS, [b""])
    rolled_out = {change.key for each in rollouts for change in each.rollout.changes}
    for key, hint in sorted(hints.items()):
        if writes.request.is_rollout:
            obstacle = "a rollout changes only the keys that it names"
        elif not writable.covers_key(key):
            obstacle = "you may not write that key"
        elif key in rolled_out:
            obstacle = "that key is in a rollout"
        elif machine.policies.rollout_policy(key) is not None:
            obstacle = "that key's policy requires a rollout"
        else:
            writes.retyped.append(t.KeyHint(key, hint))
            continue
        problems.append(
            f"{key_text(writes.shown(key))} is {KIND_DESCRIPTIONS[Hint.decode(hint).kind]} only "
            "because it overrides a value that this change removes, so documents would have it as "
            f"a string. The change cannot record its type, because {obstacle}; first "
            f"{_fix(machine.policies, key, is_visible=writes.may_read(key))}"
        )
    return findings_of(problems[:NAMES_MAX], t.NoticeKind.WRONG_TYPE)


async def keep_optional_types(
    access: SystemAccess, writes: Writes, hints: Mapping[bytes, str]
) -> list[t.Notice]:
    """Like ``keep_types``, but only warn, because the service's own formats have no types."""
    findings = await keep_types(access, writes, hints)
    return [replace(each, kind=t.NoticeKind.READER) for each in findings]


def _fix(policies: PolicyTable, key: bytes, *, is_visible: bool) -> str:
    """Say how an override gets a type of its own."""
    if not is_visible:
        return "have its owner delete that override, or set its type with a file or a patch"
    options = " --reveal" if policies.is_secret(key) else ""
    if policies.rollout_policy(key) is not None:
        options += " --rollout"
    folder = prefix_argument(key[: key.rfind(b"/") + 1])
    return (
        "record it by removing the quotes around that override's value in "
        f"`kvstore edit --prefix {folder}{options}`"
    )

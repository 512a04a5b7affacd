"""Warnings about removing members and clearing alarms."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.util.quoting import counted

CERTIFICATE_STAYS_VALID: Final = (
    "the member's peer certificate stays valid, and lets its holder read and change all data, "
    "until you revoke it or replace the CA; do that unless its key is destroyed or still yours. "
    "In a cluster from 'kvstore init', members reject it while they have a leader and none has its "
    "host; 'kvstore init revoke' covers the rest"
)


async def cluster_warnings(
    reader: Reader, action: t.MemberRemoveRequest | t.AlarmRequest
) -> list[t.Notice]:
    """Return the warnings about a member's removal, or about clearing an active alarm."""
    if isinstance(action, t.AlarmRequest):
        return await checked(
            t.NoticeKind.CLUSTER, "whether the alarm's cause is fixed", _disarming(reader, action)
        )
    return await checked(
        t.NoticeKind.CLUSTER, "how this affects the quorum", _removal(reader, action.ID)
    )


async def _removal(reader: Reader, member_id: int) -> AsyncIterator[str]:
    members = (await reader.read(t.MemberListRequest(), t.MemberListResponse)).members
    voters = [member.ID for member in members if not member.isLearner]
    remaining = len(voters) - 1
    # An even number of voters tolerates as many failures as one fewer.
    if member_id in voters and remaining and remaining % 2 == 0:
        tolerated = (remaining - 1) // 2
        failures = f"only {counted(tolerated, 'failure')}" if tolerated else "no failure"
        yield f"with {remaining} voting members, the cluster tolerates {failures}; add another"
    urls = [url for member in members if member_id == member.ID for url in member.peerURLs]
    if any(url.startswith("https:") for url in urls):
        yield CERTIFICATE_STAYS_VALID


async def _disarming(reader: Reader, alarm: t.AlarmRequest) -> AsyncIterator[str]:
    if alarm.alarm == t.AlarmType.CORRUPT:
        yield (
            f"clearing CORRUPT does not repair member {alarm.memberID:x}: unless it was replaced, "
            "clients may read wrong data from it"
        )
    elif alarm.alarm == t.AlarmType.NOSPACE:
        status = await reader.read(t.StatusRequest(), t.StatusResponse)
        if 0 < status.dbSizeQuota <= status.dbSize:
            yield "the store still exceeds its quota, so NOSPACE will be raised again"

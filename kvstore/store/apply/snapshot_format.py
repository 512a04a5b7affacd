"""The snapshot stream format, version 10.

A snapshot is a stream of MessagePack arrays, each starting with a tag. The tags come in this
order. The stream may be split into chunks anywhere; files and transfers add checksums::

    HEAD, once            [0, 10, index, term, revision, compacted_revision, effects_hash,
                           cluster_version, downgrade_enabled, downgrade_target, roster_version,
                           auth_enabled, auth_revision, time]
    MEMBER, by ID         [1, [ID, name, peerURLs, clientURLs, isLearner], log_id (, replaced)]
    REMOVED, by ID        [2, ID, peerURLs (, log_id)]
    ALARM, in order       [3, [memberID, alarm]]
    ORIGIN, by member     [4, [member, incarnation, low_watermark, [sequence, ...]]]
    USERS, as added       [5, [[name, hashed_password, no_password, [role, ...]], ...]]
    ROLES, as added       [6, [[name, [permission, ...]], ...]]
    LEASES, as granted    [7, [[id, ttl, remaining, granted_index], ...]]
    SECTION               [10, name, [row, ...]]
      "policy_revision"   [revision]
      "policy_changes"    [prefix, policy revision], oldest first; from format 5
      "policies"          [prefix, schema, keep_versions, keep_seconds, require_message, secret,
                           quota_bytes, format (, require_rollout, require_approval,
                           check_formats: from format 5; min_bake_seconds: from format 6;
                           delegated: from format 9)], by prefix
      "retained"          [version, time, attribution or nil, time replaced], by key and revision
      "replicas"          [ID], by ID
      "tokens"            [name, digest, [role, ...], created_at, expires_at (, creator,
                           [[digest, expires_at, creator], ...]: from format 5;
                           [permission, ...], team, [grantor, ...]: from format 9)], as added
      "issuers"           [name, issuer, [audience, ...], keys_url, keys, ca, subject_claim,
                           [[subject, [[claim, pattern], ...], [role, ...]], ...], revision]
      "hints"             [key, revision, hint], keys as added, by revision; from format 7
    VERSIONS, as written  [8, [[key, create_revision, mod_revision, version, value, lease], ...],
                           [time, milliseconds, ...] (, [[revision, attribution], ...])]
    END, once             [9, users, roles, leases, versions (, {name: rows})]: row counts

A log ID of 0 means unpublished. ``replaced`` is present only for a learner that replaces a lost
voter. A role spans consecutive rows of at most 16 permissions each. A permission is
``[permType, key, range_end (, admin: from format 9)]``.

The stream holds exactly the versions that survive compaction at ``compacted_revision``, whether or
not the sweep has finished, so equal states produce equal streams. Lease attachments are derived
from each key's latest version. Login tokens are not included.

A VERSIONS row holds the first timestamp in Unix milliseconds, followed by deltas. ``time`` in HEAD
is the latest timestamp. Unknown timestamps are 0.

An attribution is ``[user, message, commit, versions in the revision]``. From format 8, its user is
a zero byte for a lease expiry. Empty sections (``snapshot_sections.py``) and empty parts in
parentheses are omitted.

Format 3 has no sections or attributions, and format 2 has no timestamps either. The format also
selects the rules of the state machine. Every state starts in format 2, and a command raises it
(``node/membership/cluster_version.py``).
"""

import enum
from typing import Final

FORMAT: Final = 10
"""The newest supported format."""
FORMAT_WITH_TEAM_SHARES: Final = 10
"""Leases have a team, and a change of one team's tokens outdates no other identity."""
FORMAT_WITHOUT_TIMES: Final = 2
"""The format of the early builds of 0.1.0, in which every state starts."""


class Tag(enum.IntEnum):
    """The row type."""

    HEAD = 0
    MEMBER = 1
    REMOVED = 2
    ALARM = 3
    ORIGIN = 4
    USERS = 5
    ROLES = 6
    LEASES = 7
    VERSIONS = 8
    END = 9
    SECTION = 10


TAG_ORDER: Final[dict[int, int]] = {
    tag: position
    for position, tag in enumerate((*range(Tag.VERSIONS), Tag.SECTION, Tag.VERSIONS, Tag.END))
}
"""The position of each row type in the stream."""

"""How a source relaxes the rules in ``checks/table.py``."""

import enum
from collections.abc import Mapping, Sized
from typing import Final

from kvstore.types import ChangeRequest, NoticeKind


class Exemption(enum.Enum):
    """The effect of a finding that would otherwise reject the change."""

    IGNORE = enum.auto()
    WARN = enum.auto()
    FORCE = enum.auto()
    """It rejects the change, unless that is forced."""


type Exemptions = Mapping[str, Exemption]
"""By ``NoticeKind``."""

EARLIER_STATE: Final = frozendict(
    {
        # It only repeats values that were stored.
        NoticeKind.UNMASKS_SECRET: Exemption.WARN,
        # It must be restorable as it was, even if its documents could not be written today.
        NoticeKind.INVALID_DOCUMENT: Exemption.FORCE,
        # These callers had, or lacked, the same access before.
        NoticeKind.CHANGED_ACCESS: Exemption.WARN,
    }
)
"""For a revert, a restore or an undo."""
BESIDE_ROLLOUTS: Final = frozendict({NoticeKind.ROLLOUT_IN_PROGRESS: Exemption.IGNORE})
"""For a plan of named keys, and for one that starts a rollout, which makes its own checks."""
COMPARISON: Final = BESIDE_ROLLOUTS | {
    NoticeKind.OWNERSHIP: Exemption.IGNORE,
    NoticeKind.DOUBTFUL_SOURCE: Exemption.IGNORE,
    NoticeKind.ROLLOUT_REQUIRED: Exemption.IGNORE,
    NoticeKind.MESSAGE_REQUIRED: Exemption.IGNORE,
    NoticeKind.INVALID_DOCUMENT: Exemption.WARN,
    NoticeKind.UNINTENDED_ACCESS: Exemption.WARN,
}
"""For a diff, which does not know who will make the change, or how."""
UNDECIDED: Final = frozendict(
    {NoticeKind.ROLLOUT_REQUIRED: Exemption.WARN, NoticeKind.MESSAGE_REQUIRED: Exemption.WARN}
)
"""For a dry run whose caller has yet to choose a message and a method."""


def of_desired_state(request: ChangeRequest, changes: Sized) -> Exemptions:
    """Return those of a source whose changes a command may roll out itself."""
    return BESIDE_ROLLOUTS if request.for_rollout and changes else {}

"""The advice for a request that fails because a member has no leader."""

from typing import Final

RESTORE_MAJORITY: Final = (
    "a majority of the members must be up and able to reach each other; "
    "'kvstore doctor' shows which are not"
)

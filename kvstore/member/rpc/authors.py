"""The explanation that history gives for a missing author."""

from typing import Final

from kvstore.store.apply import StateMachine
from kvstore.store.apply.attribution import FORMAT_WITH_AUTHORS

_NOT_FINALIZED: Final = (
    "until 'kvstore upgrade finalize' is run, only writes with a message or under a policy "
    "record their author"
)


def author_note(machine: StateMachine) -> str:
    """Return why authenticated writes can lack an author, or "" if all of them get one."""
    is_pending = machine.auth.enabled and machine.state_format < FORMAT_WITH_AUTHORS
    return _NOT_FINALIZED if is_pending else ""

"""The link between a client's reports and its registration, which then share one periodic call.

Each works without the other. A registration that the reports do not *carry* sends its own
keep-alives and health results, and watches its key. That is so without reports, with etcd, and
while reports are rejected.
"""

from collections.abc import Callable
from typing import NamedTuple

import kvstore.types as t

# Aliases, so that ``NamedTuple`` reads the annotations without loading the messages.
type _NextRenewal = Callable[[], t.Renewal | None]
type _OnResult = Callable[[float, t.Renewal, t.RenewalResult], None]


class Renewable(NamedTuple):
    """A registration, as the sender of reports sees it.

    Attributes:
        renewal: Returns the renewal for the next report, if any.
        on_result: Receives a renewal's send time, the renewal and the member's result.
        on_dropped: Called when the reports stop carrying the registration.
    """

    renewal: _NextRenewal
    on_result: _OnResult
    on_dropped: Callable[[], None]


class Heartbeat:
    """The reports and registrations of one process or event loop. The oldest of each are linked.

    Attributes:
        senders: The open senders of reports.
        registrations: The open registrations.
        is_active: Whether the last report reached a member that renews registrations.
        may_be_worker: Whether other processes of the program may register the same key.
    """

    def __init__(self) -> None:
        self.senders: list[object] = []
        self.registrations: list[Renewable] = []
        self.is_active = False
        self.may_be_worker = True

    def registration_of(self, sender: object) -> Renewable | None:
        """Return the registration that a sender's reports should renew."""
        return next(iter(self.registrations), None) if sender in self.senders[:1] else None

    def carries(self, registration: Renewable | None) -> bool:
        """Return whether a registration can expect the next report to renew it."""
        return self.is_active and registration in self.registrations[:1]

    def set_active(self, sender: object, *, is_active: bool) -> None:
        """Record whether a sender's reports can renew a registration."""
        if sender in self.senders[:1] and is_active != self.is_active:
            self.is_active = is_active
            if not is_active and (registration := self.registration_of(sender)):
                registration.on_dropped()

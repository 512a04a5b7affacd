"""Reports every step of every member to the checkers.

It wraps methods on each node instance, so the product needs no hooks.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from tests.checking.violation import ViolationError

if TYPE_CHECKING:
    from tests.sim.world import World
    from tests.support.host import Host


class NodeChecker:
    """A checker that implements any of the event methods listed in ``Observer.on_node``. Each takes
    the member's ``Host`` first, and raises ``ViolationError`` or counts a situation.
    """

    def __init__(self, world: World) -> None:
        self.world = world


def violation_by(host: Host, promise: str, text: str) -> ViolationError:
    """Return a violation whose message starts with the member's name."""
    return ViolationError(promise, f"member {host.number} {text}")


class Observer:
    """Observes the nodes of one cluster.

    Args:
        on_violation: Receives each violation. Raising it would make the product treat it as its own
            failure.

    Attributes:
        checkers: Notified in order, because some read the state of others.
    """

    def __init__(self, on_violation: Callable[[ViolationError], None]) -> None:
        self._on_violation = on_violation
        self.checkers: list[NodeChecker] = []

    def on_node(self, host: Host) -> None:
        """Instrument a node that has recovered from disk but has not run yet."""
        node, driver, snapshots = host.node, host.node.driver, host.node.storage.snapshots
        # Raft emitted effects; the driver executed them; the driver's iteration ended.
        self._watch(host, driver, "_carry_out", "on_effects", "on_carried_out")
        self._watch(host, driver, "_iterate", after="on_turn")
        # A snapshot is being sent, or has replaced the state.
        self._watch(host, driver, "_send_snapshot", "on_send_snapshot")
        self._watch(host, driver, "_install_snapshot", after="on_installed")
        # Entries are about to be applied; one was applied but its call has not returned yet.
        self._watch(host, node.applier, "enqueue", "on_committed")
        self._watch(host, node.applier, "_on_outcome", "on_outcome")
        self._watch(host, node.proposals, "submit", "on_submit")
        # A graceful shutdown begins; a transfer to a higher priority begins.
        self._watch(host, node.coordination.transfer, "hand_over", "on_stop")
        self._watch(host, node.coordination.priority, "_transfer_to", "on_priority_transfer")
        # A Raft message is sent or received.
        self._watch(host, node.peers, "send", "on_send")
        self._watch(host, node.peers, "_on_message", "on_receive")
        log: Any = Proxy(node.wal, persist=node.wal.persist)
        self._watch(host, log, "persist", "on_persist")
        driver._wal = snapshots._wal = log
        self._notifier("on_start")(host)

    def _notifier(self, event: str) -> Callable[..., None]:
        """Return a function that notifies all checkers that implement an event."""
        listeners = [getattr(each, event) for each in self.checkers if hasattr(each, event)]

        def notify(host: Host, *args: Any) -> None:
            for listener in listeners:
                try:
                    listener(host, *args)
                except ViolationError as error:
                    self._on_violation(error)

        return notify

    def _watch(self, host: Host, owner: Any, name: str, before: str = "", after: str = "") -> None:
        """Notify the checkers before or after each call of a method, with its arguments."""
        method = getattr(owner, name)
        notify_before, notify_after = self._notifier(before), self._notifier(after)

        def observed(*args: Any, **kwargs: Any) -> Any:
            notify_before(host, *args)
            result = method(*args, **kwargs)
            notify_after(host, *args)
            return result

        setattr(owner, name, observed)


class Proxy:
    """A proxy for an object that overrides some of its attributes."""

    def __init__(self, of: object, **overrides: Any) -> None:
        self._of = of
        vars(self).update(overrides)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._of, name)

"""Planted client bugs that the checkers must detect."""

from typing import Any, Final

from kvstore.client.lease import BaseLease
from kvstore.client.recipes.lock import BaseLock
from kvstore.client.recipes.mirror import BaseMirror
from kvstore.client.transport.base import Failover
from kvstore.client.transport.websocket import Websocket
from kvstore.client.watch.shared_stream import SharedStream
from kvstore.client.watch.watcher import ResumingWatch
from tests.sim.mutants.planting import Original, mutant


@mutant("watch", ResumingWatch._drop)
def late_watch(drop: Original, watch: ResumingWatch) -> None:
    """Skip one change when resuming a watch after a lost stream."""
    watch.next_revision += watch.is_open and not watch.closed
    drop(watch)


@mutant("durability", Failover.request)
async def repeated_writes(request: Original, *call: Any, **options: Any) -> Any:
    """Retry a write that got no response, as if it were a read."""
    return await request(*call, **options | {"safe": True})


@mutant("mutual exclusion", BaseLease._renew_until_lost)
async def endless_locks(renew: Original, lease: BaseLease, rest: Any) -> bool:
    """Consider a lock held no matter how long the program was paused."""
    return await renew(lease, rest) and not isinstance(lease, BaseLock)


@endless_locks.also(vars(BaseLease)["lost"].fget)
def _(lost: Original, lease: BaseLease) -> bool:
    return lost(lease) and not isinstance(lease, BaseLock)


@mutant("linearizability", BaseMirror._apply)
def stalled_mirror(apply: Original, mirror: Any, changes: list[Any]) -> None:
    """Keep deleted keys in a mirror."""
    apply(mirror, [change for change in changes if change.item] or changes)


@mutant("liveness", SharedStream._check)
async def unverified_mirror(check: Original, stream: SharedStream, rest: Any) -> None:
    """Neither probe the member nor require a leader, so that a stream stays in a minority."""
    del check, stream, rest


@unverified_mirror.also(Websocket.__init__)
def _(init: Original, websocket: Websocket, *arguments: Any) -> None:
    init(websocket, *arguments)
    websocket.opening = websocket.opening.replace(b"Hasleader: true", b"Hasleader: false")


FAULTS: Final = {
    fault.name: fault
    for fault in (late_watch, repeated_writes, endless_locks, stalled_mirror, unverified_mirror)
}
"""Keyed by the value of ``--planted``."""

"""Finds a serial order for each race of the workload ``changes``.

The model is the product itself, without concurrency: a new member makes the same changes one at a
time, for a service of another name. An order explains a race if it respects real time, each call
has the same outcome, and the same keys, hints and policies are left. A call whose outcome is
unknown may be anywhere after its start, or be missing.
"""

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

import kvstore.types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.member.rpc.prefix_reads import range_of
from tests.checking.history import Operation, Outcome, wrong
from tests.sim.client import METHODS
from tests.sim.workloads.changes import PREFIXES, Gated, Race, revision_of, service_name
from tests.support.cluster import Cluster
from tests.support.scenario import SECONDS_MAX
from tests.support.virtual_loop import VirtualLoop, run_virtual

if TYPE_CHECKING:
    from tests.sim.world import World
    from tests.support.host import Host

CHECKER = "serial order"
REJECTED = "rejected"

_FIRST_MODEL_NUMBER = 900_000


def check_races(world: World) -> None:
    """Check all races of a run that has ended.

    Raises:
        ViolationError: No order explains one.
    """
    if world.races:
        run_virtual(partial(_check_races, world), SECONDS_MAX)


async def _check_races(world: World, loop: VirtualLoop) -> None:
    model = Cluster(loop, world.seed, 1)
    await model.start()
    names = map(service_name, itertools.count(_FIRST_MODEL_NUMBER))
    for race in world.races:
        left = _state(world.cluster.up[0], race.service)
        calls = race.calls
        if any(_undoes_unknown_call(race, each) for each in calls.values()):
            continue
        for order in _orders(calls):
            service = next(names)
            if await _repeat(model[0], race, order, service) and _state(model[0], service) == left:
                break
        else:
            outcomes = {name: _observed(call, race.service) for name, call in calls.items()}
            raise wrong(CHECKER, f"no order explains {outcomes}, leaving {left}", *calls.values())
    await model.stop()


def _orders(calls: dict[str, Operation]) -> Iterator[Sequence[str]]:
    """Yield the orders that respect real time, starting with the likeliest."""
    known = [name for name, call in calls.items() if call.outcome is not Outcome.UNKNOWN]
    unknown = [name for name in calls if name not in known]
    known.sort(key=lambda name: calls[name].returned_at)
    for count in range(len(unknown) + 1):
        for applied in itertools.combinations(unknown, count):
            for order in itertools.permutations([*known, *applied]):
                pairs = itertools.combinations((calls[name] for name in order), 2)
                if all(first.called_at <= second.returned_at for first, second in pairs):
                    yield order


async def _repeat(host: Host, race: Race, order: Sequence[str], service: bytes) -> bool:
    """Make a race's calls one at a time, and return whether each has the outcome that it had."""
    revisions: dict[str, int] = {}
    for name, step in race.scene.set_up.items():
        revisions[name] = revision_of(await _send(host, step(service, revisions)))
    for name in order:
        call, request = race.calls[name], race.scene.steps[name](service, revisions)
        if (undone := _undone_step(race, call)) is not None:
            # "The last change" is the one that was last when the call arrived.
            if undone not in revisions:
                return False
            assert isinstance(request, t.ChangeRequest)
            request = replace(request, revert=t.RevertSource(undo=revisions[undone]))
        response = await _send(host, request)
        if _has_written(response):
            revisions[name] = revision_of(response)
        is_known = call.outcome is not Outcome.UNKNOWN
        if is_known and _outcome(response, service) != _observed(call, race.service):
            return False
    return True


async def _send(host: Host, request: t.Record) -> Any:
    try:
        return await Gated(host).send(METHODS[type(request)], request, ANONYMOUS_CALLER)
    except KvError:
        return None


def _has_written(response: Any) -> bool:
    return isinstance(response, t.ChangeResponse) and response.revision > response.base_revision


def _undone_step(race: Race, call: Operation) -> str | None:
    """Return the step that a call took for the last change, if it is known."""
    written = {
        revision_of(each.response): name
        for name, each in race.calls.items()
        if _has_written(each.response)
    }
    written |= {revision: name for name, revision in race.revisions.items()}
    return written.get(getattr(call.response, "undone_revision", 0))


def _undoes_unknown_call(race: Race, call: Operation) -> bool:
    """Return whether it is unknown which change a call took for the last one."""
    past = getattr(call.request, "revert", None)
    return past is not None and past.last and _undone_step(race, call) is None


def _observed(call: Operation, service: bytes) -> object:
    return "unknown" if call.outcome is Outcome.UNKNOWN else _outcome(call.response, service)


def _outcome(response: Any, service: bytes) -> object:
    """Return what a client learns from a response, without revisions and the service's name."""
    if response is None:
        return REJECTED
    if not isinstance(response, t.ChangeResponse):
        return "accepted"
    if response.rejection is not None:
        return REJECTED, response.rejection.kind
    if response.result is not None:
        return response.result.succeeded
    return [(it.change, it.key.replace(service, b"@"), it.value) for it in response.changes]


def _state(host: Host, service: bytes) -> list[object]:
    """Return the keys, hints and policies of a service, without its name."""
    store = host.machine.store
    state: list[object] = []
    for prefix in PREFIXES:
        key, end = range_of(prefix + service)
        for record in filter(None, map(store.get, store.known_keys(key, True, end, 100))):
            texts = (each.replace(service, b"@") for each in (record.key, record.value))
            state.append((*texts, store.hints.of(record)))
        policies = store.policies.with_enclosing(key, end)
        state += [replace(each, prefix=each.prefix.replace(service, b"@")) for each in policies]
    return state

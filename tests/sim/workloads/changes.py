"""A workload in which changes of every source race through all members.

Each race has a new service, so ``checkers/serial_order.py`` can repeat it alone under another name.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import kvstore.types as t
from kvstore.changes.errors import is_rejection
from kvstore.client import op
from kvstore.member.api.json.checked_writes import write_checked
from kvstore.member.rpc.context import CallContext
from kvstore.store.apply.conflicts import FORMAT_WITH_CONFLICT_RANGES
from tests.checking.history import Operation, Outcome
from tests.support.host import Host

if TYPE_CHECKING:
    from tests.sim.client import Client
    from tests.sim.world import World

PREFIXES = (b"config/", b"app/", b"gateway/routes/", b"service-definitions/")
"""The keys that the races write."""
RIVALS = 4
RUSH_SECONDS_MAX = 0.03
"""The approximate time that a change takes to plan and commit."""

type Step = Callable[[bytes, Mapping[str, int]], t.Record]
"""Builds a request from the service's name, and the revision that each earlier step wrote."""


class Scene(NamedTuple):
    """The steps that prepare a service, and those that may race, by name."""

    set_up: dict[str, Step]
    steps: dict[str, Step]


class Race(NamedTuple):
    """One race.

    Attributes:
        revisions: The revision of each step of the preparation.
        calls: The calls that were made, without those that a fault or contention refused.
    """

    scene: Scene
    service: bytes
    revisions: dict[str, int]
    calls: dict[str, Operation]


class Gated(NamedTuple):
    """A member as the Python client calls it: a put passes the gate."""

    host: Host

    @property
    def number(self) -> int:
        return self.host.number

    @property
    def up(self) -> bool:
        return self.host.up

    def send(self, method: str, request: Any, caller: CallContext) -> Awaitable[Any]:
        service: Any = self.host.service
        service.gated_put = partial(write_checked, service, service.put)
        return self.host.send("gated_put" if method == "put" else method, request, caller)


def _named(template: str, service: bytes) -> bytes:
    return template.encode().replace(b"@", service)


def _change(prefix: str, service: bytes, **source: Any) -> t.ChangeRequest:
    return t.ChangeRequest(_named(prefix, service), returns_rejection=True, **source)


def _upload(prefix: str, *, patch: bool = False, **values: object) -> Step:
    document = t.DocumentSource(json.dumps(values).encode(), "json", patch=patch)
    return lambda service, _: _change(prefix, service, document=document, prune=not patch)


_patch = partial(_upload, patch=True)


def _keys(*, prune: bool, **values: bytes) -> Step:
    keys = t.KeysSource([t.SourceKey(name.encode(), value) for name, value in values.items()])
    return lambda service, _: _change(OWN, service, keys=keys, prune=prune)


def _put(key: str, value: str) -> Step:
    return lambda service, _: t.PutRequest(_named(key, service), _named(value, service))


def _delete(key: str) -> Step:
    def step(service: bytes, _: object) -> t.Record:
        return _change("", service, batch=t.BatchRequest(success=[op.delete(_named(key, service))]))

    return step


def _policy(prefix: str, **rules: Any) -> Step:
    return lambda service, _: t.PolicySetRequest(t.Policy(_named(prefix, service), **rules))


def _copy(source: str, target: str, *, move: bool = False) -> Step:
    def step(service: bytes, _: object) -> t.Record:
        copy = t.CopySource(_named(target, service), move=move, overwrite=True)
        return _change(source, service, copy=copy)

    return step


def _promote(service: bytes, _: object) -> t.Record:
    return _change(OWN, service, promote=t.PromoteSource(_named(STAGING, service)))


def _revert(service: bytes, revisions: Mapping[str, int]) -> t.Record:
    return _change(OWN, service, revert=t.RevertSource(revision=revisions["good"]))


def _undo(service: bytes, revisions: Mapping[str, int]) -> t.Record:
    return _change("", service, revert=t.RevertSource(undo=revisions["bad"]))


def _undo_last(service: bytes, _: object) -> t.Record:
    return _change(OWN, service, revert=t.RevertSource(last=True))


def _restore(service: bytes, _: object) -> t.Record:
    keys = [_named(OWN + name, service) for name in "ab"]
    backup = [t.PastKey(key, t.KeyVersion(1, value=b"2")) for key in keys]
    return _change(OWN, service, revert=t.RevertSource(backup=backup))


def _lock_or_switch_off(service: bytes, _: object) -> t.Record:
    lock = _named("app/@/lock", service)
    is_free = t.Compare(target=t.CompareTarget.VERSION, key=lock, version=0)
    switch_off = op.put(_named(OWN + "on", service), b"off")
    return _change("", service, batch=t.BatchRequest([is_free], [op.put(lock, b"1")], [switch_off]))


def _define(layer: str) -> Step:
    return _put("service-definitions/@", json.dumps({"layers": [layer]}))


def _admin_route(name: str) -> Step:
    route = f"host: {name}.@.test\npath: /admin/*\nservice: @\nallow: {{groups: [staff]}}\n"
    return _put(f"gateway/routes/@-{name}", route)


OWN, LOCAL, STAGING, OUTSIDE = "config/@/", "config/@-local/", "config/@-staging/", "app/@/"
_PORT_SCHEMA = json.dumps({"properties": {"port": {"type": "integer"}}})

SCENES = (
    Scene(
        {
            "staging": _upload(STAGING, a=2, b=2),
            "good": _upload(OWN, a=2, b=2),
            "bad": _patch(OWN, a=1),
        },
        {
            "upload": _upload(OWN, a=1, b=3),
            "patch": _patch(OWN, b=5),
            "patch staging": _patch(STAGING, b=6),
            "keys": _keys(prune=False, a=b"4", b=b"2"),
            "keys with prune": _keys(prune=True, a=b"1", c=b"7"),
            "promote": _promote,
            "revert": _revert,
            "undo": _undo,
            "undo last": _undo_last,
            "restore": _restore,
            "copy": _copy(OWN + "a", OWN + "b"),
            "rename": _copy(OWN + "b", OWN + "c", move=True),
        },
    ),
    Scene(
        {"first": _upload(OWN, on=True)},
        {
            "put port": _put(OWN + "port", "many"),
            "put port/http": _put(OWN + "port/http", "1"),
            "patch port": _patch(OWN, port=80),
            "schema": _policy(OWN, schema=_PORT_SCHEMA),
            "secret": _policy(OWN + "pin", secret=True),
            "override pin": _put(LOCAL + "pin", "1234"),
            "lock": _lock_or_switch_off,
            "lock too": _lock_or_switch_off,
        },
    ),
    Scene(
        {"first": _put(OUTSIDE + "port", "80")},
        {
            "define": _define(OUTSIDE),
            "put port/http": _put(OUTSIDE + "port/http", "1"),
            "patch debug": _patch(OUTSIDE, debug=True),
            "put debug": _put(OUTSIDE + "debug", "off"),
            "delete port": _delete(OUTSIDE + "port"),
        },
    ),
    Scene(
        {
            "instance": _put("services/@/1", "10.0.0.7:80"),
            "a": _admin_route("a"),
            "b": _admin_route("b"),
            "site": _put("gateway/routes/@", "host: www.@.test\nservice: @\n"),
        },
        {
            "delete a": _delete("gateway/routes/@-a"),
            "delete b": _delete("gateway/routes/@-b"),
            "add c": _admin_route("c"),
            "delete site": _delete("gateway/routes/@"),
        },
    ),
)


def service_name(number: int) -> bytes:
    """Return a name that no other one starts with."""
    return b"s%06d" % number


def revision_of(response: Any) -> int:
    """Return the revision of a step's response."""
    revision: int = response.header.revision
    return revision


async def changes(world: World, client: Client) -> None:
    """Prepare a service, and then send several changes to it at about the same moment."""
    world.history.changed_by_engine = PREFIXES
    rng, rivals = client.rng, [client.another() for _ in range(RIVALS)]
    while await client.turn(0.05, 0.4):
        race = Race(rng.choice(SCENES), service_name(world.new_token()), {}, {})
        for name, step in race.scene.set_up.items():
            call = await _call(world, client, step(race.service, race.revisions))
            if call is None or call.outcome is not Outcome.OK:
                break
            race.revisions[name] = revision_of(call.response)
        else:
            names = rng.sample(sorted(race.scene.steps), rng.randint(2, RIVALS))
            await asyncio.gather(*map(partial(_act_soon, world, race), rivals, names, strict=False))
            world.races.append(race)


async def _act_soon(world: World, race: Race, rival: Client, name: str) -> None:
    await asyncio.sleep(rival.rng.random() ** 3 * RUSH_SECONDS_MAX)
    call = await _call(world, rival, race.scene.steps[name](race.service, race.revisions))
    if call is not None and (rival.error is None or is_rejection(rival.error)):
        race.calls[name] = call


async def _call(world: World, client: Client, request: t.Record) -> Operation | None:
    """Call any member, unless it has not seen the upgrade that makes changes serializable."""
    host = await world.find(client.rng)
    if host.machine.state_format < FORMAT_WITH_CONFLICT_RANGES:
        return None
    return await client.call(request, host=Gated(host))

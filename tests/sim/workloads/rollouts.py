"""A workload of rollouts that need approval, with instances, a reviewer and an impatient author."""

import asyncio
from typing import TYPE_CHECKING, Any

import kvstore.types as t
from tests.checking.history import Outcome
from tests.checking.violation import ViolationError
from tests.sim.client import ROOT, WORKER

if TYPE_CHECKING:
    from tests.checking.history import Operation
    from tests.sim.client import Client
    from tests.sim.world import World

Action = t.RolloutAction

PREFIX = b"rollout/"
KEY = PREFIX + b"rps"
BAD = b"bad"
"""Instances reject the values that start with this."""
AUTHOR, REVIEWER = ("author", "authors-secret"), ("reviewer", "reviewers-secret")
ROLE = "deployer"
DRIVER = "dddddddd"
INSTANCES = 3
FINISH_SECONDS_MAX = 45.0
"""How long the leader may take to end a rollout after the last fault."""


async def rollouts(world: World, client: Client) -> None:
    """Start, approve, check and abort rollouts, and try to get around their rules."""
    author, reviewer = client.another(), client.another()
    author.login, reviewer.login = AUTHOR, REVIEWER
    for request in _set_up():
        while not _has_effect(await client.call(request)):
            if not await client.turn(0.1, 0.3):
                return
    done = asyncio.Event()
    instances = [
        asyncio.create_task(_instance(client.another(), f"app-{number}", done))
        for number in range(INSTANCES)
    ]
    while await client.turn(0.05, 0.3):
        current = await _current(reviewer)
        if current is None:
            await client.call(t.AuthUserGrantRoleRequest(AUTHOR[0], ROLE))
            await author.call(t.RolloutStartRequest(_draw(author)))
        else:
            await _act(client, author, reviewer, current)
    await _await_end(world, reviewer)
    done.set()
    await asyncio.gather(*instances)


def _has_effect(operation: Operation) -> bool:
    return operation.outcome is Outcome.OK or "already exists" in operation.error


def _set_up() -> list[t.Record]:
    permission = t.Permission(t.PermissionType.READWRITE, PREFIX, PREFIX[:-1] + b"0")
    requests: list[t.Record] = [t.AuthRoleAddRequest("root"), t.AuthRoleAddRequest(ROLE)]
    requests.append(t.AuthRoleGrantPermissionRequest(ROLE, permission))
    for login, role in ((ROOT, "root"), (WORKER, "root"), (AUTHOR, ROLE), (REVIEWER, ROLE)):
        requests += [t.AuthUserAddRequest(*login), t.AuthUserGrantRoleRequest(login[0], role)]
    policy = t.Policy(PREFIX, require_rollout=True, require_approval=True)
    return [*requests, t.AuthEnableRequest(), t.PolicySetRequest(policy)]


async def _instance(client: Client, name: str, done: asyncio.Event) -> None:
    reporter = t.Reporter([PREFIX], name, "session")
    while not done.is_set():
        view = await client.ask(t.ConfigViewRequest(reporter), timeout_seconds=2.0)
        if view is not None:
            is_bad = any(item.value.startswith(BAD) for item in view.layers[0].items)
            report = t.ConfigReportRequest(reporter, view.revision, view.rollout, "bad" * is_bad)
            await client.call(report, timeout_seconds=2.0)
        await asyncio.sleep(client.rng.uniform(0.1, 0.3))


def _draw(author: Client) -> t.Rollout:
    rng, value = author.rng, author.value()
    steps = rng.choices([["1", "100%"], ["100%"], [t.NO_STEPS]], (4, 2, 1))[0]
    has_canaries = steps != [t.NO_STEPS]
    is_bad = has_canaries and rng.random() < 0.2
    return t.Rollout(
        PREFIX,
        f"{int(value):08x}",
        [t.RolloutChange(KEY, t.CURRENT_REVISION, value=BAD * is_bad + value)],
        steps,
        bake_ms=rng.choice([300, 1500]),
        timeout_ms=3000,
        has_check=has_canaries and rng.random() < 0.25,
        by_leader=True,
    )


async def _current(reviewer: Client) -> t.Rollout | None:
    status = await reviewer.ask(t.RolloutStatusRequest(PREFIX), timeout_seconds=2.0)
    return next((each for each in status.rollouts if each.in_progress), None) if status else None


async def _act(root: Client, author: Client, reviewer: Client, current: t.Rollout) -> None:
    def request(action: t.RolloutAction, **fields: Any) -> t.Record:
        return t.RolloutUpdateRequest(PREFIX, current.id, action, DRIVER, **fields)

    choices: list[tuple[int, Client, t.Record]] = [
        (4, author, request(Action.STEP, step=len(current.steps))),
        (4, author, request(Action.COMMIT)),
        (1, reviewer, request(Action.ABORT)),
        (2, root, t.AuthUserRevokeRoleRequest(AUTHOR[0], ROLE)),
    ]
    if current.awaits_approval:
        choices += [
            (50, reviewer, request(Action.APPROVE, digest=current.digest)),
            (15, reviewer, request(Action.APPROVE, digest="0" * len(current.digest))),
            (15, author, request(Action.APPROVE, digest=current.digest)),
        ]
    elif current.check_run:
        choices += [
            (80, reviewer, request(Action.PASS_CHECK, check_run=current.check_run)),
            (5, reviewer, request(Action.ROLL_BACK, reason="the check failed")),
        ]
    elif current.state is t.RolloutState.PAUSED:
        choices.append((60, reviewer, request(Action.DRIVE)))
    else:
        choices.append((60, reviewer, t.RangeRequest(KEY)))
    _, client, chosen = root.rng.choices(choices, [weight for weight, _, _ in choices])[0]
    await client.call(chosen, timeout_seconds=2.0)


async def _await_end(world: World, reviewer: Client) -> None:
    give_up = world.now + FINISH_SECONDS_MAX
    while (current := await _current(reviewer)) and current.is_for_leader and not current.check_run:
        if current.state is t.RolloutState.PAUSED and not current.step:
            return  # The leader waits for a command that can run the check.
        if world.now > give_up:
            world.report(ViolationError("liveness", f"no leader ends rollout {current.id}"))
            return
        await asyncio.sleep(0.5)

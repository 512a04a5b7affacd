"""Helpers that call the Rollouts service of an in-process member."""

import asyncio
from collections.abc import Mapping
from typing import Any

from kvstore import types as t
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.store.command_formats import BASELINE
from tests.support.cluster import Cluster
from tests.support.host import Host

ID = "0123456789abcdef"
DRIVER = "dddddddd"
SHOP = t.Reporter([b"shop/"], "a", "first")


async def upgraded(cluster: Cluster) -> Host:
    """Wait until every member accepts writes, and return the leader."""
    await cluster.wait(
        lambda: all(host.machine.state_format >= BASELINE.state_format for host in cluster.hosts)
    )
    return await cluster.wait_leader()


async def view(
    host: Host, reporter: t.Reporter = SHOP, caller: CallContext = ANONYMOUS_CALLER
) -> t.ConfigViewResponse:
    return await host.call("config_view", t.ConfigViewRequest(reporter), caller)


def values_of(response: t.ConfigViewResponse) -> dict[bytes, bytes]:
    return {each.prefix + item.key: item.value for each in response.layers for item in each.items}


async def report(
    host: Host, reporter: t.Reporter = SHOP, caller: CallContext = ANONYMOUS_CALLER, **fields: Any
) -> None:
    await host.call("config_report", t.ConfigReportRequest(reporter, **fields), caller)


async def status(
    host: Host, prefix: bytes = b"", caller: CallContext = ANONYMOUS_CALLER, **fields: Any
) -> t.RolloutStatusResponse:
    return await host.call("rollout_status", t.RolloutStatusRequest(prefix, **fields), caller)


async def ended(host: Host, caller: CallContext = ANONYMOUS_CALLER) -> t.Rollout:
    """Wait until the rollout of shop/ has ended, and return it."""
    while (rollout := (await status(host, b"shop/", caller)).rollouts[0]).in_progress:  # noqa: ASYNC110
        await asyncio.sleep(0.2)
    return rollout


def planned(
    host: Host, values: Mapping[bytes, bytes | None], prefix: bytes = b"shop/", **fields: Any
) -> t.Rollout:
    """Plan a rollout against a member's state. None deletes a key."""
    changes = []
    for key, value in values.items():
        record = host.machine.store.get(key)
        base = record.mod_revision if record else 0
        changes.append(t.RolloutChange(key, base, value is None, value or b""))
    settings: dict[str, Any] = {"id": ID, "steps": ["1", "100%"], "timeout_ms": 5000} | fields
    return t.Rollout(prefix, changes=changes, **settings)


async def start(
    host: Host, rollout: t.Rollout, caller: CallContext = ANONYMOUS_CALLER
) -> t.Rollout:
    return (await host.call("rollout_start", t.RolloutStartRequest(rollout), caller)).rollout


async def update(
    host: Host, action: t.RolloutAction, caller: CallContext = ANONYMOUS_CALLER, **fields: Any
) -> t.Rollout:
    settings: dict[str, Any] = {"prefix": b"shop/", "id": ID, "driver": DRIVER, **fields}
    request = t.RolloutUpdateRequest(action=action, **settings)
    return (await host.call("rollout_update", request, caller)).rollout


async def target_all(host: Host, caller: CallContext = ANONYMOUS_CALLER, **fields: Any) -> None:
    """Make every reporting instance a canary."""
    instances = (await status(host, caller=caller)).instances
    canaries = [t.Canary(each.id, each.name) for each in instances]
    await update(host, t.RolloutAction.STEP, caller, step=1, canaries=canaries, **fields)

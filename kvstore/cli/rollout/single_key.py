"""The rollout of a single key, which ``put`` and ``edit`` start."""

from collections.abc import Mapping
from typing import Any

import click

import kvstore.types as t
from kvstore.changes.plan import Plan
from kvstore.changes.rollouts import PrefixActivity, describe
from kvstore.cli.common.changing import make_change
from kvstore.cli.rollout.command import roll_out
from kvstore.client import Client, Item, op
from kvstore.client.lowlevel import run
from kvstore.documents.planning.changes import PlannedChange


def roll_out_key(
    client: Client, options: Mapping[str, Any], key: bytes, before: Item | None, value: bytes
) -> None:
    """Roll out a key's new value, unless it is already stored."""
    if before is not None and before.value == value:
        for each in run(PrefixActivity.read(client.transport.invoke, key)).rollouts:
            if any(change.key == key for change in each.changes):
                raise click.ClickException(f"nothing was written: {describe(each)}")
        print("nothing to change")
        return
    batch = t.BatchRequest(success=[op.put(key, value)])
    check = t.ChangeRequest(
        batch=batch,
        dry_run=True,
        for_rollout=True,
        force=options["force"],
        unmask=options["unmask"],
    )
    preview = make_change(client.transport, check)
    hint = next((each.hint for each in preview.hints), None)
    folder, changes = key[: key.rfind(b"/") + 1] or key, [PlannedChange(key, before, value, hint)]
    plan = Plan(folder, 0, changes, [], is_emptying=False, notices=preview.notices)
    roll_out(client, plan, options)

"""``put`` and ``edit`` with ``--rollout``. Without it, they are the commands of ``cli/keys``."""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import click

from kvstore.cli.common.global_options import client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded
from kvstore.cli.common.stdin import announce_input
from kvstore.cli.keys import edit as editing
from kvstore.cli.keys import kv
from kvstore.cli.rollout.options import rollout_options, wants_rollout
from kvstore.client import Client, Item, Store


@click.command()
@click.option(
    "--rollout",
    is_flag=True,
    help="Roll the value out in steps, as 'kvstore rollout'. The options below imply it.",
)
@rollout_options
@click.option("--dry-run", is_flag=True, help="With --rollout, only make its initial checks.")
def _options() -> None:
    """Hold the options that both commands gain."""


def _with_rollout(command: click.Command, alternative: Callable[..., Any]) -> click.Command:
    """Return a command with the options of a rollout, which select another callback."""
    direct, added = command.callback, {each.name for each in _options.params}

    def callback(**options: Any) -> Any:
        if wants_rollout():
            return alternative(**options)
        if options["dry_run"]:
            raise click.UsageError("--dry-run requires --rollout")
        assert direct is not None, "the command has no callback"
        return direct(**{name: value for name, value in options.items() if name not in added})

    extended = copy.copy(command)
    extended.params, extended.callback = [*command.params, *_options.params], callback
    return extended


@message_option
@client_command
def _put(client: Client, **options: Any) -> None:
    if options["lease"] or options["ignore_value"] or options["prev_kv"]:
        raise click.UsageError("a rollout cannot be used with --lease, --ignore-value or --prev-kv")
    key, from_stdin = encoded(options["key"]), options["value"] in (None, "-")
    if from_stdin:
        announce_input("the value")
    value = sys.stdin.buffer.read() if from_stdin else encoded(options["value"])
    _roll_out(client, options, key, Store(client.transport).get(key), value)


@message_option
@client_command
def _edit(client: Client, **options: Any) -> None:
    store, key = Store(client.transport), encoded(options["key"])
    display = {"as_hex": current_options().hex, "reveal": options["reveal"]}
    editing.Editing(store, key, **display, roll_out=partial(_roll_out, client, options, key)).run()


def _roll_out(
    client: Client, options: dict[str, Any], key: bytes, before: Item | None, value: bytes
) -> None:
    # An ordinary put must not pay for these imports.
    from kvstore.cli.rollout.command import roll_out
    from kvstore.tools.common.rollouts import PrefixActivity, describe
    from kvstore.tools.gitops.apply_plan import PlannedChange
    from kvstore.tools.gitops.plan import Plan

    if before is not None and before.value == value:
        for each in PrefixActivity.read(client.transport, key).rollouts:
            if any(change.key == key for change in each.changes):
                raise click.ClickException(f"nothing was written: {describe(each)}")
        print("nothing to change")
        return
    folder, changes = key[: key.rfind(b"/") + 1] or key, [PlannedChange(key, before, value)]
    plan = Plan(folder, 0, changes, [], is_emptying=False, notices=[])
    roll_out(client, plan, options)


put: Final = _with_rollout(kv.put, _put)
edit: Final = _with_rollout(editing.edit, _edit)

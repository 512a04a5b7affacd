"""The rollout of a single key, and ``put`` with ``--rollout``."""

import copy
from collections.abc import Callable
from typing import Any, Final

import click

import kvstore.types as t
from kvstore.cli.common.changing import make_change
from kvstore.cli.common.global_options import client_command
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded
from kvstore.cli.keys import kv
from kvstore.cli.rollout.options import rollout_options, wants_rollout
from kvstore.client import Client, Item, Store, op
from kvstore.client.lowlevel import run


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


def with_rollout(command: click.Command, alternative: Callable[..., Any]) -> click.Command:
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
    if options["ttl"]:
        raise click.UsageError("a rollout cannot write a key that expires: omit --ttl")
    if options["lease"] or options["ignore_value"] or options["prev_kv"]:
        raise click.UsageError("a rollout cannot be used with --lease, --ignore-value or --prev-kv")
    key, value = encoded(options["key"]), kv.read_value(options["value"])
    if options["secret"] and options["dry_run"]:
        raise click.UsageError("a dry run sets no policy: omit --secret")
    if options["secret"]:
        kv.make_secret(client, key, force=options["force"])
    roll_out_key(client, options, key, Store(client.transport).get(key), value)


def roll_out_key(
    client: Client, options: dict[str, Any], key: bytes, before: Item | None, value: bytes
) -> None:
    """Roll out a key's new value, unless it is already stored."""
    # An ordinary put must not pay for these imports.
    from kvstore.changes.plan import Plan
    from kvstore.changes.rollouts import PrefixActivity, describe
    from kvstore.cli.rollout.command import roll_out
    from kvstore.documents.planning.changes import PlannedChange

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
    hint = next((each.hint for each in make_change(client.transport, check).hints), None)
    folder, changes = key[: key.rfind(b"/") + 1] or key, [PlannedChange(key, before, value, hint)]
    plan = Plan(folder, 0, changes, [], is_emptying=False, notices=[])
    roll_out(client, plan, options)


put: Final = with_rollout(kv.put, _put)

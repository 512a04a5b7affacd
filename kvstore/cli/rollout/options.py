"""The options of the commands that start a rollout."""

import functools
from collections.abc import Callable
from typing import Any, Final

import click
from click.core import ParameterSource

import kvstore.types as t
from kvstore.cli.common.global_options import DurationType, current_options
from kvstore.cli.common.param_types import option_group

ROLLOUT_OPTIONS: Final = (
    "rollout",
    "steps",
    "bake",
    "timeout",
    "check",
    "no_health",
    "ignore",
    "require_traffic",
    "detach",
)
"""The options that turn a write into a rollout, by parameter name."""

check_option: Final = click.option(
    "--check",
    metavar="COMMAND",
    default="",
    help="A shell command that must succeed while each step bakes, and at its end.",
)
detach_option: Final = click.option(
    "--detach", is_flag=True, help="Let the leader drive the rollout, and return immediately."
)
rollout_options: Final = option_group(
    click.option(
        "--steps",
        default=",".join(t.DEFAULT_STEPS),
        show_default=True,
        help="How many of the affected instances have the change after each step, or 'none' "
        "to commit an approved change without canaries.",
    ),
    click.option(
        "--bake",
        type=DurationType(),
        default=60.0,
        help="How long the instances of each step must stay alive.  [default: 1m]",
    ),
    click.option(
        "--timeout",
        type=DurationType(),
        default=60.0,
        help="How long to wait for confirmations, and for --check.  [default: 1m]",
    ),
    check_option,
    click.option(
        "--no-health",
        is_flag=True,
        help="Do not judge canaries by their health checks, --ready probes and traffic.",
    ),
    click.option(
        "--ignore",
        type=click.Choice(t.SIGNALS),
        multiple=True,
        help="Accept canaries that fail more requests, reject most of them, or are much slower. "
        "Can be repeated.",
    ),
    click.option(
        "--require-traffic",
        is_flag=True,
        help="Roll back if a step has too little traffic to judge its canaries, and do not start "
        "without a gateway or registrations.",
    ),
    detach_option,
)
"""The options that ``roll_out`` reads, except for the message and ``--dry-run``."""


def wants_rollout() -> bool:
    """Return whether the command line has ``--rollout``, or an option that implies it.

    Raises:
        click.UsageError: It also asks for JSON.
    """
    sources = map(click.get_current_context().get_parameter_source, ROLLOUT_OPTIONS)
    is_wanted = ParameterSource.COMMANDLINE in sources
    if is_wanted and current_options().write_out == "json":
        raise click.UsageError("a rollout has no JSON output; use 'kvstore rollout status -w json'")
    return is_wanted


def optional_rollout[T](function: Callable[..., T]) -> Callable[..., T]:
    """Add ``--rollout``, its options and ``--dry-run`` to a command that otherwise writes directly.

    The command's ``rollout`` option is also true if another option implies it.
    """

    @functools.wraps(function)
    def command(**options: Any) -> T:
        options["rollout"] = wants_rollout()
        if options["dry_run"] and not options["rollout"]:
            raise click.UsageError("--dry-run requires --rollout")
        return function(**options)

    add_options = option_group(
        click.option(
            "--rollout",
            is_flag=True,
            help="Roll the value out in steps, as 'kvstore rollout'. The options below imply it.",
        ),
        rollout_options,
        click.option(
            "--dry-run", is_flag=True, help="With --rollout, only make its initial checks."
        ),
    )
    return add_options(command)

"""The options that describe an instance, shared by ``service register`` and ``run``."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from kvstore.cli.common.global_options import SECONDS, DurationType, TtlType
from kvstore.cli.common.text_type import Text
from kvstore.tools.programs.registration import DRAIN_SECONDS
from kvstore.types.health_check import INTERVAL_SECONDS, TIMEOUT_SECONDS


class _Pair(Text):
    name = "key=value"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Reject a value without a key."""
        if str(value).find("=") < 1:
            self.fail(f"must be KEY=VALUE, not {value!r}", param, ctx)
        return super().convert(value, param, ctx)


TEXT: Final = Text()


def _pairs(strings: Sequence[str]) -> dict[str, str]:
    """Parse ``KEY=VALUE`` strings.

    Raises:
        click.UsageError: A key is repeated.
    """
    pairs: dict[str, str] = {}
    for key, _, value in (text.partition("=") for text in strings):
        if key in pairs:
            raise click.UsageError(f"--metadata: duplicate key {key!r}")
        pairs[key] = value
    return pairs


min_drain_option: Final = click.option(
    "--min-drain",
    type=SECONDS,
    default=0.0,
    help="Drain for at least this long, so that proxies such as nginx, HAProxy and Traefik stop "
    "using the instance.  [default: 0s]",
)

_OPTIONS: Final = (
    click.option(
        "--ttl",
        type=TtlType(minimum=1),
        default=10,
        help="Time until the registration expires if this process is killed or disconnected.  "
        "[default: 10s]",
    ),
    click.option("--weight", type=click.IntRange(min=0), help="Relative share of the requests."),
    click.option("--zone", type=TEXT, help="Zone that the instance runs in."),
    click.option("--version", type=TEXT, help="Version of the instance."),
    click.option(
        "--tag",
        "tags",
        type=TEXT,
        multiple=True,
        callback=lambda _, __, given: list(given),
        help="Tag. Repeatable.",
    ),
    click.option(
        "--protocol",
        type=TEXT,
        help="Protocol: http, h2c, grpc, or tcp for an instance that is never proxied.",
    ),
    click.option("--health", type=TEXT, help="Health check path or URL, or tcp to only connect."),
    click.option(
        "--health-host",
        metavar="HOST",
        help="Host header of the health check.  [default: the checked address]",
    ),
    click.option(
        "--health-port",
        metavar="PORT",
        help="Port of the health check.  [default: the port of --address]",
    ),
    click.option(
        "--health-interval",
        type=DurationType(),
        help=f"Time between health checks.  [default: {INTERVAL_SECONDS:g}s]",
    ),
    click.option(
        "--health-timeout",
        type=DurationType(),
        help=f"Timeout of a health check.  [default: {TIMEOUT_SECONDS:g}s]",
    ),
    click.option(
        "--metadata",
        type=_Pair(),
        multiple=True,
        metavar="KEY=VALUE",
        callback=lambda _, __, given: _pairs(given),
        help="Metadata. Repeatable.",
    ),
    click.option(
        "--ready-file",
        type=click.Path(dir_okay=False, path_type=Path),
        help="Create this file once the instance is registered, for a readiness probe.",
    ),
    click.option(
        "--drain-timeout",
        type=DurationType(),
        default=DRAIN_SECONDS,
        help="How long to wait for in-flight gateway requests and cached DNS records before "
        f"signaling COMMAND.  [default: {DRAIN_SECONDS:g}s]",
    ),
    min_drain_option,
)


def instance_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options that ``Registrar`` takes, except the instance's address and name."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command

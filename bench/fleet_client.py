"""The generator of ``kvstore run`` instances in ``bench/fleet``, and the constants that it needs.

They come from the product, so that the generator follows any change of a timeout.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from bench import go
from kvstore.cli.programs.run import run
from kvstore.client import lease
from kvstore.client.discovery import drain, own_check, registry
from kvstore.client.recipes import ephemeral_key
from kvstore.client.settings import config_feed, config_view, turns
from kvstore.client.transport import base, dials, order, tracker
from kvstore.client.transport.replacements import MemberListCall
from kvstore.tools.programs import program_registration, registrar
from kvstore.tools.programs.registration import DRAIN_SECONDS

PROGRAM: Final = go.PROGRAMS / "run-fleet"

_DEFAULTS: Final[dict[str | None, Any]] = {each.name: each.default for each in run.params}
_RESTART_SECONDS: Final = DRAIN_SECONDS + sum(
    _DEFAULTS[name] for name in ("stop_seconds", "ready_seconds", "min_uptime_seconds")
)

CURRENT: Final[Mapping[str, object]] = {
    "timeout_seconds": base.TIMEOUT_SECONDS,
    "connect_seconds": dials.CONNECT_SECONDS,
    "round_pauses_seconds": [*order.PAUSES_SECONDS, order.PAUSE_SECONDS_MAX],
    "backoff_max": order.BACKOFF_MAX,
    "leaving_share": order.LEAVING_SHARE,
    "first_members_seconds": tracker.FIRST_MEMBERS_SECONDS,
    "members_seconds": tracker.MEMBERS_SECONDS,
    "unchanged_seconds": tracker.UNCHANGED_SECONDS,
    "member_list_seconds": MemberListCall.SECONDS,
    "is_current": True,
    "late_timeout_seconds": dials.LATE_TIMEOUT_SECONDS,
    "sharing_seconds": dials.SHARING_SECONDS,
    "rejected_seconds": config_view.REJECTED_SECONDS,
    "sharing_requests_max": dials.SHARING_REQUESTS_MAX,
    "prompt_seconds": base.PROMPT_SECONDS,
    "spare_seconds": dials.SPARE_SECONDS,
    "poll_wait_seconds": config_view.WAIT_SECONDS,
    "poll_slack_seconds": config_view.SLACK_SECONDS,
    "reread_seconds": config_feed.REREAD_SECONDS,
    "read_pause_seconds": order.PAUSE_SECONDS_MAX,
    "renewals_per_ttl": lease.RENEWALS_PER_TTL,
    "reserve": lease.RESERVE,
    "renewal_pause_seconds": lease.PAUSE_SECONDS,
    "report_wait": registry.REPORT_WAIT,
    "overloaded_report_wait": registry.OVERLOADED_REPORT_WAIT,
    "restore_seconds": ephemeral_key.RETRY_SECONDS,
    "health_poll_seconds": own_check.POLL_SECONDS,
    "health_renewal_seconds": own_check.RENEWAL_SECONDS,
    "max_down": _DEFAULTS["max_down"],
    "hold_seconds": 2 * _RESTART_SECONDS,
    "outage_seconds": turns.OUTAGE_SECONDS,
    "turn_poll_seconds_min": turns.POLL_SECONDS_MIN,
    "turn_poll_seconds_max": turns.POLL_SECONDS_MAX,
    "turn_poll_latencies": turns.POLL_LATENCIES_MIN,
    "uptime_seconds": _DEFAULTS["min_uptime_seconds"],
    "register_seconds": registrar.RETRY_SECONDS,
    "drain_seconds": DRAIN_SECONDS,
    "drain_poll_seconds": drain.POLL_SECONDS,
    "drain_read_seconds": program_registration.READ_SECONDS,
}

PREVIOUS: Final[Mapping[str, object]] = {**CURRENT, "is_current": False}
"""The previous release's client."""


def build() -> None:
    """Compile the generator.

    Raises:
        BenchError: Go is not installed, or the build failed.
    """
    go.build(Path(__file__).with_name("fleet"), ".", PROGRAM)


def command(client: Mapping[str, object], ttl_seconds: int) -> list[str]:
    """Return the generator's command line for a client, without the flags that name a cluster."""
    return [str(PROGRAM), f"-client={json.dumps({**client, 'ttl': ttl_seconds})}"]


def registration_key(number: int, services: int) -> str:
    """Return the key that a generated instance registers."""
    return f"services/s{number % services}/127.77.{number // 250}.{1 + number % 250}"

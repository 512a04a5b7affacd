"""Checks for service tokens that are in use and about to expire."""

from collections.abc import Iterator
from typing import Final

from kvstore.health.formatting import DAY
from kvstore.health.models import ClusterHealth, Problem, TokenExpiry, warning
from kvstore.util import quoting
from kvstore.util.durations import format_duration

TOKEN_WARNING_SECONDS: Final = 14 * DAY
"""As in the KvstoreTokenExpires alert."""
TOKENS_REPORTED_MAX: Final = 20
"""The number of tokens in a member's report."""


def check_tokens(cluster: ClusterHealth) -> Iterator[Problem]:
    """Report each token once, whichever members have seen it used."""
    tokens = [*member.tokens for member in cluster.members]
    soonest: dict[str, TokenExpiry] = {}
    for token in sorted(tokens, key=lambda token: token.seconds_left):
        if token.seconds_left < TOKEN_WARNING_SECONDS:
            soonest.setdefault(token.name, token)
    return map(_problem, soonest.values())


def _problem(token: TokenExpiry) -> Problem:
    duration = format_duration(abs(token.seconds_left))
    when = f"expires in {duration}" if token.seconds_left > 0 else f"expired {duration} ago"
    if token.is_retired:
        title = f"The old secret of token {token.name} is still in use, and {when}"
        advice = "Give all of its clients the new secret before the overlap ends."
        command = "kvstore token list"
    else:
        title = f"Token {token.name} was used recently, and {when}"
        advice = "Rotate it and give its clients the new secret, or revoke it if it is not needed."
        command = f"kvstore token rotate {quoting.command(token.name)}"
    return warning(
        id="token-expires",
        title=title,
        advice=advice,
        command=command,
        runbook="docs/runbooks/tokens.md#kvstoretokenexpires",
    )

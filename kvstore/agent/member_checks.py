"""Finds the replacements of removed members while the agent has no callers.

Members return their list only to a user, so the agent tries each token that it has.
"""

import asyncio
import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from time import monotonic
from typing import Final

from kvstore.agent.cluster import ANONYMOUS
from kvstore.agent.config_url.members import Members, member_list_of
from kvstore.agent.default_token import read_token
from kvstore.errors import ConfigError
from kvstore.types import MemberListResponse

POLL_SECONDS: Final = 1.0
"""How often to ask the tracker whether a check is due."""
TOKENS_MAX: Final = 8
"""The number of tokens that one check may try."""
REJECTED_SECONDS: Final = 600.0
"""How long a rejected token is skipped. A restored cluster may accept it again."""

_REJECTIONS: Final = (400, 401, 403)


def configured_token(token: str | None, token_file: str | None) -> str:
    """Return the token of the client configuration, or ``ANONYMOUS`` if it has no valid one."""
    # A pipe cannot be read again.
    if token_file and Path(token_file).is_file():
        with suppress(ConfigError):
            return read_token(Path(token_file))
    return token if token and token.isascii() and token.isprintable() else ANONYMOUS


class MemberChecks:
    """Starts the member checks that no caller's request has started.

    Args:
        tokens: Returns the tokens to try, in order. The check also tries without a token.
    """

    def __init__(
        self,
        members: Members,
        tokens: Callable[[], Iterable[str]],
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._members = members
        self._tokens = tokens
        self._clock = clock
        self._rejected_at: dict[str, float] = {}

    async def run(self) -> None:
        """Start each check when it is due, until canceled."""
        while True:
            await asyncio.sleep(POLL_SECONDS)
            # A check that cannot succeed would take the turn of a caller's check.
            if self._members.is_member_check_due and self._candidates():
                self._members.start_member_check(self._list_members)

    def _candidates(self) -> list[str]:
        tokens = (token for token in self._tokens() if token != ANONYMOUS)
        rejected_at = self._rejected_at = {
            token: self._rejected_at.get(token, -math.inf)
            for token in (*islice(tokens, TOKENS_MAX), ANONYMOUS)
        }
        now = self._clock()
        return [token for token, at in rejected_at.items() if now - at >= REJECTED_SECONDS]

    async def _list_members(self, url: str) -> MemberListResponse | None:
        for token in self._candidates():
            authorization = "" if token == ANONYMOUS else f"Bearer {token}"
            reply = await self._members.request_member_list(authorization, url)
            if reply is None or reply.status not in _REJECTIONS:
                return member_list_of(reply)
            self._rejected_at[token] = self._clock()
        return None

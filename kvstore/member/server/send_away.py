"""The pace at which a stopping member sends its clients to the other members.

A client that moves costs its next member a connection, perhaps a login, and new watches. If
thousands move together, they wait so long that they give up their leases. So 3,000 clients, for
example, leave over 12 s, and the remaining ones are served as usual. With TLS, 700 take as long.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from typing import Final

log = logging.getLogger("kvstore.server")

FEW_CLIENTS: Final = 100
"""This many may leave together, so a member with no more than these stops without a delay."""
CLIENTS_PER_SECOND: Final = 250
TLS_CLIENTS_PER_SECOND: Final = 50
"""A handshake costs the next member several milliseconds."""
SECONDS_MAX: Final = 18.0
"""More clients leave faster. With the rest of the shutdown, this fits into a timeout of 30 s."""
STEP_SECONDS: Final = 0.05


async def send_away_gradually(clients: Sequence[Callable[[], object]], *, has_tls: bool) -> None:
    """Call the function of each client at a steady pace, except for the last few."""
    count = len(clients) - FEW_CLIENTS
    rate = max(TLS_CLIENTS_PER_SECOND if has_tls else CLIENTS_PER_SECOND, count / SECONDS_MAX)
    if count > 0:
        log.info(
            "sending %d clients to other members over %d s; a second signal ends this",
            len(clients),
            math.ceil(count / rate),
        )
    now = asyncio.get_running_loop().time
    began, sent = now(), 0
    while sent < count:
        await asyncio.sleep(STEP_SECONDS)
        # The clock sets the pace, so a busy loop cannot prolong the shutdown.
        due = min(count, math.ceil((now() - began) * rate))
        for send_away in clients[sent:due]:
            send_away()
        sent = due

"""Client-facing listeners and connections: sockets, tasks, timers and limits.

``server.py`` listens. Each connection is served by ``dispatcher.py``, by aiohttp
(``aiohttp_*.py``, loaded on first use) or by ``grpc/``.

**Overload.** Thousands of clients could keep the event loop from its peers and ticks, and cause an
election. Client input therefore gets a few milliseconds per loop iteration
(``shared/http/intake.py``). The rest waits by priority: renewals (``renewals.py``), calls, closes
and new connections. A lease does not expire while its renewal waits there (``node/overload.py``).

**Stopping.** A member that stops hands over its leadership, and then disconnects its clients
gradually (``send_away.py``), so that they do not all reach the other members together. Long polls
move before heartbeats.
"""

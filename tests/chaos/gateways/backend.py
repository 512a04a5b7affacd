"""A backend process that sends a distinct response to each request."""

import asyncio
import hashlib
import logging
import random
import signal
import sys
from functools import partial
from typing import Final

from aiohttp import web

from kvstore import aconnect
from kvstore.client import KvError
from tests.chaos.journal import Journal
from tests.chaos.report import say

HOST: Final = "127.0.0.1"
SERVICE: Final = "shop"
TTL_SECONDS: Final = 3
AGAIN_SECONDS: Final = 0.3
IDLE_SECONDS: Final = 3600.0
"""A connection closed here may have a request in flight."""
LATE_SECONDS: Final = 0.2
CHUNKS: Final = 8
CHUNK_SECONDS: Final = 0.02
LONG_SHARE: Final = 8
"""One in this many responses is larger than the socket buffers."""
LONG_BYTES: Final = 1_000_000

ARRIVED: Final = "arrived"
WHOLE: Final = "whole"
STAYED: Final = "stayed"


def await_response(method: str, name: str, body: bytes) -> bytes:
    """Return the expected response body for a uniquely named request."""
    digest = hashlib.sha256(b"%b %b %b" % (method.encode(), name.encode(), body))
    kind = digest.digest()
    line = f"{name} {digest.hexdigest()}\n".encode()
    return line * (LONG_BYTES // len(line) if kind[0] % LONG_SHARE == 0 else kind[1])


async def respond(journal: Journal, request: web.BaseRequest) -> web.StreamResponse:
    """Stream the response, randomly chunked, throttled or delayed."""
    name = request.path.removeprefix("/")
    journal.write((ARRIVED, name))
    body = await request.read()
    journal.write((WHOLE, name))
    expected = await_response(request.method, name, body)
    response = web.StreamResponse(headers={"X-Name": name})
    rng = random.Random(name)
    if rng.choice((True, False)):
        response.enable_chunked_encoding()
    else:
        response.content_length = len(expected)
    # A gateway that loses the connection now must know which requests it can retry.
    await asyncio.sleep(rng.choice((0, 0, 0, LATE_SECONDS)))
    await response.prepare(request)
    pause_seconds = rng.choice((0, CHUNK_SECONDS))
    size = len(expected) // CHUNKS + 1
    for at in range(0, 0 if request.method == "HEAD" else len(expected), size):
        await asyncio.sleep(pause_seconds)
        await response.write(expected[at : at + size])
    await response.write_eof()
    return response


async def main(name: str, port: int, endpoints: str, directory: str) -> None:
    """Serve until SIGTERM, then drain without failing a request, even if the store is down."""
    over = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, over.set)
    journal = Journal(directory, name)
    serve = partial(respond, journal)
    runner = web.ServerRunner(web.Server(serve, access_log=None, keepalive_timeout=IDLE_SECONDS))
    await runner.setup()
    await web.TCPSite(runner, HOST, port).start()
    while not over.is_set():
        try:
            async with (
                aconnect(endpoints) as db,
                db.register(SERVICE, f"{HOST}:{port}", instance=name, ttl=TTL_SECONDS) as listed,
            ):
                await over.wait()
                for gateway in await listed.leave():
                    journal.write((STAYED, gateway))
        except KvError as error:
            say(f"not listed: {error}")
            await asyncio.sleep(AGAIN_SECONDS)


if __name__ == "__main__":
    # Client disconnects are expected. Real errors are reported to the client.
    logging.getLogger("aiohttp.server").disabled = True
    asyncio.run(main(sys.argv[1], int(sys.argv[2]), *sys.argv[3:]))

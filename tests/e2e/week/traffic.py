"""Slow, uneven traffic through the gateways: bursts, pauses and some slow requests."""

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Final

from tests.e2e.processes import READY_SECONDS

GATEWAY_PORTS: Final = (8080, 8081)
BURSTS: Final = (1, 1, 1, 2, 10)
PAUSES_SECONDS: Final = (0, 0.1, 0.3, 1.5)


def get(port: int, path: str) -> tuple[int, bytes]:
    """Return a response's status and body, or 0 and the error."""
    with closing(HTTPConnection("127.0.0.1", port, READY_SECONDS)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, HTTPException) as error:
            return 0, repr(error).encode()


class Traffic:
    """The callers of some services.

    Attributes:
        requests: The number of completed requests.
        failures: A line for each one that failed.
    """

    def __init__(self, *services: str) -> None:
        self.requests = 0
        self.failures: list[str] = []
        self._services = list(services)
        self._random = random.Random(1)
        self._burst = threading.Lock()

    def start_calling(self, service: str) -> None:
        """Send a service its share of the later requests."""
        with self._burst:
            self._services.append(service)

    def stop_calling(self, service: str) -> None:
        """Wait for the requests in flight, and send a service no further ones."""
        with self._burst:
            self._services.remove(service)

    def send_burst(self) -> None:
        """Send some concurrent requests to one service, and pause."""
        choose = self._random.choice
        with self._burst, ThreadPoolExecutor(max(BURSTS)) as pool:
            service = choose(self._services)
            ports = [choose(GATEWAY_PORTS) for _ in range(choose(BURSTS))]
            paths = [f"/{service}/{choose(('fast', 'fast', 'slow'))}" for _ in ports]
            for status, body in pool.map(get, ports, paths):
                self.requests += 1
                if status != 200:
                    self.failures.append(f"a request to {service} got {status}: {body!r}")
        time.sleep(choose(PAUSES_SECONDS))

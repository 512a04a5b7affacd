"""Requests to a gateway process that may be down."""

from urllib.error import HTTPError
from urllib.request import urlopen

from tests.e2e.cluster import HOST


def get(port: int, path: str) -> str:
    try:
        with urlopen(f"http://{HOST}:{port}{path}", timeout=10) as response:
            return str(response.read().decode())
    except HTTPError as error:
        with error:
            return error.read().decode()
    except OSError:
        return ""

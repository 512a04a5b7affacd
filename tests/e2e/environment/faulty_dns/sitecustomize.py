"""A startup hook that makes lookups of ``localhost`` hang or fail.

It does so while the directory in ``FAULTY_DNS`` contains a file named ``slow`` or ``failed``.
"""

import os
import socket
import time
from pathlib import Path
from typing import Any

_directory = Path(os.environ["FAULTY_DNS"])
_getaddrinfo = socket.getaddrinfo


def _faulty(host: Any, *arguments: Any, **options: Any) -> Any:
    if host == "localhost":
        while (_directory / "slow").exists():
            time.sleep(0.1)
        if (_directory / "failed").exists():
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        host = "127.0.0.1"
    return _getaddrinfo(host, *arguments, **options)


socket.getaddrinfo = _faulty

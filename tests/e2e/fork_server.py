"""A process that loads a member's modules once, and forks members on request.

It reads one JSON request per line, and responds with the member's process ID. It imports only what
a member imports, so that the forks resemble newly started processes. See ``forking.py``.
"""

import gc
import json
import os
import sys
from importlib import import_module

MODULES = ("kvstore.cli.__main__", "kvstore.cli.serve.serve", "kvstore.member.daemon", "uvloop")


def fork_on_request() -> tuple[list[str], str]:
    """Serve until the input ends. Return only in a fork, with its arguments and log path."""
    while line := sys.stdin.buffer.readline():
        # Fork twice, so that the member becomes an orphan, which the requester adopts.
        if intermediate := os.fork():
            os.waitpid(intermediate, 0)
            os.write(1, b"\n")
        elif member := os.fork():
            os.write(1, b"%d" % member)
            os._exit(0)
        else:
            arguments, log_path = json.loads(line)
            return arguments, log_path
    os._exit(0)


def detach(log_path: str) -> None:
    """Start a session, read nothing, and append all output to a log."""
    os.setsid()
    with open(os.devnull, "rb") as nothing, open(log_path, "ab") as log:
        os.dup2(nothing.fileno(), 0)
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)


def main() -> int:
    """Load the modules, and run the ``kvstore`` command in each fork."""
    gc.disable()
    entry_point, *_ = map(import_module, MODULES)
    gc.freeze()
    gc.enable()
    arguments, log_path = fork_on_request()
    detach(log_path)
    sys.argv[1:] = arguments
    return entry_point.run()


if __name__ == "__main__":
    sys.exit(main())
